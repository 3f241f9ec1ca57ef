#include "zookeeper/tree.h"

#include "zookeeper/acl.h"

PyObject *empty_bytes, *root_bytes, *event_types[NODE_CHILDREN_CHANGED + 1];

bool is_tree(PyObject *object) { return in_tree.type && PyObject_TypeCheck(object, in_tree.type); }

PyObject *make_node(PyObject *body, PyObject *acl) {
    PyObject *node = acl ? new_object(in_node.type) : NULL;
    if (!node) {
        Py_XDECREF(acl);
        return NULL;
    }
    SLOT(node, in_node.acl) = acl;
    SLOT(node, in_node.body) = Py_NewRef(body);
    SLOT(node, in_node.children) = Py_NewRef(Py_None);
    SLOT(node, in_node.crc) = Py_NewRef(Py_None);
    SLOT(node, in_node.digest) = Py_NewRef(Py_None);
    return node;
}

PyObject *make_body(const uint8_t *data, Py_ssize_t size) {
    PyObject *body = PyBytes_FromStringAndSize(NULL, 4 + size + STAT_BYTES);
    if (body) memcpy(bytes_of(body), data - 4, 4 + (size_t)size);
    return body;
}

void update_stat(PyObject *body, PyObject *old, int64_t zxid, int64_t time_ms, uint32_t version) {
    uint8_t *stat = stat_of(body);
    memcpy(stat, stat_of(old), STAT_BYTES);
    put64(stat + MZXID, (uint64_t)zxid);
    put64(stat + MTIME_AT, (uint64_t)time_ms);
    put32(stat + VERSION_AT, version);
    put32(stat + DATA_LENGTH, (uint32_t)data_bytes(body));
}

void make_stat(uint8_t *stat, int64_t zxid, int64_t time_ms, int64_t owner, uint32_t data_size) {
    memset(stat, 0, STAT_BYTES);
    put64(stat + CZXID, (uint64_t)zxid);
    put64(stat + MZXID, (uint64_t)zxid);
    put64(stat + CTIME_AT, (uint64_t)time_ms);
    put64(stat + MTIME_AT, (uint64_t)time_ms);
    put64(stat + OWNER, (uint64_t)owner);
    put32(stat + DATA_LENGTH, data_size);
    put64(stat + PZXID, (uint64_t)zxid);
}

int count_bytes(PyObject *traffic, const uint8_t *path, Py_ssize_t path_size, int64_t size) {
    if (traffic == Py_None || path_size < 2) return 0;
    const uint8_t *name = path + 1, *end = memchr(name, '/', (size_t)path_size - 1);
    PyObject *key = PyBytes_FromStringAndSize((const char *)name, end ? end - name : path_size - 1);
    PyObject *entry = key ? PyDict_GetItemWithError(traffic, key) : NULL;
    struct {
        int64_t number, total, least, greatest;
    } figures = {0, 0, INT64_MAX, 0};
    int result = PyErr_Occurred() ? -1 : 0;
    if (entry) {
        memcpy(&figures, PyByteArray_AS_STRING(entry), sizeof figures);
    } else if (result == 0) {
        entry = PyByteArray_FromStringAndSize(NULL, sizeof figures);
        result = entry ? PyDict_SetItem(traffic, key, entry) : -1;
        Py_XDECREF(entry);
    }
    Py_XDECREF(key);
    if (result < 0) return -1;
    size += path_size;
    figures.number++;
    figures.total += size;
    if (size < figures.least) figures.least = size;
    if (size > figures.greatest) figures.greatest = size;
    memcpy(PyByteArray_AS_STRING(entry), &figures, sizeof figures);
    return 0;
}

int64_t owner_of(PyObject *tree, PyObject *path, PyObject *body) {
    PyObject *special = SLOT(tree, in_tree.special_owners);
    if (PyDict_GET_SIZE(special) && (special = PyDict_GetItemWithError(special, path))) return int_of(special);
    return (int64_t)get64(stat_of(body) + OWNER);
}

PyObject *refreshed(PyObject *node) {
    PyObject *children = SLOT(node, in_node.children), *body = SLOT(node, in_node.body);
    if (children == Py_None || SLOT(children, in_children.stale) != Py_True) return body;
    PyObject *fresh = PyBytes_FromStringAndSize(PyBytes_AS_STRING(body), PyBytes_GET_SIZE(body));
    if (!fresh) return NULL;
    uint32_t count = (uint32_t)PyDict_GET_SIZE(SLOT(children, in_children.paths));
    uint8_t *stat = stat_of(fresh);
    /* Clients see how often a child was created or deleted; stored is only how often one was created. */
    put32(stat + CVERSION, 2 * (uint32_t)number_in(children, in_children.cversion, 0) - count);
    put32(stat + CHILD_COUNT, count);
    put64(stat + PZXID, (uint64_t)number_in(children, in_children.pzxid, 0));
    set_slot(children, in_children.stale, Py_NewRef(Py_False));
    set_slot(node, in_node.body, fresh);
    return fresh;
}

