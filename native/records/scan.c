#include "records/scan.h"

#include "common/cold_reads.h"
#include "records/record_batch.h"

enum { SCAN_BYTES = 4096 };

bool find_batch(int descriptor, int64_t position, int64_t size, int64_t offset, int64_t limit, FoundBatch *found) {
    uint8_t data[SCAN_BYTES];
    int64_t start = position;
    ssize_t held = 0;
    while (position < size) {
        if (position + BATCH_HEADER_BYTES > start + held) {
            start = position;
            held = read_cached(descriptor, data, sizeof data, position);
            if (held < BATCH_HEADER_BYTES) return false;
        }
        const uint8_t *header = data + (position - start);
        int64_t length = (int32_t)get32(header + 8), end = position + BATCH_LENGTH_END + length;
        if (header[BATCH_MAGIC_AT] != BATCH_MAGIC || length < BATCH_HEADER_BYTES - BATCH_LENGTH_END || end > size)
            return false;
        int64_t first = (int64_t)get64(header);
        if (first < 0 || first > INT64_MAX - INT32_MAX) return false;
        if (first + (int32_t)get32(header + 23) >= offset || end > limit) {
            *found = (FoundBatch){position, first, end - position};
            return true;
        }
        position = end;
    }
    *found = (FoundBatch){0};
    return true;
}

static PyObject *scan(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 5) {
        PyErr_SetString(PyExc_TypeError, "scan needs a descriptor, a position, the size, an offset and a limit");
        return NULL;
    }
    int descriptor = (int)PyLong_AsLong(args[0]);
    int64_t position = PyLong_AsLongLong(args[1]), size = PyLong_AsLongLong(args[2]);
    int64_t offset = PyLong_AsLongLong(args[3]), limit = PyLong_AsLongLong(args[4]);
    if (PyErr_Occurred()) return NULL;
    FoundBatch found;
    if (!find_batch(descriptor, position, size, offset, limit, &found)) Py_RETURN_FALSE;
    if (!found.size) Py_RETURN_NONE;
    return Py_BuildValue("LLL", (long long)found.position, (long long)found.first_offset, (long long)found.size);
}

static PyMethodDef methods[] = {
    {"scan", (PyCFunction)(void (*)(void))scan, METH_FASTCALL,
     "The first batch from a position on that has an offset, or ends behind a limit: its position, first offset and "
     "size. None if there is none, False if there is something else in the file, or it is not cached."},
    {NULL},
};

int add_scan(PyObject *module) { return PyModule_AddFunctions(module, methods); }
