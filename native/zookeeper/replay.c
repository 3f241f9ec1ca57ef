/* Applies transactions as they stand in a log, as `apply_entry` does: at the start, and on learners.
 *
 * It takes setData, create, delete, and a multi of these and check. All others, and those that the tree already has,
 * are left to Python. */
#include "zookeeper/replay.h"

#include "zookeeper/digest.h"
#include "zookeeper/forwarding.h"
#include "zookeeper/watches.h"

/* A write on its way into the tree. */
typedef struct {
    const Transaction *txn;
    Write write;
    PyObject *path, *parent_path;
    bool keeps_digest;
    uint64_t digest;
} Applying;

/* Adds a znode's share to the digest, or takes it away. */
static int count_digest(Applying *a, PyObject *path, PyObject *node, int sign) {
    uint32_t digest;
    if (!a->keeps_digest) return 0;
    if (digest_of_node(a->txn->tree, path, node, &digest) < 0) return -1;
    a->digest += sign > 0 ? (uint64_t)digest : -(uint64_t)digest;
    return 0;
}

/* These return as `apply_record` does. */

static PyObject *set_data(Applying *a) {
    const Transaction *t = a->txn;
    PyObject *node = find_node(t->tree, a->path), *body;
    if (!node || count_digest(a, a->path, node, -1) < 0 || !(body = make_body(a->write.data, a->write.data_size)))
        return NULL;
    update_stat(body, SLOT(node, in_node.body), t->zxid, t->time_ms, get32(a->write.tail));
    int result = put_node(t->tree, a->path, node, body);
    Py_DECREF(body);
    if (result < 0 || count_digest(a, a->path, node, 1) < 0 || !(body = refreshed(node))) return NULL;
    return result_of(SET_DATA, a->path, body);
}

static PyObject *create(Applying *a) {
    const Transaction *t = a->txn;
    const Write *w = &a->write;
    int64_t owner = w->tail[0] ? t->session : 0, cversion = (int32_t)get32(w->tail + 1);
    PyObject *parent = find_node(t->tree, a->parent_path), *body;
    /* A negative session id may look like a time to live, and old logs have no cversion. */
    if (!parent || owner < 0 || cversion < 0 || find_node(t->tree, a->path) ||
        count_digest(a, a->parent_path, parent, -1) < 0 || !(body = make_body(w->data, w->data_size)))
        return NULL;
    make_stat(stat_of(body), t->zxid, t->time_ms, owner, (uint32_t)w->data_size);
    PyObject *fields[] = {
        [ADD_PATH] = Py_NewRef(a->path),
        [ADD_PARENT_PATH] = Py_NewRef(a->parent_path),
        [ADD_BODY] = body,
        [ADD_ACL] = PyBytes_FromStringAndSize((const char *)w->acl, w->acl_size),
        [ADD_OWNER] = PyLong_FromLongLong(owner),
        [ADD_PARENT_CVERSION] = PyLong_FromLongLong(cversion),
        [ADD_ZXID] = PyLong_FromLongLong(t->zxid),
    };
    PyObject *effect = take_tuple(fields, sizeof fields / sizeof *fields), *result = NULL;
    if (effect && add_node(t->tree, effect) == 0 && count_digest(a, a->parent_path, parent, 1) == 0 &&
        count_digest(a, a->path, find_node(t->tree, a->path), 1) == 0)
        result = result_of(w->op, a->path, body);
    Py_XDECREF(effect);
    return result;
}

static PyObject *delete_node(Applying *a) {
    PyObject *tree = a->txn->tree;
    PyObject *parent = find_node(tree, a->parent_path), *node = find_node(tree, a->path);
    if (!parent || !node || PyDict_Contains(SLOT(tree, in_tree.special_owners), a->path) ||
        count_digest(a, a->parent_path, parent, -1) < 0 || count_digest(a, a->path, node, -1) < 0)
        return NULL;
    PyObject *fields[] = {
        [REMOVE_PATH] = Py_NewRef(a->path),
        [REMOVE_PARENT_PATH] = Py_NewRef(a->parent_path),
        [REMOVE_ZXID] = PyLong_FromLongLong(a->txn->zxid),
    };
    PyObject *effect = take_tuple(fields, sizeof fields / sizeof *fields);
    int result = effect ? remove_node(tree, effect) : -1;
    Py_XDECREF(effect);
    if (result < 0 || count_digest(a, a->parent_path, parent, 1) < 0) return NULL;
    return Py_NewRef(empty_bytes);
}

