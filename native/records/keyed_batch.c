/* Builds the batches of coordinators: `keyed_batch` in `corral/kafka/records/keyed.py`. */
#include "records/keyed_batch.h"

#include "common/checksums.h"
#include "records/records.h"
#include "records/segment_reader.h"

enum { VARINT_BYTES = 5, RECORD_OVERHEAD = 3 + 4 * VARINT_BYTES };

/* Of a number from -1 on, which is zigzag-encoded. */
static uint8_t *write_varint(uint8_t *p, Py_ssize_t number) {
    size_t bits = number < 0 ? 1 : 2 * (size_t)number;
    for (; bits > 0x7F; bits >>= 7) *p++ = (uint8_t)(bits | 0x80);
    *p = (uint8_t)bits;
    return p + 1;
}

static uint8_t *write_bytes(uint8_t *p, PyObject *data) {
    if (data == Py_None) return write_varint(p, -1);
    p = write_varint(p, Py_SIZE(data));
    return (uint8_t *)memcpy(p, PyBytes_AS_STRING(data), (size_t)Py_SIZE(data)) + Py_SIZE(data);
}

static uint8_t *write_record(uint8_t *p, Py_ssize_t offset_delta, PyObject *pair) {
    uint8_t *body = p + VARINT_BYTES, *end = body;
    *end++ = 0; /* attributes */
    *end++ = 0; /* timestamp delta */
    end = write_bytes(write_bytes(write_varint(end, offset_delta), PyTuple_GET_ITEM(pair, PAIR_KEY)),
                      PyTuple_GET_ITEM(pair, PAIR_VALUE));
    *end++ = 0; /* headers */
    p = write_varint(p, end - body);
    return (uint8_t *)memmove(p, body, (size_t)(end - body)) + (end - body);
}

/* At least the size of the batch; -1 unless the list has pairs of bytes or None. */
static Py_ssize_t room_for(PyObject *pairs) {
    if (!PyList_Check(pairs) || !Py_SIZE(pairs)) return -1;
    Py_ssize_t room = BATCH_HEADER_BYTES;
    for (Py_ssize_t i = 0; i < Py_SIZE(pairs); i++, room += RECORD_OVERHEAD) {
        PyObject *pair = PyList_GET_ITEM(pairs, i);
        if (!PyTuple_Check(pair) || Py_SIZE(pair) != 2) return -1;
        for (int half = 0; half < 2; half++) {
            PyObject *data = PyTuple_GET_ITEM(pair, half);
            if (data != Py_None && !PyBytes_Check(data)) return -1;
            if (data != Py_None && (room += Py_SIZE(data)) > INT32_MAX / 2) return -1;
        }
    }
    return room;
}

PyObject *build_keyed_batch(PyObject *pairs, int64_t timestamp, int attributes, int64_t producer_id, int epoch,
                            int sequence) {
    Py_ssize_t room = room_for(pairs);
    if (room < 0) Py_RETURN_NONE;
    PyObject *batch = PyByteArray_FromStringAndSize(NULL, room);
    if (!batch) return NULL;
    uint8_t *header = (uint8_t *)PyByteArray_AS_STRING(batch), *end = header + BATCH_HEADER_BYTES;
    Py_ssize_t count = Py_SIZE(pairs);
    for (Py_ssize_t i = 0; i < count; i++) end = write_record(end, i, PyList_GET_ITEM(pairs, i));
    put64(header, 0);
    put32(header + BATCH_LENGTH_AT, (uint32_t)(end - header - BATCH_LEADER_EPOCH_AT));
    put32(header + BATCH_LEADER_EPOCH_AT, UINT32_MAX);
    header[BATCH_MAGIC_AT] = BATCH_MAGIC;
    header[BATCH_ATTRIBUTES_AT] = (uint8_t)((uint16_t)attributes >> 8);
    header[BATCH_ATTRIBUTES_AT + 1] = (uint8_t)attributes;
    put32(header + BATCH_LAST_OFFSET_DELTA_AT, (uint32_t)(count - 1));
    put64(header + BATCH_BASE_TIMESTAMP_AT, (uint64_t)timestamp);
    put64(header + BATCH_MAX_TIMESTAMP_AT, (uint64_t)timestamp);
    put64(header + BATCH_PRODUCER_ID_AT, (uint64_t)producer_id);
    header[BATCH_PRODUCER_EPOCH_AT] = (uint8_t)((uint16_t)epoch >> 8);
    header[BATCH_PRODUCER_EPOCH_AT + 1] = (uint8_t)epoch;
    put32(header + BATCH_BASE_SEQUENCE_AT, (uint32_t)sequence);
    put32(header + BATCH_RECORD_COUNT_AT, (uint32_t)count);
    put32(header + BATCH_CRC_AT, crc32c(header + BATCH_ATTRIBUTES_AT, (size_t)(end - header - BATCH_ATTRIBUTES_AT)));
    if (PyByteArray_Resize(batch, end - header) < 0) Py_CLEAR(batch);
    return batch;
}

static PyObject *keyed_batch(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *pairs;
    long long timestamp, producer_id;
    short attributes, epoch;
    int sequence;
    if (!PyArg_ParseTuple(args, "OLhLhi", &pairs, &timestamp, &attributes, &producer_id, &epoch, &sequence))
        return NULL;
    return build_keyed_batch(pairs, timestamp, attributes, producer_id, epoch, sequence);
}

static PyMethodDef methods[] = {
    {"keyed_batch", keyed_batch, METH_VARARGS,
     "A batch of keys and values, given a timestamp, attributes, producer id, epoch and sequence. None unless they are "
     "a list of pairs of bytes or None."},
    {NULL},
};

int add_keyed_batch(PyObject *module) { return PyModule_AddFunctions(module, methods); }
