/* The requests of clients, as far as they are plain: see `Connection._serve` and `WritePipeline`. The first other one
 * ends a run, and Python handles it. */
#include "zookeeper/requests.h"

#include "zookeeper/reads.h"

enum { FRAME_HEADER = 12, SHORTEST_FRAME = 16 };
enum { REQUEST = 1, ACK = 3, REQUEST_HEADER = 16 }; /* of what learners send */
enum { NAME_BYTES = 24, WAITING_BYTES_MAX = 16 << 20 };

static PyObject *append_name, *append_all_name, *wall_ms_name, *zxid_max_name;

static int begin_writing(Writing *w) {
    PyObject *preparer = SLOT(w->pipeline, in_pipeline.preparer);
    int result = begin_preparing(&w->preparing, preparer);
    if (result <= 0) return result;
    w->logged = PyList_New(0);
    if (!w->logged) {
        end_preparing(&w->preparing);
        return -1;
    }
    w->is_preparing = true;
    PyObject *zxid_max = PyObject_GetAttr(w->pipeline, zxid_max_name);
    PyObject *time_ms = zxid_max ? PyObject_CallMethodNoArgs(SLOT(w->pipeline, in_pipeline.clock), wall_ms_name) : NULL;
    if (time_ms) {
        w->zxid_max = int_of(zxid_max);
        w->time_ms = int_of(time_ms);
        w->zxid = number_in(w->pipeline, in_pipeline.zxid, 0);
    }
    Py_XDECREF(zxid_max);
    Py_XDECREF(time_ms);
    return PyErr_Occurred() ? -1 : 1;
}

int write_for(Writing *w, PyObject *connection, PyObject *session) {
    if (w->session == session && w->connection == connection) return 1;
    w->session = NULL;
    if (SLOT(session, in_session.local) != Py_None) return 0;
    int result = 1;
    if (is_forwarding(w->pipeline)) {
        if (!w->is_forwarding) begin_forwarding(&w->forwarding, w->pipeline);
        w->is_forwarding = true;
        result = forward_for(&w->forwarding, connection, SLOT(session, in_session.id));
    } else {
        if (!PyObject_TypeCheck(w->pipeline, in_pipeline.type)) return 0;
        if (!w->is_preparing) result = begin_writing(w);
        if (result > 0) result = prepare_for(&w->preparing, SLOT(session, in_session.id));
    }
    if (result <= 0) return result;
    w->session = session;
    w->connection = connection;
    return 1;
}

/* The time of a transaction. Those of one millisecond share the object. */
static PyObject *time_of(const Writing *w) {
    PyObject *gathered = SLOT(w->pipeline, in_pipeline.gathered);
    Py_ssize_t count = PyList_GET_SIZE(gathered);
    PyObject *latest = count ? PyTuple_GET_ITEM(PyList_GET_ITEM(gathered, count - 1), PROPOSED_TIME_MS) : NULL;
    return latest && int_of(latest) == w->time_ms ? Py_NewRef(latest) : PyLong_FromLongLong(w->time_ms);
}