static int add_to_size(PyObject *tree, Py_ssize_t difference) {
    return set_number(tree, in_tree.data_size, number_in(tree, in_tree.data_size, 0) + difference);
}

/* Counts a change for the quota that covers the path, if there is one. */
static int count_usage(PyObject *tree, PyObject *path, Py_ssize_t bytes, int znodes) {
    if (SLOT(tree, in_tree.has_quotas) == Py_False) return 0;
    PyObject *done = PyObject_CallMethod(tree, "_count_usage", "Oni", path, bytes, znodes);
    Py_XDECREF(done);
    return done ? 0 : -1;
}

static int count_write(PyObject *tree, PyObject *path, Py_ssize_t size) {
    return count_bytes(SLOT(tree, in_tree.writes), bytes_of(path), PyBytes_GET_SIZE(path), size);
}

/* Leaves an event in `changes`, if there may be watchers. `parent_path` is NULL for a setData. */
static int note_change(PyObject *tree, int event, PyObject *path, PyObject *node, PyObject *parent_path) {
    if (SLOT(tree, in_tree.notes_changes) != Py_True) return 0;
    PyObject *acl = acl_of(tree, node);
    if (!acl) return -1;
    PyObject *fields[] = {
        [CHANGE_EVENT] = Py_NewRef(event_types[event]),
        [CHANGE_PATH] = Py_NewRef(path),
        [CHANGE_ACL] = acl,
        [CHANGE_PARENT_PATH] = Py_NewRef(!parent_path                    ? empty_bytes
                                         : PyBytes_GET_SIZE(parent_path) ? parent_path
                                                                         : root_bytes),
        [CHANGE_PARENT_ACL] = parent_path ? acl_of(tree, find_node(tree, parent_path)) : Py_NewRef(open_acl),
    };
    PyObject *change = take_tuple(fields, sizeof fields / sizeof *fields);
    int result = change ? PyList_Append(SLOT(tree, in_tree.changes), change) : -1;
    Py_XDECREF(change);
    return result;
}

int put_node(PyObject *tree, PyObject *path, PyObject *node, PyObject *body) {
    Py_ssize_t difference = PyBytes_GET_SIZE(body) - PyBytes_GET_SIZE(SLOT(node, in_node.body));
    if (keep_old_znode(tree, path) < 0 || add_to_size(tree, difference) < 0) return -1;
    set_slot(node, in_node.body, Py_NewRef(body));
    set_slot(node, in_node.crc, Py_NewRef(Py_None));
    set_slot(node, in_node.digest, Py_NewRef(Py_None));
    PyObject *children = SLOT(node, in_node.children);
    if (children != Py_None) set_slot(children, in_children.stale, Py_NewRef(Py_True));
    if (count_write(tree, path, data_bytes(body)) < 0 || note_change(tree, NODE_DATA_CHANGED, path, node, NULL) < 0)
        return -1;
    return count_usage(tree, path, difference, 0);
}

/* The children of a parent, which has them at the latest now. Notes that they change. NULL with an exception. */
static PyObject *changing_children(PyObject *tree, PyObject *path) {
    PyObject *parent = find_node(tree, path);
    if (!parent) {
        if (!PyErr_Occurred()) PyErr_SetObject(PyExc_KeyError, path);
        return NULL;
    }
    if (keep_old_znode(tree, path) < 0) return NULL;
    if (SLOT(parent, in_node.children) == Py_None) {
        long long pzxid = (long long)get64(stat_of(SLOT(parent, in_node.body)) + PZXID);
        if (set_slot(parent, in_node.children, PyObject_CallFunction((PyObject *)in_children.type, "iL", 0, pzxid)) < 0)
            return NULL;
    }
    PyObject *children = SLOT(parent, in_node.children);
    set_slot(children, in_children.stale, Py_NewRef(Py_True));
    set_slot(children, in_children.listing, Py_NewRef(Py_None));
    set_slot(parent, in_node.digest, Py_NewRef(Py_None));
    return children;
}

/* Does what `DataTree.index_owner` does. */
static int index_owner(PyObject *tree, PyObject *path, PyObject *owner) {
    if (int_of(owner) < 0) {
        /* It may stand for a container, or for a time to live. */
        PyObject *done = PyObject_CallMethod(tree, "index_owner", "OO", path, owner);
        Py_XDECREF(done);
        return done ? 0 : -1;
    }
    PyObject *ephemerals = SLOT(tree, in_tree.ephemerals), *owned = PyDict_GetItemWithError(ephemerals, owner);
    if (owned) return PyDict_SetItem(owned, path, Py_None);
    owned = PyErr_Occurred() ? NULL : PyDict_New();
    int result = owned ? PyDict_SetItem(owned, path, Py_None) : -1;
    if (result == 0) result = PyDict_SetItem(ephemerals, owner, owned);
    Py_XDECREF(owned);
    return result;
}

