/* Applies transactions as they stand in a log, as `apply_entry` does: at the start, and on learners.
 *
 * It takes setData, create and delete that everybody was allowed. All others, and those that the tree already has, are
 * left to Python.
 */
#include "zookeeper/digest.h"
#include "zookeeper/forwarding.h"
#include "zookeeper/tree.h"

enum { HEADER_BYTES = 32 };

typedef struct {
    PyObject *tree;
    int64_t session, zxid, time_ms;
    int32_t op;
    const uint8_t *record, *end;
    bool keeps_digest;
    uint64_t digest;
} Transaction;

/* Events for watchers, in the order of `use_events`. */
static struct {
    PyObject *changed, *created, *deleted, *open_acl, *open_acl_bytes;
} known;

/* Leaves an event for watchers in `changes`, if there may be some. */
static int note_change(const Transaction *t, PyObject *event, PyObject *path, PyObject *parent) {
    if (SLOT(t->tree, in_tree.notes_changes) != Py_True) return 0;
    PyObject *change = PyTuple_Pack(5, event, path, known.open_acl, parent, known.open_acl);
    int result = change ? PyList_Append(SLOT(t->tree, in_tree.changes), change) : -1;
    Py_XDECREF(change);
    return result;
}

/* Adds a znode's share to the digest, or takes it away. */
static int count_digest(Transaction *t, PyObject *path, PyObject *node, int sign) {
    uint32_t digest;
    if (!t->keeps_digest) return 0;
    if (digest_of_node(t->tree, path, node, &digest) < 0) return -1;
    t->digest += sign > 0 ? (uint64_t)digest : -(uint64_t)digest;
    return 0;
}

static PyObject *find_open(const Transaction *t, PyObject *path) {
    PyObject *node = PyDict_GetItemWithError(SLOT(t->tree, in_tree.nodes), path);
    return node && number_in(node, in_node.acl, 0) == OPEN_ACL_ID ? node : NULL;
}

/* The length of data as it stands before them; -1 stands for no data. Returns -2 if it is not valid. */
static int64_t read_length(const uint8_t *at, const uint8_t *end) {
    if (end - at < 4) return -2;
    int64_t length = (int32_t)get32(at);
    return length >= -1 && length <= end - at - 4 ? length : -2;
}

/* Each of these returns the reply; NULL without an exception if Python has to apply the transaction. */

static PyObject *set_data(Transaction *t, PyObject *path, const uint8_t *at) {
    int64_t length = read_length(at, t->end), size = length > 0 ? length : 0;
    PyObject *node = find_open(t, path);
    if (!node || length < -1 || t->end - at < 8 + size || count_digest(t, path, node, -1) < 0) return NULL;
    PyObject *body = PyBytes_FromStringAndSize(NULL, 4 + (Py_ssize_t)size + STAT_BYTES);
    if (!body) return NULL;
    memcpy(bytes_of(body), at, 4 + (size_t)size);
    uint8_t *stat = stat_of(body);
    memcpy(stat, stat_of(SLOT(node, in_node.body)), STAT_BYTES);
    put64(stat + MZXID, (uint64_t)t->zxid);
    put64(stat + MTIME_AT, (uint64_t)t->time_ms);
    memcpy(stat + VERSION_AT, at + 4 + size, 4);
    put32(stat + DATA_LENGTH, (uint32_t)size);
    int result = put_node(t->tree, path, node, body);
    Py_DECREF(body);
    if (result < 0 || count_digest(t, path, node, 1) < 0 || note_change(t, known.changed, path, empty_bytes) < 0)
        return NULL;
    PyObject *shown = refreshed(node);
    return shown ? PyBytes_FromStringAndSize((const char *)stat_of(shown), STAT_BYTES) : NULL;
}

