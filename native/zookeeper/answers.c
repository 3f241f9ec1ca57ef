/* Applies and answers the writes of a committed batch, and the reads that waited for them: see `WritePipeline._apply`,
 * `Connection.answer_write` and `Connection.serve_waiting`. */
#include "zookeeper/answers.h"

#include "zookeeper/reads.h"
#include "zookeeper/replay.h"
#include "zookeeper/watches.h"

static PyObject *appendleft_name, *popleft_name;

int hand_over(Output *replies, PyObject *out) {
    if (!replies->size) return 0;
    PyObject *piece = take_output(replies);
    int result = piece ? PyList_Append(out, piece) : -1;
    Py_XDECREF(piece);
    return result;
}

/* Answers the reads at the head of `waiting`, up to the next write, as `Connection.serve_waiting` does. */
static int serve_waiting(Answers *answers) {
    PyObject *connection = answers->connection;
    PyObject *waiting = SLOT(connection, in_connection.waiting);
    Py_ssize_t served = 0, weight = 0;
    bool is_plain = true, is_write = false;
    for (Py_ssize_t left = PyObject_Size(waiting); is_plain && left > 0; left--) {
        PyObject *head = PyObject_CallMethodNoArgs(waiting, popleft_name);
        if (!head) return -1;
        int result = 0;
        is_write = head == Py_None;
        if (!is_write) {
            PyObject *body = PyTuple_GET_ITEM(head, WAITING_BODY);
            int64_t op = int_of(PyTuple_GET_ITEM(head, WAITING_OP));
            if (is_plain_read(op, bytes_of(body), PyBytes_GET_SIZE(body)))
                result =
                    serve_read(&answers->replies, connection, (uint32_t)int_of(PyTuple_GET_ITEM(head, WAITING_XID)),
                               (int32_t)op, bytes_of(body), PyBytes_GET_SIZE(body));
        }
        is_plain = result > 0;
        if (is_plain) {
            weight += PyLong_AsSsize_t(PyTuple_GET_ITEM(head, WAITING_WEIGHT));
            served++;
        } else if (result == 0) {
            PyObject *done = PyObject_CallMethodOneArg(waiting, appendleft_name, head);
            Py_XDECREF(done);
        }
        Py_DECREF(head);
        if (result < 0 || PyErr_Occurred()) return -1;
    }
    if (increase(connection, in_connection.waiting_bytes, -weight) < 0 ||
        increase(connection, in_connection.reads_behind_answered, served) < 0)
        return -1;
    if (is_plain || is_write) return 0;
    if (hand_over(&answers->replies, SLOT(connection, in_connection.out)) < 0) return -1;
    PyObject *done = PyObject_CallMethod(connection, "serve_waiting", NULL);
    Py_XDECREF(done);
    return done ? 0 : -1;
}

/* Queues the replies for the current connection. */
static int end_answers(Answers *a) {
    PyObject *connection = a->connection;
    if (!connection) return 0;
    int result = hand_over(&a->replies, SLOT(connection, in_connection.out));
    if (result == 0) result = increase(connection, in_connection.writes_answered, a->writes);
    if (result == 0) result = set_number(connection, in_connection.write_latency_ms, a->latency_ms);
    Py_CLEAR(a->connection);
    a->writes = 0;
    return result;
}

PyObject *finish_answers(Answers *a, int result, Py_ssize_t index) {
    if (result >= 0) return end_answers(a) < 0 ? NULL : PyLong_FromSsize_t(index);
    drop_output(&a->replies);
    Py_CLEAR(a->connection);
    return NULL;
}