static PyObject *apply_write(const Transaction *t, const Write *w) {
    if (w->op == CHECK) return Py_NewRef(empty_bytes);
    if (w->op != SET_DATA && !is_ascii(w->path, w->path_size)) return NULL;
    const char *path = (const char *)w->path;
    Applying a = {.txn = t,
                  .write = *w,
                  .path = PyBytes_FromStringAndSize(path, w->path_size),
                  .parent_path = PyBytes_FromStringAndSize(path, last_slash(w->path, w->path_size)),
                  .keeps_digest = SLOT(t->tree, in_tree.keeps_digest) == Py_True};
    if (a.keeps_digest) a.digest = (uint64_t)int_of(SLOT(t->tree, in_tree.digest));
    PyObject *result = NULL;
    if (a.path && a.parent_path)
        result = w->op == SET_DATA ? set_data(&a) : w->op == DELETE ? delete_node(&a) : create(&a);
    Py_XDECREF(a.path);
    Py_XDECREF(a.parent_path);
    if (result && a.keeps_digest && set_slot(t->tree, in_tree.digest, PyLong_FromUnsignedLongLong(a.digest)) < 0)
        Py_CLEAR(result);
    return result;
}

static int add_multi_header(Output *results, int32_t type, bool is_last, int32_t error) {
    uint8_t *at = reserve(results, MULTI_HEADER_BYTES);
    if (!at) return -1;
    put32(at, (uint32_t)type);
    at[4] = is_last;
    put32(at + 5, (uint32_t)error);
    return 0;
}

/* The result of a part of a failed multi: the latest error, which is 0 before the part that failed. */
static int add_error(Output *results, const Write *w, int32_t *error) {
    if (w->op == ERROR) *error = (int32_t)get32(w->tail);
    uint8_t *at = add_multi_header(results, ERROR, false, *error) < 0 ? NULL : reserve(results, 4);
    if (at) put32(at, (uint32_t)*error);
    return at ? 0 : -1;
}

/* Applies the part of a multi between `at` and `end`, and adds its result. The multi cannot go back to Python any more,
 * but this part can. */
static int apply_part(const Transaction *t, const Write *w, const uint8_t *at, const uint8_t *end, Output *results) {
    PyObject *result = apply_write(t, w);
    if (result && add_multi_header(results, w->op, false, 0) < 0) Py_CLEAR(result);
    if (!result && !PyErr_Occurred())
        result = PyObject_CallMethod(t->tree, "apply_part", "iLLLy#", w->op, (long long)t->zxid, (long long)t->time_ms,
                                     (long long)t->session, (const char *)at, (Py_ssize_t)(end - at));
    uint8_t *room = result ? reserve(results, PyBytes_GET_SIZE(result)) : NULL;
    if (room) memcpy(room, bytes_of(result), (size_t)PyBytes_GET_SIZE(result));
    Py_XDECREF(result);
    return room ? 0 : -1;
}

static PyObject *apply_multi(const Transaction *t, const uint8_t *record, const uint8_t *end) {
    Outcome outcome = outcome_of_multi(record, end);
    if (outcome == NOT_PLAIN) return NULL;
    Output results = {NULL, 0, 0};
    int32_t error = 0;
    const uint8_t *at = record + 4;
    int result = 0;
    for (uint32_t count = get32(record); result == 0 && count > 0; count--) {
        Write write;
        const uint8_t *next = decode_part(&write, at, end);
        result = outcome == FAILED ? add_error(&results, &write, &error)
                                   : apply_part(t, &write, at + PART_HEADER_BYTES, next, &results);
        at = next;
    }
    if (result == 0 && add_multi_header(&results, -1, true, -1) == 0) return take_output(&results);
    drop_output(&results);
    return NULL;
}

PyObject *apply_record(const Transaction *t, int32_t op, const uint8_t *record, const uint8_t *end) {
    Write write;
    PyObject *result = NULL;
    if (op == MULTI)
        result = apply_multi(t, record, end);
    else if (is_plain_write(op) && decode_record(&write, op, record, end))
        result = apply_write(t, &write);
    if (result && t->zxid > number_in(t->tree, in_tree.last_zxid, 0) &&
        set_number(t->tree, in_tree.last_zxid, t->zxid) < 0)
        Py_CLEAR(result);
    return result;
}

/* Applies an entry of a log. Returns as `apply_record` does. */
static PyObject *apply_bytes(PyObject *tree, int64_t zxid, PyObject *entry_bytes) {
    const uint8_t *entry = bytes_of(entry_bytes);
    Py_ssize_t size = PyBytes_GET_SIZE(entry_bytes);
    if (size < TXN_HEADER_BYTES || (zxid == -1 && PyErr_Occurred())) return NULL;
    Transaction t = {
        .tree = tree, .session = (int64_t)get64(entry), .zxid = zxid, .time_ms = (int64_t)get64(entry + 20)};
    return apply_record(&t, (int32_t)get32(entry + 28), entry + TXN_HEADER_BYTES, entry + size);
}

