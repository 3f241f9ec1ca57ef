/* Walking the single records of a batch. The functions for Python get the records uncompressed. If these are not
 * well-formed they return None, and Python finds out what is wrong. */
#include "records/records.h"

#include <string.h>

enum { INT_BYTES_MAX = 5 };

/* Returns the position after the number, or NULL if that is not well-formed. */
static const uint8_t *read_long_varint(const uint8_t *p, const uint8_t *end, int64_t *value) {
    uint64_t bits = 0;
    for (int shift = 0; p < end && shift < 70; shift += 7) {
        uint8_t byte = *p++;
        bits |= (uint64_t)(byte & 0x7F) << shift;
        if (byte < 0x80) {
            if (shift == 63 && byte > 1) return NULL;
            *value = (int64_t)(bits >> 1) ^ -(int64_t)(bits & 1);
            return p;
        }
    }
    return NULL;
}

/* The same. Nearly all numbers of a record have one or two bytes. */
static inline const uint8_t *read_varint(const uint8_t *p, const uint8_t *end, int64_t *value) {
    if (p >= end || (p[0] >= 0x80 && (end - p < 2 || p[1] >= 0x80))) return read_long_varint(p, end, value);
    int bits = *p++;
    if (bits >= 0x80) bits = (bits & 0x7F) | *p++ << 7;
    *value = bits >> 1 ^ -(bits & 1);
    return p;
}

/* As `read_varint`, for a number of 32 bits. */
static inline const uint8_t *read_int(const uint8_t *p, const uint8_t *end, int64_t *value) {
    const uint8_t *after = read_varint(p, end, value);
    return after && after - p <= INT_BYTES_MAX && *value == (int32_t)*value ? after : NULL;
}

/* Skips a length and as many bytes. A negative length stands for no value. */
static inline const uint8_t *skip_bytes(const uint8_t *p, const uint8_t *end, int64_t *length) {
    p = read_int(p, end, length);
    if (!p || *length > end - p) return NULL;
    return *length > 0 ? p + *length : p;
}

bool read_record(const uint8_t *p, const uint8_t *end, Record *record) {
    int64_t number;
    record->start = p;
    p = read_int(p, end, &number);
    if (!p || number < 1 || number > end - p) return false;
    record->end = end = p + number;
    p++; /* attributes, unused */
    if (!(p = read_varint(p, end, &record->timestamp_delta))) return false;
    if (!(p = read_int(p, end, &record->offset_delta))) return false;
    if (!(p = skip_bytes(p, end, &record->key_size))) return false;
    record->key = record->key_size > 0 ? p - record->key_size : p;
    if (!(p = skip_bytes(p, end, &record->value_size))) return false;
    int64_t headers, size;
    p = read_int(p, end, &headers);
    if (!p || headers < 0 || headers > end - p) return false;
    while (headers--) {
        if (!(p = skip_bytes(p, end, &size)) || size < 0) return false; /* the name */
        if (!(p = skip_bytes(p, end, &size))) return false;
    }
    return p == end;
}

bool summarize(const uint8_t *p, const uint8_t *end, int64_t count, int64_t base_timestamp, Summary *summary) {
    Summary seen = {.largest_timestamp = -1, .smallest_timestamp = INT64_MAX, .has_keys = true, .is_sequential = true};
    Record record;
    for (int64_t index = 0; index < count; index++, p = record.end) {
        int64_t timestamp;
        if (!read_record(p, end, &record)) return false;
        if (__builtin_add_overflow(base_timestamp, record.timestamp_delta, &timestamp)) return false;
        if (timestamp > seen.largest_timestamp) seen.largest_timestamp = timestamp;
        if (timestamp < seen.smallest_timestamp && timestamp != -1) seen.smallest_timestamp = timestamp;
        seen.has_keys &= record.key_size >= 0;
        seen.is_sequential &= record.offset_delta == index;
    }
    *summary = seen;
    return p == end && count >= 0;
}

static PyObject *summarize_records(PyObject *module, PyObject *args) {
    (void)module;
    Py_buffer data;
    long long count, base_timestamp;
    if (!PyArg_ParseTuple(args, "y*LL", &data, &count, &base_timestamp)) return NULL;
    const uint8_t *p = data.buf;
    Summary summary;
    PyThreadState *thread = begin_parse(data.len);
    bool are_good = summarize(p, p + data.len, count, base_timestamp, &summary);
    end_parse(thread);
    PyBuffer_Release(&data);
    if (!are_good) Py_RETURN_NONE;
    return Py_BuildValue("LLOO", (long long)summary.largest_timestamp, (long long)summary.smallest_timestamp,
                         summary.has_keys ? Py_True : Py_False, summary.is_sequential ? Py_True : Py_False);
}

static PyObject *find_since(PyObject *module, PyObject *args) {
    (void)module;
    Py_buffer data;
    long long count, timestamp_delta, offset_delta;
    if (!PyArg_ParseTuple(args, "y*LLL", &data, &count, &timestamp_delta, &offset_delta)) return NULL;
    const uint8_t *p = data.buf, *end = p + data.len;
    Record record = {0};
    bool is_found = false;
    PyThreadState *thread = begin_parse(data.len);
    for (; !is_found && count > 0 && read_record(p, end, &record); count--, p = record.end)
        is_found = record.timestamp_delta >= timestamp_delta && record.offset_delta >= offset_delta;
    end_parse(thread);
    PyBuffer_Release(&data);
    if (is_found) return Py_BuildValue("LL", (long long)record.timestamp_delta, (long long)record.offset_delta);
    return count ? Py_NewRef(Py_None) : Py_NewRef(Py_False);
}

static PyObject *uninitialized(PyObject *module, PyObject *size) {
    (void)module;
    Py_ssize_t bytes = PyLong_AsSsize_t(size);
    return PyErr_Occurred() ? NULL : PyByteArray_FromStringAndSize(NULL, bytes);
}

static PyMethodDef methods[] = {
    {"uninitialized", uninitialized, METH_O, "uninitialized(size): a bytearray that is not cleared."},
    {"summarize_records", summarize_records, METH_VARARGS,
     "The summary of uncompressed records, given their number and base timestamp. None if they are not well-formed."},
    {"find_since", find_since, METH_VARARGS,
     "Timestamp and offset, relative to the batch, of the first record that has at least those. False if there is "
     "none."},
    {NULL},
};

int add_records(PyObject *module) { return PyModule_AddFunctions(module, methods); }
