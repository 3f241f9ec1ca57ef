/* Applies and answers the writes of a committed batch, and the reads that waited for them: see `WritePipeline._apply`,
 * `Connection.answer_write` and `Connection.serve_waiting`. */
#include "zookeeper/answers.h"

#include "zookeeper/prepare.h"

static struct {
    Slot data, child, watchers;
} in_watches = {{"_data"}, {"_child"}, {"watchers"}};

static struct {
    Slot paths, recursive;
} in_watched = {{"paths"}, {"recursive"}};

static PyObject *appendleft_name, *popleft_name;

int add_reply(Output *replies, uint32_t xid, int64_t zxid, const uint8_t *body, Py_ssize_t size) {
    uint8_t *at = reserve(replies, REPLY_HEADER + size);
    if (!at) return -1;
    put32(at, (uint32_t)(REPLY_HEADER - 4 + size));
    put32(at + 4, xid);
    put64(at + 8, (uint64_t)zxid);
    put32(at + 16, 0);
    memcpy(at + REPLY_HEADER, body, (size_t)size);
    return 0;
}

int hand_over(Output *replies, PyObject *out) {
    if (!replies->size) return 0;
    PyObject *piece = take_output(replies);
    int result = piece ? PyList_Append(out, piece) : -1;
    Py_XDECREF(piece);
    return result;
}

PyObject *node_to_read(PyObject *nodes, const uint8_t *body, Py_ssize_t size) {
    if (size < 5 || (int32_t)get32(body) != size - 5 || body[size - 1]) return NULL;
    PyObject *path = PyBytes_FromStringAndSize((const char *)body + 4, size - 5);
    PyObject *node = path ? PyDict_GetItemWithError(nodes, path) : NULL;
    Py_XDECREF(path);
    return node && number_in(node, in_node.acl, 0) == OPEN_ACL_ID ? node : NULL;
}