int answer(Answers *a, PyObject *connection, uint32_t xid, int64_t zxid, PyObject *body, int64_t latency_ms) {
    if (a->connection != connection) {
        if (end_answers(a) < 0) return -1;
        /* Before the watchers of later writes, so that connections are flushed in the order that Python has. */
        if (PyDict_SetItem(a->dirty, connection, Py_None) < 0) return -1;
        a->connection = Py_NewRef(connection);
    }
    a->writes++;
    a->latency_ms = latency_ms;
    PyObject *waiting = SLOT(connection, in_connection.waiting);
    Py_ssize_t size = PyBytes_GET_SIZE(body);
    uint8_t *at = reserve(&a->replies, REPLY_HEADER + size);
    if (!at) return -1;
    put_reply_header(at, xid, zxid, 0, size);
    memcpy(at + REPLY_HEADER, bytes_of(body), (size_t)size);
    PyObject *done = PyObject_CallMethodNoArgs(waiting, popleft_name);
    Py_XDECREF(done);
    if (!done) return -1;
    if (PyObject_Size(waiting) == 0) return 0;
    PyObject *head = PySequence_GetItem(waiting, 0);
    Py_XDECREF(head);
    return !head ? -1 : head == Py_None ? 0 : serve_waiting(a);
}

bool takes_answers(PyObject *connection) {
    return Py_IS_TYPE(connection, in_connection.type) && SLOT(connection, in_connection.closed) == Py_False;
}

/* Applies an effect, which may have been prepared in Python. Returns as `apply_record` does. */
static PyObject *apply_effect(PyObject *tree, int32_t op, PyObject *effect) {
    _Static_assert(PUT_PATH == 0 && ADD_PATH == 0 && REMOVE_PATH == 0, "each effect begins with its path");
    PyObject *path = PyTuple_GET_ITEM(effect, PUT_PATH), *node = find_node(tree, path);
    if (is_special(bytes_of(path), PyBytes_GET_SIZE(path))) return NULL;
    if (op == SET_DATA) {
        if (!node || put_node(tree, path, node, PyTuple_GET_ITEM(effect, PUT_BODY)) < 0) return NULL;
        PyObject *body = refreshed(node);
        return body ? result_of(op, path, body) : NULL;
    }
    if (!is_ascii(bytes_of(path), PyBytes_GET_SIZE(path))) return NULL;
    if (op == DELETE) {
        if (!node || PyDict_Contains(SLOT(tree, in_tree.special_owners), path) || remove_node(tree, effect) < 0)
            return NULL;
        return Py_NewRef(empty_bytes);
    }
    if (node || add_node(tree, effect) < 0) return NULL;
    return result_of(op, path, PyTuple_GET_ITEM(effect, ADD_BODY));
}

/* Gives the tree the zxid and the digest of the transaction that is applied. */
static int advance(PyObject *tree, PyObject *proposed, bool has_digests) {
    PyObject *zxid = PyTuple_GET_ITEM(proposed, PROPOSED_ZXID);
    set_slot(tree, in_tree.last_zxid, Py_NewRef(zxid));
    if (!has_digests) return 0;
    set_slot(tree, in_tree.digest, Py_NewRef(PyTuple_GET_ITEM(proposed, PROPOSED_DIGEST)));
    if (int_of(zxid) & 127) return 0;
    PyObject *done = PyObject_CallMethod(tree, "note_digest", "O", zxid);
    Py_XDECREF(done);
    return done ? 0 : -1;
}