static PyObject *create(Transaction *t, PyObject *path, PyObject *parent_path, const uint8_t *at) {
    int64_t length = read_length(at, t->end), size = length > 0 ? length : 0;
    Py_ssize_t acl_size = PyBytes_GET_SIZE(known.open_acl_bytes);
    const uint8_t *acl = at + 4 + size, *tail = acl + acl_size;
    if (length < -1 || t->end - at < 4 + size + acl_size + 5) return NULL;
    if (memcmp(acl, bytes_of(known.open_acl_bytes), (size_t)acl_size)) return NULL;
    int64_t owner = tail[0] ? t->session : 0, cversion = (int32_t)get32(tail + 1);
    PyObject *parent = find_open(t, parent_path);
    /* A negative session id may look like a time to live, and old logs have no cversion. */
    if (!parent || owner < 0 || cversion < 0 || PyDict_Contains(SLOT(t->tree, in_tree.nodes), path)) return NULL;

    if (count_digest(t, parent_path, parent, -1) < 0) return NULL;
    PyObject *body = PyBytes_FromStringAndSize(NULL, 4 + (Py_ssize_t)size + STAT_BYTES);
    if (!body) return NULL;
    memcpy(bytes_of(body), at, 4 + (size_t)size);
    make_stat(stat_of(body), t->zxid, t->time_ms, owner, (uint32_t)size);
    PyObject *effect = Py_BuildValue("OOOOLLL", path, parent_path, body, known.open_acl_bytes, (long long)owner,
                                     (long long)cversion, (long long)t->zxid);
    int result = effect ? add_node(t->tree, effect) : -1;
    Py_XDECREF(effect);
    PyObject *node = result < 0 ? NULL : PyDict_GetItemWithError(SLOT(t->tree, in_tree.nodes), path), *reply = NULL;
    if (node && count_digest(t, parent_path, parent, 1) == 0 && count_digest(t, path, node, 1) == 0 &&
        note_change(t, known.created, path, PyBytes_GET_SIZE(parent_path) ? parent_path : root_bytes) == 0) {
        Py_ssize_t path_size = PyBytes_GET_SIZE(path);
        reply = PyBytes_FromStringAndSize(NULL, 4 + path_size + (t->op == CREATE2 ? STAT_BYTES : 0));
        if (reply) {
            put32(bytes_of(reply), (uint32_t)path_size);
            memcpy(bytes_of(reply) + 4, bytes_of(path), (size_t)path_size);
            if (t->op == CREATE2) memcpy(bytes_of(reply) + 4 + path_size, stat_of(body), STAT_BYTES);
        }
    }
    Py_DECREF(body);
    return reply;
}

static PyObject *delete_node(Transaction *t, PyObject *path, PyObject *parent_path) {
    PyObject *parent = find_open(t, parent_path), *node = find_open(t, path);
    if (!parent || !node || PyDict_Contains(SLOT(t->tree, in_tree.special_owners), path)) return NULL;
    if (count_digest(t, parent_path, parent, -1) < 0 || count_digest(t, path, node, -1) < 0) return NULL;
    PyObject *effect = Py_BuildValue("OOL", path, parent_path, (long long)t->zxid);
    int result = effect ? remove_node(t->tree, effect) : -1;
    Py_XDECREF(effect);
    if (result < 0 || count_digest(t, parent_path, parent, 1) < 0 ||
        note_change(t, known.deleted, path, PyBytes_GET_SIZE(parent_path) ? parent_path : root_bytes) < 0)
        return NULL;
    return Py_NewRef(empty_bytes);
}

static PyObject *apply_record(Transaction *t) {
    int64_t path_size = read_length(t->record, t->end);
    const uint8_t *name = t->record + 4, *at = name + path_size;
    if (path_size < 2 || is_special(name, (Py_ssize_t)path_size)) return NULL;
    Py_ssize_t slash = last_slash(name, (Py_ssize_t)path_size);
    if (slash < 0 || slash == 1 || (t->op != SET_DATA && !is_ascii(name, (Py_ssize_t)path_size))) return NULL;
    PyObject *path = PyBytes_FromStringAndSize((const char *)name, (Py_ssize_t)path_size), *reply = NULL;
    PyObject *parent_path = PyBytes_FromStringAndSize((const char *)name, slash);
    if (path && parent_path)
        reply = t->op == SET_DATA ? set_data(t, path, at)
                : t->op == DELETE ? delete_node(t, path, parent_path)
                                  : create(t, path, parent_path, at);
    Py_XDECREF(path);
    Py_XDECREF(parent_path);
    return reply;
}

/* Applies an entry. Returns the reply for the client; NULL without an exception if Python has to do it. */
static PyObject *apply_bytes(PyObject *tree, PyObject *zxid, PyObject *entry_bytes, Transaction *t) {
    const uint8_t *entry = bytes_of(entry_bytes);
    Py_ssize_t size = PyBytes_GET_SIZE(entry_bytes);
    if (size < HEADER_BYTES) return NULL;
    *t = (Transaction){.tree = tree,
                       .session = (int64_t)get64(entry),
                       .zxid = int_of(zxid),
                       .time_ms = (int64_t)get64(entry + 20),
                       .op = (int32_t)get32(entry + 28),
                       .record = entry + HEADER_BYTES,
                       .end = entry + size,
                       .keeps_digest = SLOT(tree, in_tree.keeps_digest) == Py_True};
    if (t->zxid == -1 && PyErr_Occurred()) return NULL;
    if (t->op != SET_DATA && t->op != CREATE && t->op != CREATE2 && t->op != DELETE) return NULL;
    if (t->keeps_digest) t->digest = (uint64_t)int_of(SLOT(tree, in_tree.digest));
    PyObject *reply = apply_record(t);
    if (reply &&
        ((t->keeps_digest && set_slot(tree, in_tree.digest, PyLong_FromUnsignedLongLong(t->digest)) < 0) ||
         (t->zxid > number_in(tree, in_tree.last_zxid, 0) && set_number(tree, in_tree.last_zxid, t->zxid) < 0)))
        Py_CLEAR(reply);
    return reply;
}