int submit(Writing *w, PyObject *identities, uint32_t xid, int32_t op, const uint8_t *body, Py_ssize_t size) {
    if (w->is_forwarding) return forward_request(&w->forwarding, xid, op, body, size);
    if (w->zxid >= w->zxid_max) return 0;
    Head head = {w->zxid + 1, w->time_ms, (int32_t)xid, op, identities};
    PyObject *effect, *entry;
    int result = prepare(&w->preparing, &head, body, size, &effect, &entry);
    if (result <= 0) return result;
    result = PyList_Append(w->logged, entry);
    Py_DECREF(entry);
    /* The record is only needed without an effect. */
    const Output *record = &w->preparing.record;
    PyObject *fields[] = {
        [PROPOSED_CONNECTION] = Py_NewRef(w->connection),
        [PROPOSED_XID] = PyLong_FromLong(head.xid),
        [PROPOSED_REQUESTED_OP] = PyLong_FromLong(op),
        [PROPOSED_TYPE] = PyLong_FromLong(head.op),
        [PROPOSED_ZXID] = PyLong_FromLongLong(head.zxid),
        [PROPOSED_TIME_MS] = time_of(w),
        [PROPOSED_SESSION_ID] = Py_NewRef(w->preparing.session_id),
        [PROPOSED_RECORD] = effect == Py_None ? PyBytes_FromStringAndSize((const char *)record->data, record->size)
                                              : Py_NewRef(empty_bytes),
        [PROPOSED_EFFECT] = effect,
        [PROPOSED_DIGEST] = PyLong_FromUnsignedLongLong(w->preparing.digest),
    };
    PyObject *proposed = take_tuple(fields, sizeof fields / sizeof *fields);
    if (!proposed || result < 0) {
        Py_XDECREF(proposed);
        return -1;
    }
    result = PyList_Append(SLOT(w->pipeline, in_pipeline.gathered), proposed);
    Py_DECREF(proposed);
    if (result < 0) return -1;
    w->zxid = head.zxid;
    return 1;
}

/* Brings the pipeline up to date after some writes. */
static int hand_over_writes(Writing *w) {
    PyObject *pipeline = w->pipeline;
    Py_ssize_t written = PyList_GET_SIZE(w->logged);
    PyObject *first = PyLong_FromLongLong(w->zxid - written + 1), *done = NULL;
    if (first)
        done =
            PyObject_CallMethodObjArgs(SLOT(pipeline, in_pipeline.commitment), append_all_name, first, w->logged, NULL);
    Py_XDECREF(first);
    Py_XDECREF(done);
    if (!done || set_number(pipeline, in_pipeline.zxid, w->zxid) < 0 ||
        increase(pipeline, in_pipeline.transactions, written) < 0 ||
        increase(pipeline, in_pipeline.outstanding, written) < 0)
        return -1;
    if (SLOT(pipeline, in_pipeline.is_commit_due) == Py_True ||
        PyList_GET_SIZE(SLOT(pipeline, in_pipeline.gathered)) < number_in(pipeline, in_pipeline.batch_min, 1))
        return 0;
    done = PyObject_CallMethod(pipeline, "_commit_soon", NULL);
    Py_XDECREF(done);
    return done ? 0 : -1;
}

int end_writing(Writing *w) {
    w->session = NULL;
    if (w->is_forwarding) {
        w->is_forwarding = false;
        return end_forwarding(&w->forwarding);
    }
    if (!w->is_preparing) return 0;
    w->is_preparing = false;
    int result = end_preparing(&w->preparing);
    if (result == 0 && PyList_GET_SIZE(w->logged)) result = hand_over_writes(w);
    Py_CLEAR(w->logged);
    return result;
}

void end_failed_writing(Writing *w) {
    PyObject *type, *value, *traceback;
    PyErr_Fetch(&type, &value, &traceback);
    end_writing(w);
    PyErr_Restore(type, value, traceback);
}

/* Submits the request in a packet of a learner. Returns 1, 0 if Python has to, or -1 with an exception. */
static int forward_one(Writing *w, PyObject *sessions, PyObject *packet, PyObject *learner) {
    PyObject *data = PyTuple_GET_ITEM(packet, PACKET_DATA), *identities = PyTuple_GET_ITEM(packet, PACKET_IDENTITIES);
    if (PyLong_AsLong(PyTuple_GET_ITEM(packet, PACKET_KIND)) != REQUEST || identities == Py_None ||
        !PyBytes_Check(data) || PyBytes_GET_SIZE(data) < REQUEST_HEADER)
        return 0;
    const uint8_t *request = bytes_of(data);
    int64_t session_id = (int64_t)get64(request);
    int32_t op = (int32_t)get32(request + 12);
    if (!is_plain_write(op)) return 0;
    if (!w->session || session_id != w->preparing.session) {
        PyObject *key = PyLong_FromLongLong(session_id);
        PyObject *session = key ? PyDict_GetItemWithError(sessions, key) : NULL;
        Py_XDECREF(key);
        if (!session) return PyErr_Occurred() ? -1 : 0;
        int result = SLOT(session, in_session.owner) == learner ? write_for(w, Py_None, session) : 0;
        if (result <= 0) return result;
    }
    return submit(w, identities, get32(request + 8), op, request + REQUEST_HEADER,
                  PyBytes_GET_SIZE(data) - REQUEST_HEADER);
}