static PyObject *apply_entry(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 3 || !is_tree(args[0]) || !PyBytes_Check(args[2])) {
        PyErr_SetString(PyExc_TypeError, "apply_entry needs a tree, a zxid and an entry");
        return NULL;
    }
    PyObject *reply = apply_bytes(args[0], int_of(args[1]), args[2]);
    const uint8_t *header = bytes_of(args[2]);
    if (reply)
        return Py_BuildValue("LiiiN", (long long)get64(header), (int32_t)get32(header + 8), (int32_t)get32(header + 28),
                             0, reply);
    if (PyErr_Occurred()) return NULL;
    Py_RETURN_NONE;
}

/* Applies a transaction, and answers the client if it waits here. Returns 1, 0 if Python has to do it, or -1. */
static int apply_committed(Answers *answers, PyObject *writes, PyObject *transaction) {
    PyObject *entry = PyTuple_GET_ITEM(transaction, TRANSACTION_ENTRY);
    if (!PyBytes_Check(entry) || PyBytes_GET_SIZE(entry) < TXN_HEADER_BYTES) return 0;
    const uint8_t *header = bytes_of(entry);
    PyObject *session_id = PyLong_FromLongLong((int64_t)get64(header));
    if (!session_id) return -1;
    int found = find_awaited(writes, session_id, get32(header + 8), (int32_t)get32(header + 28)), result = 0;
    if (found == 0 || found == 1) {
        int64_t zxid = int_of(PyTuple_GET_ITEM(transaction, TRANSACTION_ZXID));
        note_changes_if_watched(answers);
        PyObject *reply = apply_bytes(answers->tree, zxid, entry);
        if (reply)
            result = trigger_watches(answers, zxid) < 0 ||
                             (found && answer_awaited(answers, writes, session_id, zxid, reply) < 0)
                         ? -1
                         : 1;
        Py_XDECREF(reply);
    }
    Py_DECREF(session_id);
    return PyErr_Occurred() ? -1 : result;
}

/* Transactions have left the processor's cache while they waited for their commit. */
static void prefetch_after(PyObject *transactions, Py_ssize_t index) {
    enum { LINE_BYTES = 64, AHEAD_BYTES = 2048 };
    if (index + 2 >= PyList_GET_SIZE(transactions)) return;
    __builtin_prefetch(PyTuple_GET_ITEM(PyList_GET_ITEM(transactions, index + 2), TRANSACTION_ENTRY));
    PyObject *entry = PyTuple_GET_ITEM(PyList_GET_ITEM(transactions, index + 1), TRANSACTION_ENTRY);
    if (!PyBytes_Check(entry)) return;
    for (Py_ssize_t at = 0; at < Py_MIN(PyBytes_GET_SIZE(entry), AHEAD_BYTES); at += LINE_BYTES)
        __builtin_prefetch(bytes_of(entry) + at);
}

static PyObject *apply_run(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 5 || !is_forwarding(args[0]) || !is_tree(args[1]) || !PyList_Check(args[2])) {
        PyErr_SetString(PyExc_TypeError,
                        "apply_run needs forwarded writes, a tree, transactions, an index and the watch tables");
        return NULL;
    }
    Py_ssize_t index = PyLong_AsSsize_t(args[3]);
    Answers answers = {.tree = args[1], .watches = args[4], .dirty = dirty_connections(args[0])};
    int result = 1;
    while (index < PyList_GET_SIZE(args[2])) {
        prefetch_after(args[2], index);
        result = apply_committed(&answers, args[0], PyList_GET_ITEM(args[2], index));
        if (result <= 0) break;
        index++;
    }
    return finish_answers(&answers, result, index);
}

static PyMethodDef methods[] = {
    {"apply_entry", (PyCFunction)(void (*)(void))apply_entry, METH_FASTCALL,
     "Apply an entry of a log. Returns session id, xid, type, 0 and the reply's body, or None if Python has to do it."},
    {"apply_run", (PyCFunction)(void (*)(void))apply_run, METH_FASTCALL,
     "Apply transactions of a leader, and answer this member's clients, as long as they are plain. Returns the index "
     "of the next one."},
    {NULL},
};

int add_replay(PyObject *module) { return PyModule_AddFunctions(module, methods); }
