/* Loading a journal: see `NewestRecords` in `corral/kafka/replication/newest_records.py`. */
#include "records/record_batch.h"
#include "records/records.h"

enum { COMMIT_MARKER = 1, RECORD_FIELDS = 5 };

typedef struct {
    PyTypeObject *record_type;
    PyObject *committed, *open;
} Newest;

/* Sums of such numbers cannot overflow. */
static bool is_moderate(int64_t number) { return number > -(INT64_MAX / 2) && number < INT64_MAX / 2; }

static bool is_usual(const RecordBatch *batch) {
    if (batch->attributes & (BATCH_CODEC_MASK | BATCH_LOG_APPEND_TIME) || batch->record_count < 1) return false;
    const uint8_t *p = batch->data + BATCH_HEADER_BYTES, *end = batch->data + batch->size;
    for (int32_t i = 0; i < batch->record_count; i++) {
        Record record;
        if (!read_record(p, end, &record) || record.key_size < 0 || !is_moderate(record.timestamp_delta)) return false;
        p = record.end;
    }
    return p == end && is_moderate(batch->base_timestamp);
}

/* Moves the key to the end of the dictionary. */
static int put(PyObject *records, PyObject *key, PyObject *record) {
    int is_known = PyDict_Contains(records, key);
    if (is_known < 0 || (is_known && PyDict_DelItem(records, key) < 0)) return -1;
    return PyDict_SetItem(records, key, record);
}

static PyObject *value_of(const Record *record) {
    if (record->value_size < 0) Py_RETURN_NONE;
    const uint8_t *length_end = record->key + record->key_size;
    while (*length_end & 0x80) length_end++;
    return PyBytes_FromStringAndSize((const char *)length_end + 1, record->value_size);
}

static int put_records(const Newest *newest, PyObject *target, const RecordBatch *batch) {
    const uint8_t *end = batch->data + batch->size;
    Record record;
    for (const uint8_t *p = batch->data + BATCH_HEADER_BYTES; read_record(p, end, &record); p = record.end) {
        PyObject *key = PyBytes_FromStringAndSize((const char *)record.key, record.key_size);
        PyObject *fields[RECORD_FIELDS] = {
            PyLong_FromLongLong(batch->base_offset + record.offset_delta),
            PyLong_FromLongLong(batch->base_timestamp + record.timestamp_delta),
            key,
            value_of(&record),
            PyTuple_New(0),
        };
        PyObject *made = take_named_tuple(newest->record_type, fields, RECORD_FIELDS);
        if (!made) return -1;
        /* It cannot be part of a cycle, and there may be millions for the collector to walk over. */
        PyObject_GC_UnTrack(made);
        int status = put(target, key, made);
        Py_DECREF(made);
        if (status < 0) return -1;
    }
    return 0;
}

static int commit(const Newest *newest, PyObject *pending) {
    PyObject *key, *record;
    for (Py_ssize_t position = 0; PyDict_Next(pending, &position, &key, &record);) {
        PyObject *known = PyDict_GetItem(newest->committed, key);
        if (known && int_of(PyTuple_GET_ITEM(known, KAFKA_RECORD_OFFSET)) >
                         int_of(PyTuple_GET_ITEM(record, KAFKA_RECORD_OFFSET)))
            continue;
        if (put(newest->committed, key, record) < 0) return -1;
    }
    return 0;
}

static bool is_commit(const RecordBatch *marker) {
    Record record;
    return read_record(marker->data + BATCH_HEADER_BYTES, marker->data + marker->size, &record) &&
           record.key_size >= 4 && get16(record.key + 2) == COMMIT_MARKER;
}

static int add_to_transaction(const Newest *newest, PyObject *producer_id, const RecordBatch *batch) {
    PyObject *pending = PyDict_GetItem(newest->open, producer_id);
    if (batch->attributes & BATCH_CONTROL) {
        if (!pending) return 0;
        return is_commit(batch) && commit(newest, pending) < 0 ? -1 : PyDict_DelItem(newest->open, producer_id);
    }
    if (!pending) {
        if (!(pending = PyDict_New())) return -1;
        int status = PyDict_SetItem(newest->open, producer_id, pending);
        Py_DECREF(pending);
        if (status < 0) return -1;
    }
    return put_records(newest, pending, batch);
}

static int add_batch(const Newest *newest, const RecordBatch *batch) {
    if (!(batch->attributes & (BATCH_CONTROL | BATCH_TRANSACTIONAL)))
        return put_records(newest, newest->committed, batch);
    PyObject *producer_id = PyLong_FromLongLong(batch->producer_id);
    int status = producer_id ? add_to_transaction(newest, producer_id, batch) : -1;
    Py_XDECREF(producer_id);
    return status;
}

static bool next_batch(const Py_buffer *data, Py_ssize_t position, RecordBatch *batch) {
    return read_batch((uint8_t *)data->buf + position, data->len - position, batch) && is_moderate(batch->base_offset);
}

static PyObject *note_newest(PyObject *module, PyObject *args) {
    (void)module;
    Py_buffer data;
    Newest newest;
    if (!PyArg_ParseTuple(args, "y*O!O!O!", &data, &PyType_Type, &newest.record_type, &PyDict_Type, &newest.committed,
                          &PyDict_Type, &newest.open))
        return NULL;
    Py_ssize_t position = 0;
    int status = 0;
    for (RecordBatch batch; !status && next_batch(&data, position, &batch) && is_usual(&batch); position += batch.size)
        status = add_batch(&newest, &batch);
    PyBuffer_Release(&data);
    return status < 0 ? NULL : PyLong_FromSsize_t(position);
}

static PyObject *bytes_below(PyObject *module, PyObject *args) {
    (void)module;
    Py_buffer data;
    long long offset;
    if (!PyArg_ParseTuple(args, "y*L", &data, &offset)) return NULL;
    Py_ssize_t position = 0;
    RecordBatch batch;
    while (next_batch(&data, position, &batch) && last_offset_of(&batch) < offset) position += batch.size;
    PyBuffer_Release(&data);
    return PyLong_FromSsize_t(position);
}

static PyMethodDef methods[] = {
    {"note_newest", note_newest, METH_VARARGS,
     "note_newest(data, Record, committed, open): the size of the batches that it has taken."},
    {"bytes_below", bytes_below, METH_VARARGS,
     "bytes_below(data, offset): the size of the first whole batches that end below the offset."},
    {NULL},
};

int add_newest_records(PyObject *module) { return PyModule_AddFunctions(module, methods); }