static PyObject *forward(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 5 || !in_pipeline.type || !PyDict_Check(args[1]) || !PyList_Check(args[2])) {
        PyErr_SetString(PyExc_TypeError, "forward needs a pipeline, sessions, packets, an index and a learner");
        return NULL;
    }
    Writing writing = {.pipeline = args[0]};
    Py_ssize_t index = PyLong_AsSsize_t(args[3]);
    int64_t acknowledged = -1;
    int result = 1;
    for (; index < PyList_GET_SIZE(args[2]); index++) {
        PyObject *packet = PyList_GET_ITEM(args[2], index);
        if (PyLong_AsLong(PyTuple_GET_ITEM(packet, PACKET_KIND)) == ACK) {
            int64_t zxid = int_of(PyTuple_GET_ITEM(packet, PACKET_ZXID));
            /* The acknowledgement of an epoch's beginning says nothing about the log. */
            if (zxid & UINT32_MAX) acknowledged = zxid;
            continue;
        }
        result = forward_one(&writing, args[1], packet, args[4]);
        if (result <= 0) break;
    }
    if (result < 0) {
        end_failed_writing(&writing);
        return NULL;
    }
    return end_writing(&writing) < 0 ? NULL : Py_BuildValue("nL", index, (long long)acknowledged);
}

static int wait_behind(PyObject *waiting, PyObject *item) {
    PyObject *done = item ? PyObject_CallMethodOneArg(waiting, append_name, item) : NULL;
    Py_XDECREF(done);
    return done ? 0 : -1;
}

/* Lets a read wait behind a write, as `Connection._defer` does. */
static int defer(PyObject *connection, uint32_t xid, int32_t op, const uint8_t *body, Py_ssize_t size) {
    PyObject *path = PyBytes_FromStringAndSize((const char *)body + 4, size - 5);
    if (!path) return -1;
    PyObject *node = op == EXISTS ? NULL : find_node(SLOT(connection, in_connection.tree), path);
    Py_DECREF(path);
    PyObject *children = node ? SLOT(node, in_node.children) : Py_None;
    Py_ssize_t weight = size + (node ? PyBytes_GET_SIZE(SLOT(node, in_node.body)) : 0);
    if (children != Py_None) weight += NAME_BYTES * PyDict_GET_SIZE(SLOT(children, in_children.paths));
    PyObject *fields[] = {
        [WAITING_XID] = PyLong_FromLong((int32_t)xid),
        [WAITING_OP] = PyLong_FromLong(op),
        [WAITING_BODY] = PyBytes_FromStringAndSize((const char *)body, size),
        [WAITING_WEIGHT] = PyLong_FromSsize_t(weight),
    };
    PyObject *read = take_tuple(fields, sizeof fields / sizeof *fields);
    int result = wait_behind(SLOT(connection, in_connection.waiting), read);
    Py_XDECREF(read);
    if (result < 0 || increase(connection, in_connection.waiting_bytes, weight) < 0) return -1;
    return 1;
}

