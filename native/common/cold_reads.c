#include "common/cold_reads.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#ifdef __linux__
#include <sys/syscall.h>
#include <sys/uio.h>
#endif

/* RWF_NOWAIT and RESOLVE_CACHED. Wheels are built with a C library that is older than the kernels they run on. */
enum { READ_NO_WAIT = 0x08, OPEN_CACHED = 0x20 };

static ssize_t read_without_waiting(int descriptor, void *out, size_t size, int64_t position) {
#if defined(SYS_preadv2) && defined(__LP64__)
    return syscall(SYS_preadv2, (long)descriptor, &(struct iovec){out, size}, 1L, position, 0L, (long)READ_NO_WAIT);
#else
    (void)descriptor, (void)out, (void)size, (void)position;
    errno = ENOSYS;
    return -1;
#endif
}

ssize_t read_cached(int descriptor, void *out, size_t size, int64_t position) {
    ssize_t count = read_without_waiting(descriptor, out, size, position);
    return count >= 0 || errno == EAGAIN ? count : pread(descriptor, out, size, position);
}

bool is_range_cached(int descriptor, int64_t size, int64_t position, int step) {
    for (int64_t last = position + size - 1;; position = Py_MIN(position + step, last)) {
        uint8_t byte;
        if (read_without_waiting(descriptor, &byte, 1, position) < 0) return errno != EAGAIN;
        if (position >= last) return true;
    }
}

static PyObject *is_cached(PyObject *module, PyObject *args) {
    (void)module;
    int descriptor, step;
    long long size, position;
    if (!PyArg_ParseTuple(args, "iLLi", &descriptor, &size, &position, &step)) return NULL;
    return PyBool_FromLong(is_range_cached(descriptor, size, position, step));
}

static PyObject *is_path_cached(PyObject *module, PyObject *path) {
    (void)module;
    PyObject *encoded;
    if (!PyUnicode_FSConverter(path, &encoded)) return NULL;
    bool would_wait = false;
#ifdef SYS_openat2
    struct {
        uint64_t flags, mode, resolve;
    } how = {O_PATH | O_CLOEXEC, 0, OPEN_CACHED};
    long descriptor = syscall(SYS_openat2, (long)AT_FDCWD, PyBytes_AS_STRING(encoded), &how, sizeof how);
    would_wait = descriptor < 0 && errno == EAGAIN;
    if (descriptor >= 0) close((int)descriptor);
#endif
    Py_DECREF(encoded);
    return PyBool_FromLong(!would_wait);
}

static PyMethodDef methods[] = {
    {"is_cached", is_cached, METH_VARARGS, "is_cached(descriptor, size, position, step): see cold_reads.is_cached."},
    {"is_path_cached", is_path_cached, METH_O, "is_path_cached(path): False if opening it would wait for the disk."},
    {NULL},
};

int add_cold_reads(PyObject *module) { return PyModule_AddFunctions(module, methods); }
