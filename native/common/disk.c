/* A thread that writes to a file and syncs it. It needs no lock of the interpreter, so it does not wait for Python. */
#include "common/checksums.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { LONGEST_WAIT_S = 1000000 };

typedef struct {
    pthread_mutex_t mutex;
    pthread_cond_t changed;
    int ends[2]; /* a pipe: a byte in it says that the write is done */
    bool is_ending, is_abandoned, has_work;
    atomic_bool is_done; /* It publishes the outcome to `result`, which takes no lock. */
    int descriptor;
    const uint8_t *data;
    size_t size;
    off_t position;
    /* The outcome. */
    int error;
    bool is_written;
    int64_t sync_us;
} Work;

typedef struct {
    PyObject_HEAD Work
        *work; /* of its own, because a device that hangs may keep the thread for longer than this object lives */
    pthread_t thread;
    pid_t process;  /* a forked process has the object, but not the thread */
    PyObject *data; /* what is being written; kept until the result is taken */
} DiskThread;

static int64_t now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

/* `FileSystem.sync_data` */
static int sync_file(int descriptor) {
#ifdef F_FULLFSYNC
    if (fcntl(descriptor, F_FULLFSYNC) != -1) return 0;
    /* After any other error, a second sync could succeed although the data is lost. */
    bool is_unsupported = errno == EINVAL || errno == ENOTSUP || errno == EOPNOTSUPP || errno == ENOTTY;
    return is_unsupported ? fsync(descriptor) : -1;
#else
    return fdatasync(descriptor);
#endif
}

/* Takes synced pages of a log that grows quickly out of the page cache, because reusing them costs less than getting
 * new ones. Only the end of a log is likely to be read. It is a hint, so an error does not matter. */
static void drop_old_pages(const Work *work) {
#ifdef __linux__
    enum { LARGE_BYTES = 128 << 10, STEP_BYTES = 2 << 20, CACHED_BYTES = 8 << 20 };
    off_t step = (work->position + (off_t)work->size) / STEP_BYTES * STEP_BYTES;
    if (work->size <= LARGE_BYTES || step <= work->position) return;
    if (step > CACHED_BYTES) posix_fadvise(work->descriptor, 0, step - CACHED_BYTES, POSIX_FADV_DONTNEED);
#else
    (void)work;
#endif
}

static void do_work(Work *work) {
    drop_old_pages(work);
    work->error = 0;
    work->is_written = false;
    work->sync_us = 0;
    while (work->size) {
        ssize_t written = pwrite(work->descriptor, work->data, work->size, work->position);
        if (written < 0 && errno == EINTR) continue;
        if (written <= 0) {
            work->error = written < 0 ? errno : EIO;
            return;
        }
        work->data += written;
        work->size -= (size_t)written;
        work->position += written;
    }
    work->is_written = true;
    int64_t begun_us = now_us();
    if (sync_file(work->descriptor) < 0) work->error = errno;
    work->sync_us = now_us() - begun_us;
}

static void release(Work *work) {
    close(work->ends[0]);
    close(work->ends[1]);
    pthread_cond_destroy(&work->changed);
    pthread_mutex_destroy(&work->mutex);
    PyMem_RawFree(work);
}

static void *run(void *argument) {
    Work *work = argument;
    pthread_mutex_lock(&work->mutex);
    for (;;) {
        while (!work->has_work && !work->is_ending) pthread_cond_wait(&work->changed, &work->mutex);
        if (!work->has_work) break;
        pthread_mutex_unlock(&work->mutex);
        do_work(work);
        pthread_mutex_lock(&work->mutex);
        work->has_work = false;
        work->is_done = true;
        ssize_t told = write(work->ends[1], "", 1);
        (void)told;
        pthread_cond_signal(&work->changed);
    }
    bool is_abandoned = work->is_abandoned;
    pthread_mutex_unlock(&work->mutex);
    if (is_abandoned) release(work);
    return NULL;
}

