#include "broker/codec_libraries.h"

static PyObject *leave_to_python(PyObject *records) {
    Py_XDECREF(records);
    if (PyErr_Occurred() && PyErr_ExceptionMatches(PyExc_Exception)) PyErr_Clear();
    return NULL;
}

/* Whether an inflater has read one whole gzip member, and nothing follows it. */
static bool is_at_end(PyObject *inflater) {
    PyObject *eof = PyObject_GetAttr(inflater, names.eof);
    PyObject *rest = eof == Py_True ? PyObject_GetAttr(inflater, names.unused_data) : NULL;
    bool is_empty = rest && !PyObject_Size(rest);
    Py_XDECREF(eof);
    Py_XDECREF(rest);
    return is_empty;
}

PyObject *decompress_gzip(const uint8_t *data, Py_ssize_t size, Py_ssize_t capacity) {
    PyObject *inflater = PyObject_CallNoArgs(broker.new_inflater);
    PyObject *args = TUPLE(inflater, PyBytes_FromStringAndSize((const char *)data, size), INT(capacity));
    PyObject *records = args ? PyObject_VectorcallMethod(names.decompress, &FIELD(args, 0), 3, NULL) : NULL;
    bool is_whole = records && is_at_end(inflater);
    Py_XDECREF(args);
    return is_whole ? records : leave_to_python(records);
}

/* Imported at the first use, as in Python. Borrowed. */
static PyObject *zstd_decompress_into(void) {
    static PyObject *function;
    PyObject *cramjam = function ? NULL : PyImport_ImportModule("cramjam");
    PyObject *zstd = cramjam ? PyObject_GetAttrString(cramjam, "zstd") : NULL;
    if (zstd) function = PyObject_GetAttrString(zstd, "decompress_into");
    Py_XDECREF(cramjam);
    Py_XDECREF(zstd);
    return function;
}

PyObject *decompress_zstd(const uint8_t *data, Py_ssize_t size, Py_ssize_t capacity) {
    PyObject *function = zstd_decompress_into();
    PyObject *records = function ? PyByteArray_FromStringAndSize(NULL, Py_MIN(capacity, 8 * size + 1024)) : NULL;
    PyObject *args = records ? TUPLE(PyBytes_FromStringAndSize((const char *)data, size), Py_NewRef(records)) : NULL;
    PyObject *written = args ? PyObject_Call(function, args, NULL) : NULL;
    bool is_whole = written && PyByteArray_Resize(records, int_of(written)) == 0;
    Py_XDECREF(args);
    Py_XDECREF(written);
    return is_whole ? records : leave_to_python(records);
}
