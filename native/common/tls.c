/* Reads many small TLS records at once; see `TlsTransport._fill` in `corral/system/tls/transport.py`.
 *
 * Python's `ssl` cannot switch on OpenSSL's read-ahead, so each record costs two system calls. The functions here are
 * those of the library that `_ssl` has loaded. Nothing is linked, and without them Python reads the records.
 */
#include "native.h"

#include <dlfcn.h>

enum { SSL_ERROR_WANT_READ = 2, SSL_ERROR_WANT_WRITE = 3 };
enum { ALL_READ, PERHAPS_MORE, CLIENT_LEFT, BETWEEN_RECORDS }; /* as in Python */

/* The start of CPython's `PySSLSocket`, up to 3.14. */
typedef struct {
    PyObject base;
    PyObject *socket;
    void *ssl;
    PyObject *context;
} Engine;

static struct {
    PyObject *engine_type; /* NULL unless all functions were found */
    void (*set_read_ahead)(void *ssl, int is_on);
    int (*has_pending)(const void *ssl);
    int (*read)(void *ssl, void *buffer, size_t size, size_t *count);
    int (*get_error)(const void *ssl, int result);
    void (*clear_errors)(void);
} openssl;

#define FIND(library, field, name) (*(void **)&openssl.field = dlsym(library, name))

static void find_functions(void) {
    PyObject *module = PyImport_ImportModule("_ssl");
    /* A built-in module has no file, and its copy of OpenSSL may be hidden. */
    PyObject *file = module ? PyModule_GetFilenameObject(module) : NULL;
    PyObject *path = file ? PyUnicode_EncodeFSDefault(file) : NULL;
    void *library = path ? dlopen(PyBytes_AS_STRING(path), RTLD_LAZY | RTLD_NOLOAD) : NULL;
    if (library && FIND(library, set_read_ahead, "SSL_set_read_ahead") &&
        FIND(library, has_pending, "SSL_has_pending") && FIND(library, read, "SSL_read_ex") &&
        FIND(library, get_error, "SSL_get_error") && FIND(library, clear_errors, "ERR_clear_error"))
        openssl.engine_type = PyObject_GetAttrString(module, "_SSLSocket");
    Py_XDECREF(module);
    Py_XDECREF(file);
    Py_XDECREF(path);
    PyErr_Clear();
}

/* NULL with an exception. */
static void *ssl_of(PyObject *engine) {
    if ((PyObject *)Py_TYPE(engine) == openssl.engine_type) return ((Engine *)engine)->ssl;
    return PyErr_Format(PyExc_TypeError, "%R does not read ahead", engine);
}

static PyObject *read_ahead(PyObject *module, PyObject *engine) {
    (void)module;
    static bool has_searched;
    if (!has_searched && PY_VERSION_HEX < 0x030F0000) find_functions();
    has_searched = true;
    if ((PyObject *)Py_TYPE(engine) != openssl.engine_type) Py_RETURN_FALSE;
    PyObject *context = PyObject_GetAttrString(engine, "context");
    if (!context) return NULL;
    bool has_known_layout = ((Engine *)engine)->context == context;
    Py_DECREF(context);
    if (has_known_layout) openssl.set_read_ahead(ssl_of(engine), 1);
    return PyBool_FromLong(has_known_layout);
}

static PyObject *has_pending(PyObject *module, PyObject *engine) {
    (void)module;
    void *ssl = ssl_of(engine);
    return ssl ? PyBool_FromLong(openssl.has_pending(ssl)) : NULL;
}

/* Adds to `*count`, and returns what comes then. */
static int read_into(void *ssl, char *buffer, size_t size, size_t *count) {
    for (size_t taken; openssl.has_pending(ssl); *count += taken) {
        if (*count == size) return PERHAPS_MORE;
        if (openssl.read(ssl, buffer + *count, size - *count, &taken)) continue;
        int error = openssl.get_error(ssl, 0);
        openssl.clear_errors();
        /* A damaged record ends the stream, too. Those before it are authentic. */
        return error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? ALL_READ : CLIENT_LEFT;
    }
    return BETWEEN_RECORDS;
}

static PyObject *read_pending(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *engine;
    Py_buffer buffer;
    Py_ssize_t start;
    if (!PyArg_ParseTuple(args, "Ow*n", &engine, &buffer, &start)) return NULL;
    void *ssl = start >= 0 && start <= buffer.len ? ssl_of(engine) : PyErr_Format(PyExc_ValueError, "wrong count");
    size_t count = (size_t)start;
    if (ssl) openssl.clear_errors(); /* `SSL_get_error` would report an earlier one. */
    int then = ssl ? read_into(ssl, buffer.buf, (size_t)buffer.len, &count) : 0;
    PyBuffer_Release(&buffer);
    return ssl ? Py_BuildValue("ni", (Py_ssize_t)count, then) : NULL;
}

static PyMethodDef methods[] = {
    {"tls_read_ahead", read_ahead, METH_O, "tls_read_ahead(engine): switch it on. False if that is not possible."},
    {"tls_has_pending", has_pending, METH_O, "tls_has_pending(engine): whether OpenSSL holds bytes of the socket."},
    {"tls_read_pending", read_pending, METH_VARARGS,
     "tls_read_pending(engine, buffer, count): go on while it does. Returns the new count, and what comes then."},
    {NULL},
};

int add_tls(PyObject *module) { return PyModule_AddFunctions(module, methods); }
