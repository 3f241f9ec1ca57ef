#include "zookeeper/acl.h"

#include "zookeeper/serving.h"

/* The cache of completed ACLs outlives connections, so it only takes short ACLs and short identities. */
enum { CACHED_LENGTH_MAX = 1024 };

PyObject *open_acl, *open_acl_bytes;

static PyObject *completed_open_acl, *entries_name, *intern_name, *release_name, *permits_name, *access_name,
    *completed_name;

bool is_open_acl(const uint8_t *encoded, Py_ssize_t size) {
    return size == PyBytes_GET_SIZE(open_acl_bytes) && !memcmp(encoded, bytes_of(open_acl_bytes), (size_t)size);
}

static bool is_open(PyObject *node) { return number_in(node, in_node.acl, 0) == OPEN_ACL_ID; }

PyObject *acl_of(PyObject *tree, PyObject *node) {
    if (is_open(node)) return Py_NewRef(open_acl);
    return PyObject_CallMethodOneArg(SLOT(tree, in_tree.acls), entries_name, SLOT(node, in_node.acl));
}

PyObject *intern_acl(PyObject *tree, PyObject *encoded) {
    if (is_open_acl(bytes_of(encoded), PyBytes_GET_SIZE(encoded))) return PyLong_FromLong(OPEN_ACL_ID);
    return PyObject_CallMethodOneArg(SLOT(tree, in_tree.acls), intern_name, encoded);
}

int release_acl(PyObject *tree, PyObject *node) {
    if (is_open(node)) return 0;
    PyObject *done = PyObject_CallMethodOneArg(SLOT(tree, in_tree.acls), release_name, SLOT(node, in_node.acl));
    Py_XDECREF(done);
    return done ? 0 : -1;
}

int permits(PyObject *access, PyObject *acl, int wanted, PyObject *identities) {
    if (acl == open_acl) return 1;
    PyObject *bits = PyLong_FromLong(wanted);
    PyObject *decision = bits ? PyObject_CallMethodObjArgs(access, permits_name, acl, bits, identities, NULL) : NULL;
    int result = decision ? decision == Py_True : -1;
    Py_XDECREF(bits);
    Py_XDECREF(decision);
    return result;
}

int may_read(PyObject *connection, PyObject *acl) {
    if (acl == open_acl) return 1;
    PyObject *access = PyObject_GetAttr(SLOT(connection, in_connection.context), access_name);
    int result = access ? permits(access, acl, MAY_READ, SLOT(connection, in_connection.identities)) : -1;
    Py_XDECREF(access);
    return result;
}

static Py_ssize_t length_of_ids(PyObject *identities) {
    Py_ssize_t length = 0;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(identities); i++)
        length += PyUnicode_GET_LENGTH(PyTuple_GET_ITEM(PyTuple_GET_ITEM(identities, i), IDENTITY_ID));
    return length;
}

PyObject *complete_acl(PyObject *access, const uint8_t *requested, Py_ssize_t size, PyObject *identities) {
    if (is_open_acl(requested, size)) return Py_NewRef(completed_open_acl);
    PyObject *key = PySequence_Tuple(identities), *encoded = NULL, *completed = NULL;
    if (!key) return NULL;
    if (size > CACHED_LENGTH_MAX || length_of_ids(key) > CACHED_LENGTH_MAX)
        completed = Py_NewRef(Py_None);
    else if ((encoded = PyBytes_FromStringAndSize((const char *)requested, size)))
        completed = PyObject_CallMethodObjArgs(access, completed_name, encoded, key, NULL);
    Py_XDECREF(encoded);
    Py_DECREF(key);
    return completed;
}

static PyObject *use_open_acl(PyObject *module, PyObject *args) {
    (void)module;
    if (!PyArg_ParseTuple(args, "OS", &open_acl, &open_acl_bytes)) return NULL;
    completed_open_acl = Py_NewRef(args); /* which keeps both */
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"use_open_acl", use_open_acl, METH_VARARGS, "Tell the module the open ACL and its encoding."},
    {NULL},
};

int add_acl(PyObject *module) {
    return (entries_name = PyUnicode_InternFromString("entries")) &&
                   (intern_name = PyUnicode_InternFromString("intern")) &&
                   (release_name = PyUnicode_InternFromString("release")) &&
                   (permits_name = PyUnicode_InternFromString("permits")) &&
                   (access_name = PyUnicode_InternFromString("access")) &&
                   (completed_name = PyUnicode_InternFromString("completed"))
               ? PyModule_AddFunctions(module, methods)
               : -1;
}
