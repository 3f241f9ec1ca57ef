/* Reads the rows of a result set in the text protocol: `_python_reader` in `corral/mysql/result_rows.py`. */
#include "native.h"

enum { PACKET_HEADER_BYTES = 4, NULL_VALUE = 251, TWO_BYTE_LENGTH = 252, SAFE_DIGITS = 18 };

typedef struct {
    const uint8_t *data; /* NULL for SQL's NULL */
    Py_ssize_t size;
} Value;

/* Takes the value at `*at`. False if it is large, or not within the packet. */
static bool take_value(const uint8_t **at, const uint8_t *end, Value *value) {
    const uint8_t *p = *at;
    if (p == end || *p > TWO_BYTE_LENGTH) return false;
    Py_ssize_t size = *p++;
    if (size == NULL_VALUE) {
        *value = (Value){NULL, 0};
        *at = p;
        return true;
    }
    if (size == TWO_BYTE_LENGTH) {
        if (end - p < 2) return false;
        size = p[0] | p[1] << 8;
        p += 2;
    }
    if (size > end - p) return false;
    *value = (Value){p, size};
    *at = p + size;
    return true;
}

static bool is_row(const uint8_t *at, const uint8_t *end, Py_ssize_t columns) {
    Value value;
    while (columns--)
        if (!take_value(&at, end, &value)) return false;
    return at == end;
}

/* False for anything but a few digits with an optional minus. */
static bool read_integer(Value value, int64_t *number) {
    bool is_negative = value.size > 1 && value.data[0] == '-';
    if (!value.size || value.size - is_negative > SAFE_DIGITS) return false;
    int64_t sum = 0;
    for (Py_ssize_t i = is_negative; i < value.size; i++) {
        if (value.data[i] < '0' || value.data[i] > '9') return false;
        sum = sum * 10 + (value.data[i] - '0');
    }
    *number = is_negative ? -sum : sum;
    return true;
}

static PyObject *parse_value(Value value, PyObject *parser) {
    int64_t number;
    if (!value.data) Py_RETURN_NONE;
    if (parser == (PyObject *)&PyLong_Type && read_integer(value, &number)) return PyLong_FromLongLong(number);
    PyObject *bytes = PyBytes_FromStringAndSize((const char *)value.data, value.size);
    if (!bytes || parser == (PyObject *)&PyBytes_Type) return bytes;
    PyObject *parsed = PyObject_CallOneArg(parser, bytes);
    Py_DECREF(bytes);
    return parsed;
}

/* For a packet that `is_row`. */
static PyObject *parse_row(const uint8_t *at, const uint8_t *end, PyObject *parsers) {
    PyObject *row = PyTuple_New(PyTuple_GET_SIZE(parsers));
    for (Py_ssize_t i = 0; row && i < PyTuple_GET_SIZE(parsers); i++) {
        Value value = {NULL, 0};
        take_value(&at, end, &value);
        PyObject *parsed = parse_value(value, PyTuple_GET_ITEM(parsers, i));
        if (parsed)
            PyTuple_SET_ITEM(row, i, parsed);
        else
            Py_CLEAR(row);
    }
    return row;
}

static PyObject *read_result_rows(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *parsers, *bytes, *rows;
    Py_ssize_t at;
    if (!PyArg_ParseTuple(args, "O!SnO!", &PyTuple_Type, &parsers, &bytes, &at, &PyList_Type, &rows)) return NULL;
    const uint8_t *data = (const uint8_t *)PyBytes_AS_STRING(bytes);
    Py_ssize_t total = PyBytes_GET_SIZE(bytes);
    while (at >= 0 && total - at > PACKET_HEADER_BYTES && !data[at + 2]) {
        Py_ssize_t size = data[at] | data[at + 1] << 8;
        const uint8_t *start = data + at + PACKET_HEADER_BYTES;
        if (size > total - at - PACKET_HEADER_BYTES || !is_row(start, start + size, PyTuple_GET_SIZE(parsers))) break;
        PyObject *row = parse_row(start, start + size, parsers);
        int result = row ? PyList_Append(rows, row) : -1;
        Py_XDECREF(row);
        if (result < 0) return NULL;
        at += PACKET_HEADER_BYTES + size;
    }
    return PyLong_FromSsize_t(at);
}

static PyMethodDef methods[] = {
    {"read_result_rows", read_result_rows, METH_VARARGS,
     "Append the whole rows below 64 KiB that follow an offset to a list. Returns the offset after them."},
    {NULL},
};

int add_result_rows(PyObject *module) { return PyModule_AddFunctions(module, methods); }