/* Answers the reads at the head of `waiting`, up to the next write, as `Connection.serve_waiting` does. */
static int serve_waiting(Answers *answers) {
    PyObject *connection = answers->connection, *tree = answers->tree;
    PyObject *waiting = SLOT(connection, in_connection.waiting);
    int64_t zxid = number_in(tree, in_tree.last_zxid, 0);
    Py_ssize_t served = 0, weight = 0;
    bool is_plain = true, is_write = false;
    for (Py_ssize_t left = PyObject_Size(waiting); is_plain && left > 0; left--) {
        PyObject *head = PyObject_CallMethodNoArgs(waiting, popleft_name);
        if (!head) return -1;
        PyObject *body = head == Py_None ? NULL : PyTuple_GET_ITEM(head, 2), *node = NULL;
        if (body && int_of(PyTuple_GET_ITEM(head, 1)) == GET_DATA)
            node = node_to_read(SLOT(tree, in_tree.nodes), bytes_of(body), PyBytes_GET_SIZE(body));
        PyObject *found = node ? refreshed(node) : NULL;
        is_plain = found && PyBytes_GET_SIZE(found) <= LONG_BODY;
        int result = 0;
        if (is_plain) {
            result = add_reply(&answers->replies, (uint32_t)PyLong_AsLong(PyTuple_GET_ITEM(head, 0)), zxid,
                               bytes_of(found), PyBytes_GET_SIZE(found));
            weight += PyLong_AsSsize_t(PyTuple_GET_ITEM(head, 3));
            served++;
            if (result == 0)
                result = count_bytes(SLOT(tree, in_tree.reads), bytes_of(body) + 4, PyBytes_GET_SIZE(body) - 5,
                                     PyBytes_GET_SIZE(found) - 4);
        } else {
            PyObject *done = PyObject_CallMethodOneArg(waiting, appendleft_name, head);
            Py_XDECREF(done);
            is_write = head == Py_None;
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

int end_answers(Answers *a) {
    PyObject *connection = a->connection;
    if (!connection) return 0;
    int result = hand_over(&a->replies, SLOT(connection, in_connection.out));
    if (result == 0) result = increase(connection, in_connection.writes_answered, a->writes);
    if (result == 0) result = set_number(connection, in_connection.write_latency_ms, a->latency_ms);
    if (result == 0) result = PyDict_SetItem(a->dirty, connection, Py_None);
    Py_CLEAR(a->connection);
    a->writes = 0;
    return result;
}

void drop_answers(Answers *a) {
    drop_output(&a->replies);
    Py_CLEAR(a->connection);
}

int answer(Answers *a, PyObject *connection, uint32_t xid, int64_t zxid, const uint8_t *body, Py_ssize_t size,
           int64_t latency_ms) {
    if (a->connection != connection) {
        if (end_answers(a) < 0) return -1;
        a->connection = Py_NewRef(connection);
    }
    a->writes++;
    a->latency_ms = latency_ms;
    PyObject *waiting = SLOT(connection, in_connection.waiting);
    int result = add_reply(&a->replies, xid, zxid, body, size);
    PyObject *done = result < 0 ? NULL : PyObject_CallMethodNoArgs(waiting, popleft_name);
    Py_XDECREF(done);
    if (!done) return -1;
    if (PyObject_Size(waiting) == 0) return 0;
    PyObject *head = PySequence_GetItem(waiting, 0);
    Py_XDECREF(head);
    return !head ? -1 : head == Py_None ? 0 : serve_waiting(a);
}

/* The znode of a path, if its ACL is open. Borrowed. */
static PyObject *find_open(PyObject *tree, PyObject *path) {
    PyObject *node = PyDict_GetItemWithError(SLOT(tree, in_tree.nodes), path);
    return node && number_in(node, in_node.acl, 0) == OPEN_ACL_ID ? node : NULL;
}

/* Whether the effect of a create or delete can be applied here: it may have been prepared in Python. */
static bool is_plain_effect(PyObject *tree, int64_t op, PyObject *effect) {
    PyObject *path = PyTuple_GET_ITEM(effect, 0);
    if (!is_ascii(bytes_of(path), PyBytes_GET_SIZE(path))) return false;
    if (op == DELETE) return find_open(tree, path) && !PyDict_Contains(SLOT(tree, in_tree.special_owners), path);
    return find_open(tree, PyTuple_GET_ITEM(effect, 1)) && !PyDict_Contains(SLOT(tree, in_tree.nodes), path) &&
           is_open_acl(PyTuple_GET_ITEM(effect, 3));
}

/* Whether a path is watched, or one above it by a recursive watch; also if there is an exception. */
static bool has_watchers(PyObject *watched, PyObject *path) {
    PyObject *paths = SLOT(watched, in_watched.paths);
    if (!PyDict_GET_SIZE(paths)) return false;
    if (PyDict_Contains(paths, path)) return true;
    if (!number_in(watched, in_watched.recursive, 1)) return false;
    for (Py_ssize_t size = PyBytes_GET_SIZE(path); --size >= 0;) {
        if (bytes_of(path)[size] != '/') continue;
        PyObject *above = PyBytes_FromStringAndSize((const char *)bytes_of(path), size ? size : 1);
        int is_watched = above ? PyDict_Contains(paths, above) : -1;
        Py_XDECREF(above);
        if (is_watched) return true;
    }
    return false;
}

/* Whether Python has to notify watchers of a change. */
static bool is_noticed(PyObject *watches, int64_t op, PyObject *effect) {
    if (!PyDict_GET_SIZE(SLOT(watches, in_watches.watchers))) return false;
    PyObject *path = PyTuple_GET_ITEM(effect, 0), *child = SLOT(watches, in_watches.child);
    if (has_watchers(SLOT(watches, in_watches.data), path)) return true;
    if (op == SET_DATA || !PyDict_GET_SIZE(SLOT(child, in_watched.paths))) return false;
    PyObject *parent = PyTuple_GET_ITEM(effect, 1);
    return has_watchers(child, path) || has_watchers(child, PyBytes_GET_SIZE(parent) ? parent : root_bytes);
}

bool takes_answers(PyObject *connection) {
    return Py_IS_TYPE(connection, connection_type) && SLOT(connection, in_connection.closed) == Py_False;
}

/* Applies and answers one transaction. Returns 1, 0 if Python has to do it, or -1 with an exception. */
static int apply_one(Answers *answers, PyObject *pipeline, PyObject *proposed, int64_t now_ms, bool has_digests) {
    PyObject *tree = answers->tree;
    PyObject *connection = PyTuple_GET_ITEM(proposed, 0), *effect = PyTuple_GET_ITEM(proposed, 8);
    int64_t op = int_of(PyTuple_GET_ITEM(proposed, 2));
    if (effect == Py_None || !is_plain_write((int32_t)op)) return 0;
    if (connection != Py_None &&
        (!PyObject_TypeCheck(connection, connection_type) || SLOT(connection, in_connection.closed) != Py_False))
        return 0;
    PyObject *path = PyTuple_GET_ITEM(effect, 0), *zxid = PyTuple_GET_ITEM(proposed, 4);
    if (is_special(bytes_of(path), PyBytes_GET_SIZE(path))) return 0;
    PyObject *node = op == SET_DATA ? find_open(tree, path) : NULL;
    if (!(node || (op != SET_DATA && is_plain_effect(tree, op, effect))) ||
        is_noticed(SLOT(pipeline, in_pipeline.watches), op, effect))
        return PyErr_Occurred() ? -1 : 0;
    int result = node           ? put_node(tree, path, node, PyTuple_GET_ITEM(effect, 1))
                 : op == DELETE ? remove_node(tree, effect)
                                : add_node(tree, effect);
    if (result < 0) return -1;
    set_slot(tree, in_tree.last_zxid, Py_NewRef(zxid));
    int64_t number = int_of(zxid);
    if (has_digests) {
        set_slot(tree, in_tree.digest, Py_NewRef(PyTuple_GET_ITEM(proposed, 9)));
        if (!(number & 127)) {
            PyObject *done = PyObject_CallMethod(tree, "note_digest", "O", zxid);
            if (!done) return -1;
            Py_DECREF(done);
        }
    }
    if (connection == Py_None) return 1;
    uint32_t xid = (uint32_t)PyLong_AsLong(PyTuple_GET_ITEM(proposed, 1));
    int64_t latency_ms = now_ms - int_of(PyTuple_GET_ITEM(proposed, 5));
    if (op == DELETE) return answer(answers, connection, xid, number, (const uint8_t *)"", 0, latency_ms) < 0 ? -1 : 1;
    if (op == SET_DATA) {
        PyObject *body = refreshed(node);
        uint8_t stat[STAT_BYTES];
        if (!body) return -1;
        memcpy(stat, stat_of(body), sizeof stat);
        return answer(answers, connection, xid, number, stat, sizeof stat, latency_ms) < 0 ? -1 : 1;
    }
    Py_ssize_t path_size = PyBytes_GET_SIZE(path), size = 4 + path_size + (op == CREATE2 ? STAT_BYTES : 0);
    uint8_t *reply = PyMem_Malloc((size_t)size);
    if (!reply) {
        PyErr_NoMemory();
        return -1;
    }
    put32(reply, (uint32_t)path_size);
    memcpy(reply + 4, bytes_of(path), (size_t)path_size);
    if (op == CREATE2) memcpy(reply + 4 + path_size, stat_of(PyTuple_GET_ITEM(effect, 2)), STAT_BYTES);
    result = answer(answers, connection, xid, number, reply, size, latency_ms);
    PyMem_Free(reply);
    return result < 0 ? -1 : 1;
}

static PyObject *apply(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 5) {
        PyErr_SetString(PyExc_TypeError,
                        "apply needs a pipeline, a batch, an index, the time, and if there are digests");
        return NULL;
    }
    PyObject *pipeline = args[0], *batch = args[1];
    Answers answers = {.tree = SLOT(pipeline, in_pipeline.tree), .dirty = SLOT(pipeline, in_pipeline.dirty)};
    Py_ssize_t index = PyLong_AsSsize_t(args[2]);
    int64_t now_ms = int_of(args[3]);
    int result = 1;
    while (index < PyList_GET_SIZE(batch)) {
        result = apply_one(&answers, pipeline, PyList_GET_ITEM(batch, index), now_ms, args[4] == Py_True);
        if (result <= 0) break;
        index++;
    }
    if (result < 0) {
        drop_answers(&answers);
        return NULL;
    }
    return end_answers(&answers) < 0 ? NULL : PyLong_FromSsize_t(index);
}

static PyObject *use_watch_classes(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *watches, *watched;
    if (!PyArg_ParseTuple(args, "OO", &watches, &watched)) return NULL;
    if (FIND_SLOTS(watches, in_watches) || FIND_SLOTS(watched, in_watched)) return NULL;
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"apply", (PyCFunction)(void (*)(void))apply, METH_FASTCALL,
     "Apply and answer the transactions of a batch as long as they are plain. Returns the index of the next one."},
    {"use_watch_classes", use_watch_classes, METH_VARARGS, "Tell the module the classes that keep watches."},
    {NULL},
};

int add_answers(PyObject *module) {
    appendleft_name = PyUnicode_InternFromString("appendleft");
    popleft_name = PyUnicode_InternFromString("popleft");
    return appendleft_name && popleft_name ? PyModule_AddFunctions(module, methods) : -1;
}