static PyObject *create(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    (void)keywords;
    if (!PyArg_ParseTuple(args, "")) return NULL;
    DiskThread *self = (DiskThread *)type->tp_alloc(type, 0);
    if (!self) return NULL;
    Work *work = PyMem_RawCalloc(1, sizeof *work);
    if (!work) {
        Py_DECREF(self);
        return PyErr_NoMemory();
    }
    if (pipe(work->ends) < 0) {
        PyMem_RawFree(work);
        Py_DECREF(self);
        return PyErr_SetFromErrno(PyExc_OSError);
    }
    for (int i = 0; i < 2; i++) {
        fcntl(work->ends[i], F_SETFD, FD_CLOEXEC);
        fcntl(work->ends[i], F_SETFL, O_NONBLOCK);
    }
    pthread_mutex_init(&work->mutex, NULL);
    pthread_cond_init(&work->changed, NULL);
    int error = pthread_create(&self->thread, NULL, run, work);
    if (error) {
        release(work);
        Py_DECREF(self);
        errno = error;
        return PyErr_SetFromErrno(PyExc_OSError);
    }
    self->work = work;
    self->process = getpid();
    return (PyObject *)self;
}

static PyObject *submit(DiskThread *self, PyObject *args) {
    int descriptor;
    PyObject *data;
    long long position;
    if (!PyArg_ParseTuple(args, "iSL", &descriptor, &data, &position)) return NULL;
    if (!self->work || self->data) {
        PyErr_SetString(PyExc_RuntimeError, "the thread is closed or busy");
        return NULL;
    }
    self->data = Py_NewRef(data);
    Work *work = self->work;
    pthread_mutex_lock(&work->mutex);
    work->descriptor = descriptor;
    work->data = (const uint8_t *)PyBytes_AS_STRING(data);
    work->size = (size_t)PyBytes_GET_SIZE(data);
    work->position = (off_t)position;
    work->has_work = true;
    work->is_done = false;
    pthread_cond_signal(&work->changed);
    pthread_mutex_unlock(&work->mutex);
    Py_RETURN_NONE;
}

static PyObject *wait_for(DiskThread *self, PyObject *args) {
    double patience_s;
    if (!PyArg_ParseTuple(args, "d", &patience_s)) return NULL;
    Work *work = self->work;
    if (!work || !(patience_s >= 0)) {
        PyErr_SetString(PyExc_RuntimeError, work ? "patience must not be negative" : "the thread is closed");
        return NULL;
    }
    if (patience_s > LONGEST_WAIT_S) patience_s = LONGEST_WAIT_S;
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    int64_t nanoseconds = until.tv_nsec + (int64_t)(patience_s * 1e9);
    until.tv_sec += (time_t)(nanoseconds / 1000000000);
    until.tv_nsec = (long)(nanoseconds % 1000000000);
    bool is_done;
    Py_BEGIN_ALLOW_THREADS;
    pthread_mutex_lock(&work->mutex);
    while (!work->is_done && pthread_cond_timedwait(&work->changed, &work->mutex, &until) == 0);
    is_done = work->is_done;
    pthread_mutex_unlock(&work->mutex);
    Py_END_ALLOW_THREADS;
    return PyBool_FromLong(is_done);
}

static PyObject *result(DiskThread *self, PyObject *unused) {
    (void)unused;
    Work *work = self->work;
    char byte;
    if (!work || read(work->ends[0], &byte, 1) != 1 || !work->is_done) {
        PyErr_SetString(PyExc_RuntimeError, "there is no result");
        return NULL;
    }
    Py_CLEAR(self->data);
    return Py_BuildValue("iOL", work->error, work->is_written ? Py_True : Py_False, (long long)work->sync_us);
}

static PyObject *end(DiskThread *self, PyObject *unused) {
    (void)unused;
    Work *work = self->work;
    if (!work) Py_RETURN_NONE;
    self->work = NULL;
    if (self->process != getpid()) {
        close(work->ends[0]);
        close(work->ends[1]);
        Py_RETURN_NONE;
    }
    pthread_mutex_lock(&work->mutex);
    bool is_busy = work->has_work;
    work->is_ending = true;
    work->is_abandoned = is_busy;
    pthread_cond_signal(&work->changed);
    pthread_mutex_unlock(&work->mutex);
    if (is_busy) {
        /* The device may hang. The thread frees everything in the end, but for the data, which it may still read. */
        pthread_detach(self->thread);
        self->data = NULL;
        Py_RETURN_NONE;
    }
    Py_BEGIN_ALLOW_THREADS;
    pthread_join(self->thread, NULL);
    Py_END_ALLOW_THREADS;
    release(work);
    Py_CLEAR(self->data);
    Py_RETURN_NONE;
}

