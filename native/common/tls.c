/* Finds OpenSSL's connection behind an `ssl.SSLSocket`; see `corral/system/tls/engine.py`.
 *
 * Python does not hand it out. But OpenSSL tells an application of each connection that it creates or frees:
 * CRYPTO_get_ex_new_index(3). So contexts, handshakes and certificates stay with Python, and only records come here.
 */
#include "common/tls.h"

#include "common/libraries.h"
#include "common/stream.h"

enum { CRYPTO_EX_INDEX_SSL = 0 };

typedef void Notification(void *ssl, void *data, void *all_data, int index, long number, void *pointer);

OpenSsl openssl;
static _Thread_local void *newest; /* the last connection that this thread has created, until it frees it */

static void note_created(void *ssl, void *data, void *all_data, int index, long number, void *pointer) {
    (void)data, (void)all_data, (void)index, (void)number, (void)pointer;
    newest = ssl;
}

static void note_freed(void *ssl, void *data, void *all_data, int index, long number, void *pointer) {
    (void)data, (void)all_data, (void)index, (void)number, (void)pointer;
    if (newest == ssl) newest = NULL;
}

/* If Python uses another copy of OpenSSL, no notification comes. */
static void watch_connections(void) {
    int (*new_index)(int kind, long number, void *pointer, Notification *created, void *copied, Notification *freed);
    void *library = library_of_module("_ssl");
    if (library && FIND(openssl.read, "SSL_read_ex") && FIND(openssl.write, "SSL_write_ex") &&
        FIND(openssl.has_pending, "SSL_has_pending") && FIND(openssl.get_error, "SSL_get_error") &&
        FIND(openssl.get_socket, "SSL_get_fd") && FIND(openssl.set_read_ahead, "SSL_set_read_ahead") &&
        FIND(openssl.add_reference, "SSL_up_ref") && FIND(openssl.drop_reference, "SSL_free") &&
        FIND(openssl.clear_errors, "ERR_clear_error") && FIND(openssl.last_error, "ERR_peek_last_error") &&
        FIND(openssl.reason_of, "ERR_reason_error_string") && FIND(new_index, "CRYPTO_get_ex_new_index"))
        new_index(CRYPTO_EX_INDEX_SSL, 0, NULL, note_created, NULL, note_freed);
}

static PyObject *wrap_socket(PyObject *module, PyObject *wrap) {
    (void)module;
    static bool is_watching;
    if (!is_watching) {
        is_watching = true;
        watch_connections();
    }
    newest = NULL;
    PyObject *secured = PyObject_CallNoArgs(wrap);
    int socket = secured ? PyObject_AsFileDescriptor(secured) : -1;
    if (socket < 0) {
        Py_XDECREF(secured);
        return NULL;
    }
    bool is_found = newest && openssl.get_socket(newest) == socket;
    return Py_BuildValue("NN", secured, is_found ? new_tls_stream(secured, socket, newest) : Py_NewRef(Py_None));
}

static PyMethodDef methods[] = {
    {"tls_wrap_socket", wrap_socket, METH_O,
     "tls_wrap_socket(wrap): the SSLSocket that wrap() creates, and its Stream; None if OpenSSL is out of reach."},
    {NULL},
};

int add_tls(PyObject *module) { return PyModule_AddFunctions(module, methods); }