int serve_requests(Requests *r, Writing *w, PyObject *connection) {
    PyObject *waiting = SLOT(connection, in_connection.waiting);
    Py_ssize_t behind = PyObject_Size(waiting);
    while (r->end - r->position >= SHORTEST_FRAME && r->budget >= 0 && !r->must_wait) {
        const uint8_t *frame = r->data + r->position, *body = frame + FRAME_HEADER;
        Py_ssize_t length = (int32_t)get32(frame), size = length - 8;
        if (length < FRAME_HEADER || length > r->longest || length > r->end - r->position - 4) break;
        uint32_t xid = get32(frame + 4);
        int32_t op = (int32_t)get32(frame + 8);
        int result = 0;
        if (is_plain_read(op, body, size)) {
            Py_ssize_t before = r->replies.size;
            result = behind ? defer(connection, xid, op, body, size)
                            : serve_read(&r->replies, connection, xid, op, body, size);
            r->budget -= r->replies.size - before;
        } else if (is_plain_write(op)) {
            result = write_for(w, connection, SLOT(connection, in_connection.session));
            if (result > 0) result = submit(w, SLOT(connection, in_connection.identities), xid, op, body, size);
            if (result > 0 && wait_behind(waiting, Py_None) < 0) result = -1;
            if (result > 0) r->budget -= 64 + length;
        }
        if (result < 0 || PyErr_Occurred()) return -1;
        if (!result) break;
        r->outstanding += is_plain_write(op);
        behind += behind || is_plain_write(op);
        r->must_wait = behind && (r->outstanding > r->limit || behind > r->limit ||
                                  number_in(connection, in_connection.waiting_bytes, 0) > WAITING_BYTES_MAX);
        r->xid = (int32_t)xid;
        r->op = op;
        r->served++;
        r->position += 4 + length;
    }
    return 0;
}

static PyObject *serve(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 8 || !PyBytes_Check(args[2])) {
        PyErr_SetString(PyExc_TypeError, "serve needs a connection, a pipeline, data, a position, a budget, the "
                                         "outstanding writes, their limit and the longest frame");
        return NULL;
    }
    if (!in_pipeline.type) {
        PyErr_SetString(PyExc_RuntimeError, "WritePipeline has to be imported first");
        return NULL;
    }
    PyObject *connection = args[0];
    Writing writing = {.pipeline = args[1]};
    Requests requests = {
        .data = bytes_of(args[2]),
        .position = PyLong_AsSsize_t(args[3]),
        .end = PyBytes_GET_SIZE(args[2]),
        .budget = PyLong_AsSsize_t(args[4]),
        .outstanding = int_of(args[5]),
        .limit = int_of(args[6]),
        .longest = PyLong_AsSsize_t(args[7]),
    };
    if (serve_requests(&requests, &writing, connection) < 0) {
        end_failed_writing(&writing);
        drop_output(&requests.replies);
        return NULL;
    }
    if (end_writing(&writing) < 0 || hand_over(&requests.replies, SLOT(connection, in_connection.out)) < 0) return NULL;
    return Py_BuildValue("nniin", requests.position, requests.served, requests.xid, requests.op, requests.budget);
}

static PyMethodDef methods[] = {
    {"serve", (PyCFunction)(void (*)(void))serve, METH_FASTCALL,
     "Serve requests as long as they are plain. Returns position, number, last xid, last operation and what is left of "
     "the budget."},
    {"forward", (PyCFunction)(void (*)(void))forward, METH_FASTCALL,
     "Submit the writes in packets of a learner as long as they are plain. Returns the index of the next packet, and "
     "the last zxid that was acknowledged before it, or -1."},
    {NULL},
};

int add_requests(PyObject *module) {
    append_name = PyUnicode_InternFromString("append");
    append_all_name = PyUnicode_InternFromString("append_all");
    wall_ms_name = PyUnicode_InternFromString("wall_ms");
    zxid_max_name = PyUnicode_InternFromString("zxid_max");
    return append_name && append_all_name && wall_ms_name && zxid_max_name ? PyModule_AddFunctions(module, methods)
                                                                           : -1;
}