static PyObject *get_descriptor(DiskThread *self, void *unused) {
    (void)unused;
    return PyLong_FromLong(self->work ? self->work->ends[0] : -1);
}

static PyObject *get_busy(DiskThread *self, void *unused) {
    (void)unused;
    return PyBool_FromLong(self->data != NULL);
}

static void destroy(DiskThread *self) {
    Py_XDECREF(end(self, NULL));
    Py_TYPE(self)->tp_free(self);
}

static PyMethodDef thread_methods[] = {
    {"submit", (PyCFunction)submit, METH_VARARGS, "Write bytes to a descriptor at a position, and sync the file."},
    {"wait", (PyCFunction)wait_for, METH_VARARGS, "Whether the write is done after at most so many seconds."},
    {"result", (PyCFunction)result, METH_NOARGS,
     "What became of the write that is done: error number, whether all was written, microseconds of the sync."},
    {"close", (PyCFunction)end, METH_NOARGS, "End the thread. Does not wait for a write under way."},
    {NULL},
};

static PyGetSetDef thread_getters[] = {
    {"descriptor", (getter)get_descriptor, NULL, "Readable when a write is done.", NULL},
    {"busy", (getter)get_busy, NULL, "Whether there is a write whose result was not taken.", NULL},
    {NULL},
};

static PyTypeObject thread_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "corral._native.DiskThread",
    .tp_doc = "Writes and syncs files beside the interpreter, one write at a time.",
    .tp_basicsize = sizeof(DiskThread),
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_BASETYPE,
    .tp_new = create,
    .tp_dealloc = (destructor)destroy,
    .tp_methods = thread_methods,
    .tp_getset = thread_getters,
};

/* Loads the beginning of some bytes into the cache. The processor goes on by itself once they are read. */
static void prefetch_bytes(PyObject *bytes) {
    enum { LINE_BYTES = 64, AHEAD_BYTES = 2048 };
    for (Py_ssize_t at = 0; at < Py_MIN(PyBytes_GET_SIZE(bytes), AHEAD_BYTES); at += LINE_BYTES)
        __builtin_prefetch(PyBytes_AS_STRING(bytes) + at);
}

/* The entries of a log as they stand in the file: checksum, length, entry, mark. See `frame_entries` in Python. */
static PyObject *frame_entries(PyObject *module, PyObject *entries) {
    (void)module;
    enum { FRAME_BYTES = 12, MARK = 'B' };
    if (!PyList_Check(entries)) {
        PyErr_SetString(PyExc_TypeError, "entries must be in a list");
        return NULL;
    }
    Py_ssize_t size = 0;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(entries); i++) {
        PyObject *entry = PyList_GET_ITEM(entries, i);
        if (!PyBytes_Check(entry)) {
            PyErr_SetString(PyExc_TypeError, "entries must be bytes");
            return NULL;
        }
        size += FRAME_BYTES + 1 + PyBytes_GET_SIZE(entry);
    }
    PyObject *framed = PyBytes_FromStringAndSize(NULL, size);
    if (!framed) return NULL;
    uint8_t *at = (uint8_t *)PyBytes_AS_STRING(framed);
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(entries); i++) {
        PyObject *entry = PyList_GET_ITEM(entries, i);
        Py_ssize_t length = PyBytes_GET_SIZE(entry);
        if (i + 1 < PyList_GET_SIZE(entries)) prefetch_bytes(PyList_GET_ITEM(entries, i + 1));
        uint32_t checksum;
        if (adler32_of(entry, &checksum) < 0) {
            Py_DECREF(framed);
            return NULL;
        }
        put64(at, checksum);
        put32(at + 8, (uint32_t)length);
        memcpy(at + FRAME_BYTES, PyBytes_AS_STRING(entry), (size_t)length);
        at += FRAME_BYTES + length;
        *at++ = MARK;
    }
    return framed;
}

static PyMethodDef methods[] = {
    {"frame_entries", frame_entries, METH_O, "The entries of a transaction log as they stand in the file."},
    {NULL},
};

int add_disk(PyObject *module) {
    return PyModule_AddType(module, &thread_type) < 0 ? -1 : PyModule_AddFunctions(module, methods);
}
