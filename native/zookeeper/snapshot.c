/* Znodes as they stand in a snapshot: see `corral/zookeeper/storage/snapshot.py`. Packed ones stay packed. */
#include "common/output.h"
#include "zookeeper/tree.h"

/* A stored stat has no length of the data and no number of children. */
enum { ACL_BYTES = 8, STORED_PZXID = DATA_LENGTH, STORED_STAT_BYTES = STORED_PZXID + 8 };

static int encode_znode(Output *out, PyObject *tree, PyObject *path) {
    Stored found = peek_znode(SLOT(tree, in_tree.nodes), path);
    Py_ssize_t path_size = PyBytes_GET_SIZE(path), size;
    if ((!found.node && !found.packed) || (path_size == 1 && bytes_of(path)[0] == '/')) return 0;
    uint8_t unpacked[PACKED_BODY_MAX], *body = unpacked;
    PyObject *children = Py_None;
    int64_t acl;
    if (found.packed) {
        size = unpack_body(found.packed, unpacked, &acl);
    } else {
        body = bytes_of(SLOT(found.node, in_node.body));
        size = PyBytes_GET_SIZE(SLOT(found.node, in_node.body));
        acl = int_of(SLOT(found.node, in_node.acl));
        children = SLOT(found.node, in_node.children);
    }
    size -= STAT_BYTES;
    const uint8_t *stat = body + size;
    uint8_t *at = reserve(out, 4 + path_size + size + ACL_BYTES + STORED_STAT_BYTES);
    if (!at) return -1;
    put32(at, (uint32_t)path_size);
    memcpy(at + 4, bytes_of(path), (size_t)path_size);
    at += 4 + path_size;
    memcpy(at, body, (size_t)size);
    put64(at + size, (uint64_t)acl);
    at += size + ACL_BYTES;
    memcpy(at, stat, STORED_PZXID);
    memcpy(at + STORED_PZXID, stat + PZXID, 8);
    PyObject *special = PyDict_GetItemWithError(SLOT(tree, in_tree.special_owners), path);
    if (special) put64(at + OWNER, (uint64_t)int_of(special));
    if (children != Py_None) {
        put32(at + CVERSION, (uint32_t)number_in(children, in_children.cversion, 0));
        put64(at + STORED_PZXID, (uint64_t)number_in(children, in_children.pzxid, 0));
    }
    return 0;
}

int keep_old_znode(PyObject *tree, PyObject *path) {
    PyObject *views = SLOT(tree, in_tree.views);
    if (!PyList_GET_SIZE(views)) return 0;
    if (PyBytes_GET_SIZE(path) == 1) path = empty_bytes; /* the root has two keys */
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(views); i++) {
        PyObject *view = PyList_GET_ITEM(views, i), *old = SLOT(view, in_view.old);
        int is_ahead = PySequence_Contains(SLOT(view, in_view.paths), path);
        int is_kept = is_ahead > 0 ? PyDict_Contains(old, path) : 0;
        if (is_ahead < 0 || is_kept < 0) return -1;
        if (!is_ahead || is_kept) continue;
        Output out = {NULL, 0, 0};
        if (encode_znode(&out, tree, path) < 0) {
            drop_output(&out);
            return -1;
        }
        PyObject *encoded = take_output(&out);
        int result = encoded ? PyDict_SetItem(old, path, encoded) : -1;
        Py_XDECREF(encoded);
        if (result < 0) return -1;
    }
    return 0;
}

/* Takes a znode out of `old` if it is there, and otherwise from the tree. */
static int encode_as_of_start(Output *out, PyObject *tree, PyObject *path, PyObject *old) {
    PyObject *kept = PyDict_GET_SIZE(old) ? PyDict_GetItemWithError(old, path) : NULL;
    if (!kept) return PyErr_Occurred() ? -1 : encode_znode(out, tree, path);
    if (!PyBytes_CheckExact(kept)) {
        PyErr_SetString(PyExc_TypeError, "old znodes are bytes");
        return -1;
    }
    uint8_t *at = reserve(out, PyBytes_GET_SIZE(kept));
    if (!at) return -1;
    memcpy(at, bytes_of(kept), (size_t)PyBytes_GET_SIZE(kept));
    return PyDict_DelItem(old, path);
}

static PyObject *encode_znodes(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *tree, *paths, *old;
    if (!PyArg_ParseTuple(args, "OO!O!", &tree, &PyList_Type, &paths, &PyDict_Type, &old)) return NULL;
    Output out = {NULL, 0, 0};
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(paths); i++) {
        PyObject *path = PyList_GET_ITEM(paths, i);
        if (!is_tree(tree) || !PyBytes_CheckExact(path))
            PyErr_SetString(PyExc_TypeError, "encode_znodes needs a tree and paths as bytes");
        else if (encode_as_of_start(&out, tree, path, old) == 0)
            continue;
        drop_output(&out);
        return NULL;
    }
    return take_output(&out);
}

static PyMethodDef methods[] = {
    {"encode_znodes", encode_znodes, METH_VARARGS,
     "The znodes of some paths for a snapshot. Those that a dict has are taken out of it instead."},
    {NULL},
};

int add_snapshot(PyObject *module) { return PyModule_AddFunctions(module, methods); }