static PyObject *apply_entry(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 3 || !is_tree(args[0]) || !PyBytes_Check(args[2]) || !known.open_acl) {
        PyErr_SetString(PyExc_TypeError, "apply_entry needs a tree, a zxid and an entry");
        return NULL;
    }
    Transaction t;
    PyObject *reply = apply_bytes(args[0], args[1], args[2], &t);
    if (reply)
        return Py_BuildValue("LiiiN", (long long)t.session, (int32_t)get32(bytes_of(args[2]) + 8), t.op, 0, reply);
    if (PyErr_Occurred()) return NULL;
    Py_RETURN_NONE;
}

/* Applies a transaction, and answers the client if it waits here. Returns 1, 0 if Python has to do it, or -1. */
static int apply_committed(Answers *answers, PyObject *writes, PyObject *transaction) {
    PyObject *entry = PyTuple_GET_ITEM(transaction, 1);
    if (!PyBytes_Check(entry) || PyBytes_GET_SIZE(entry) < HEADER_BYTES) return 0;
    const uint8_t *header = bytes_of(entry);
    PyObject *session_id = PyLong_FromLongLong((int64_t)get64(header));
    if (!session_id) return -1;
    int found = find_awaited(writes, session_id, get32(header + 8), (int32_t)get32(header + 28)), result = 0;
    if (found == 0 || found == 1) {
        Transaction t;
        PyObject *reply = apply_bytes(answers->tree, PyTuple_GET_ITEM(transaction, 0), entry, &t);
        if (reply) result = found && answer_awaited(answers, writes, session_id, t.zxid, reply) < 0 ? -1 : 1;
        Py_XDECREF(reply);
    }
    Py_DECREF(session_id);
    return PyErr_Occurred() ? -1 : result;
}

static PyObject *apply_run(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 5 || !is_forwarding(args[0]) || !is_tree(args[1]) || !PyList_Check(args[2]) ||
        !PyDict_Check(args[4]) || !known.open_acl) {
        PyErr_SetString(PyExc_TypeError,
                        "apply_run needs forwarded writes, a tree, transactions, an index and the watchers");
        return NULL;
    }
    Py_ssize_t index = PyLong_AsSsize_t(args[3]);
    Answers answers = {.tree = args[1], .dirty = dirty_connections(args[0])};
    int result = 1;
    /* An answer may let a read go on that sets a watch. */
    while (index < PyList_GET_SIZE(args[2]) && !PyDict_GET_SIZE(args[4])) {
        result = apply_committed(&answers, args[0], PyList_GET_ITEM(args[2], index));
        if (result <= 0) break;
        index++;
    }
    if (result < 0) {
        drop_answers(&answers);
        return NULL;
    }
    return end_answers(&answers) < 0 ? NULL : PyLong_FromSsize_t(index);
}

static PyObject *use_events(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *changed, *created, *deleted, *open_acl, *open_acl_bytes;
    if (!PyArg_ParseTuple(args, "OOOOS", &changed, &created, &deleted, &open_acl, &open_acl_bytes)) return NULL;
    known.changed = Py_NewRef(changed);
    known.created = Py_NewRef(created);
    known.deleted = Py_NewRef(deleted);
    known.open_acl = Py_NewRef(open_acl);
    known.open_acl_bytes = Py_NewRef(open_acl_bytes);
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"apply_entry", (PyCFunction)(void (*)(void))apply_entry, METH_FASTCALL,
     "Apply an entry of a log. Returns session id, xid, type, 0 and the reply's body, or None if Python has to do it."},
    {"apply_run", (PyCFunction)(void (*)(void))apply_run, METH_FASTCALL,
     "Apply transactions of a leader, and answer this member's clients, as long as nobody watches and all is plain. "
     "Returns the index of the next one."},
    {"use_events", use_events, METH_VARARGS, "Tell the module the events for watchers, and the open ACL."},
    {NULL},
};

int add_replay(PyObject *module) { return PyModule_AddFunctions(module, methods); }