/* Applies and answers one transaction. Returns 1, 0 if Python has to do it, or -1 with an exception. */
static int apply_one(Answers *answers, PyObject *proposed, int64_t now_ms, bool has_digests) {
    PyObject *connection = PyTuple_GET_ITEM(proposed, PROPOSED_CONNECTION),
             *record = PyTuple_GET_ITEM(proposed, PROPOSED_RECORD),
             *effect = PyTuple_GET_ITEM(proposed, PROPOSED_EFFECT);
    int32_t type = (int32_t)int_of(PyTuple_GET_ITEM(proposed, PROPOSED_TYPE));
    if (!is_plain_write(type)) return 0;
    if (connection != Py_None &&
        (!PyObject_TypeCheck(connection, in_connection.type) || SLOT(connection, in_connection.closed) != Py_False))
        return 0;
    Transaction t = {.tree = answers->tree,
                     .session = int_of(PyTuple_GET_ITEM(proposed, PROPOSED_SESSION_ID)),
                     .zxid = int_of(PyTuple_GET_ITEM(proposed, PROPOSED_ZXID)),
                     .time_ms = int_of(PyTuple_GET_ITEM(proposed, PROPOSED_TIME_MS))};
    note_changes_if_watched(answers);
    PyObject *body = effect == Py_None
                         ? apply_record(&t, type, bytes_of(record), bytes_of(record) + PyBytes_GET_SIZE(record))
                         : apply_effect(t.tree, type, effect);
    if (!body) return PyErr_Occurred() ? -1 : 0;
    bool failed = advance(t.tree, proposed, has_digests) < 0 || trigger_watches(answers, t.zxid) < 0 ||
                  (connection != Py_None &&
                   answer(answers, connection, (uint32_t)int_of(PyTuple_GET_ITEM(proposed, PROPOSED_XID)), t.zxid, body,
                          now_ms - t.time_ms) < 0);
    Py_DECREF(body);
    return failed ? -1 : 1;
}

static void prefetch_items(PyObject *tuple) {
    if (tuple == Py_None) return;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(tuple); i++) __builtin_prefetch(PyTuple_GET_ITEM(tuple, i));
}

/* A batch has left the processor's cache while it waited for the disk. Each step asks for what the next one reads. */
static void prefetch_after(PyObject *batch, Py_ssize_t index) {
    if (index + 4 >= PyList_GET_SIZE(batch)) return;
    __builtin_prefetch(PyList_GET_ITEM(batch, index + 4));
    __builtin_prefetch(&((PyTupleObject *)PyList_GET_ITEM(batch, index + 4))->ob_item[PROPOSED_EFFECT]);
    prefetch_items(PyList_GET_ITEM(batch, index + 3));
    prefetch_items(PyTuple_GET_ITEM(PyList_GET_ITEM(batch, index + 2), PROPOSED_EFFECT));
    PyObject *next = PyList_GET_ITEM(batch, index + 1), *effect = PyTuple_GET_ITEM(next, PROPOSED_EFFECT);
    if (effect == Py_None || int_of(PyTuple_GET_ITEM(next, PROPOSED_TYPE)) != SET_DATA) return;
    const uint8_t *stat = stat_of(PyTuple_GET_ITEM(effect, PUT_BODY));
    __builtin_prefetch(stat);
    __builtin_prefetch(stat + STAT_BYTES - 1);
}

static PyObject *apply(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 5) {
        PyErr_SetString(PyExc_TypeError,
                        "apply needs a pipeline, a batch, an index, the time, and if there are digests");
        return NULL;
    }
    PyObject *pipeline = args[0], *batch = args[1];
    Answers answers = {.tree = SLOT(pipeline, in_pipeline.tree),
                       .watches = SLOT(pipeline, in_pipeline.watches),
                       .dirty = SLOT(pipeline, in_pipeline.dirty)};
    Py_ssize_t index = PyLong_AsSsize_t(args[2]);
    int64_t now_ms = int_of(args[3]);
    int result = 1;
    while (index < PyList_GET_SIZE(batch)) {
        prefetch_after(batch, index);
        result = apply_one(&answers, PyList_GET_ITEM(batch, index), now_ms, args[4] == Py_True);
        if (result <= 0) break;
        index++;
    }
    return finish_answers(&answers, result, index);
}

static PyMethodDef methods[] = {
    {"apply", (PyCFunction)(void (*)(void))apply, METH_FASTCALL,
     "Apply and answer the transactions of a batch as long as they are plain. Returns the index of the next one."},
    {NULL},
};

int add_answers(PyObject *module) {
    appendleft_name = PyUnicode_InternFromString("appendleft");
    popleft_name = PyUnicode_InternFromString("popleft");
    return appendleft_name && popleft_name ? PyModule_AddFunctions(module, methods) : -1;
}