int add_node(PyObject *tree, PyObject *effect) {
    PyObject *path = PyTuple_GET_ITEM(effect, ADD_PATH), *body = PyTuple_GET_ITEM(effect, ADD_BODY);
    PyObject *owner = PyTuple_GET_ITEM(effect, ADD_OWNER);
    PyObject *children = changing_children(tree, PyTuple_GET_ITEM(effect, ADD_PARENT_PATH));
    if (!children) return -1;
    if (int_of(PyTuple_GET_ITEM(effect, ADD_PARENT_CVERSION)) > number_in(children, in_children.cversion, 0)) {
        set_slot(children, in_children.cversion, Py_NewRef(PyTuple_GET_ITEM(effect, ADD_PARENT_CVERSION)));
        set_slot(children, in_children.pzxid, Py_NewRef(PyTuple_GET_ITEM(effect, ADD_ZXID)));
    }
    if (PyDict_SetItem(SLOT(children, in_children.paths), path, Py_None) < 0) return -1;
    if (int_of(owner) && index_owner(tree, path, owner) < 0) return -1;
    PyObject *node = make_node(body, intern_acl(tree, PyTuple_GET_ITEM(effect, ADD_ACL)));
    bool failed = !node || store_znode(SLOT(tree, in_tree.nodes), path, node) < 0 ||
                  add_to_size(tree, PyBytes_GET_SIZE(path) + data_bytes(body)) < 0 ||
                  count_write(tree, path, data_bytes(body)) < 0 ||
                  note_change(tree, NODE_CREATED, path, node, PyTuple_GET_ITEM(effect, ADD_PARENT_PATH)) < 0;
    Py_XDECREF(node);
    if (failed) return -1;
    return count_usage(tree, path, data_bytes(body), 1);
}

static int discard(PyObject *dict, PyObject *key) {
    if (PyDict_DelItem(dict, key) == 0) return 0;
    if (!PyErr_ExceptionMatches(PyExc_KeyError)) return -1;
    PyErr_Clear();
    return 0;
}

/* Removes an ephemeral znode from the list of its session. */
static int forget_ephemeral(PyObject *tree, PyObject *owner, PyObject *path) {
    PyObject *ephemerals = SLOT(tree, in_tree.ephemerals);
    PyObject *owned = PyDict_GetItemWithError(ephemerals, owner);
    if (!owned) return PyErr_Occurred() ? -1 : 0;
    if (discard(owned, path) < 0) return -1;
    return PyDict_GET_SIZE(owned) ? 0 : PyDict_DelItem(ephemerals, owner);
}

int remove_node(PyObject *tree, PyObject *effect) {
    PyObject *path = PyTuple_GET_ITEM(effect, REMOVE_PATH), *zxid = PyTuple_GET_ITEM(effect, REMOVE_ZXID);
    PyObject *nodes = SLOT(tree, in_tree.nodes);
    PyObject *children = changing_children(tree, PyTuple_GET_ITEM(effect, REMOVE_PARENT_PATH));
    if (!children || discard(SLOT(children, in_children.paths), path) < 0) return -1;
    if (int_of(zxid) > number_in(children, in_children.pzxid, 0))
        set_slot(children, in_children.pzxid, Py_NewRef(zxid));
    PyObject *node = find_node(tree, path);
    if (!node) {
        if (!PyErr_Occurred()) PyErr_SetObject(PyExc_KeyError, path);
        return -1;
    }
    PyObject *body = SLOT(node, in_node.body);
    Py_ssize_t size = data_bytes(body);
    if (keep_old_znode(tree, path) < 0 || add_to_size(tree, -PyBytes_GET_SIZE(path) - size) < 0) return -1;
    int64_t owner = (int64_t)get64(stat_of(body) + OWNER);
    if (owner) {
        PyObject *session_id = PyLong_FromLongLong(owner);
        int result = session_id ? forget_ephemeral(tree, session_id, path) : -1;
        Py_XDECREF(session_id);
        if (result < 0) return -1;
    }
    if (count_write(tree, path, 0) < 0 ||
        note_change(tree, NODE_DELETED, path, node, PyTuple_GET_ITEM(effect, REMOVE_PARENT_PATH)) < 0 ||
        release_acl(tree, node) < 0 || discard_znode(nodes, path) < 0)
        return -1;
    return count_usage(tree, path, -size, -1);
}

static PyObject *use_event_type(PyObject *module, PyObject *event_type) {
    (void)module;
    for (int code = NODE_CREATED; code <= NODE_CHILDREN_CHANGED; code++)
        if (!(event_types[code] = PyObject_CallFunction(event_type, "i", code))) return NULL;
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"use_event_type", use_event_type, METH_O, "Pass EventType."},
    {NULL},
};

int add_tree(PyObject *module) {
    empty_bytes = PyBytes_FromStringAndSize(NULL, 0);
    root_bytes = PyBytes_FromString("/");
    return empty_bytes && root_bytes ? PyModule_AddFunctions(module, methods) : -1;
}
