#include "producer_state.h"

enum { KEPT_BATCHES = 5 };

enum { WRITTEN_LAST_SEQUENCE = 1 }; /* in `WrittenBatch` */
enum { ENDED_FIRST_OFFSET = 1 };    /* in `EndedTransaction` */

PyObject *find_producer(PyObject *log, const RecordBatch *batch) {
    PyObject *producer = look_up(SLOT(SLOT(log, in_log.producers), in_producers.by_id), INT(batch->producer_id));
    bool is_known =
        producer && batch->producer_epoch >= 0 && int_in(producer, in_producer.epoch) == batch->producer_epoch;
    return is_known ? producer : NULL;
}

bool is_next_batch(PyObject *producer, const RecordBatch *batch) {
    PyObject *batches = SLOT(producer, in_producer.batches);
    Py_ssize_t count = PyList_GET_SIZE(batches);
    int64_t last_sequence = count ? int_field(PyList_GET_ITEM(batches, count - 1), WRITTEN_LAST_SEQUENCE) : -1;
    /* Where sequence numbers wrap around, Python decides. */
    return batch->base_sequence >= 0 && batch->base_sequence == last_sequence + 1 &&
           (batch->attributes & BATCH_TRANSACTIONAL || !has_open_transaction(producer));
}

/* Takes the reference. */
static int keep_batch(PyObject *batches, PyObject *written) {
    Py_ssize_t count = PyList_GET_SIZE(batches);
    if (!written || count < KEPT_BATCHES) return append_taken(batches, written);
    PyObject *oldest = PyList_GET_ITEM(batches, 0);
    for (Py_ssize_t i = 1; i < count; i++) PyList_SET_ITEM(batches, i - 1, PyList_GET_ITEM(batches, i));
    PyList_SET_ITEM(batches, count - 1, written);
    Py_DECREF(oldest);
    return 0;
}

static int begin_transaction(PyObject *log, PyObject *producer, const RecordBatch *batch) {
    if (set_number(producer, in_producer.transaction_start, batch->base_offset) < 0) return -1;
    PyObject *id = INT(batch->producer_id), *open = SLOT(SLOT(log, in_log.producers), in_producers.open);
    int status = id ? PyDict_SetItem(open, id, SLOT(producer, in_producer.transaction_start)) : -1;
    Py_XDECREF(id);
    return status < 0 ? -1 : 1;
}

int note_in_producer(PyObject *log, PyObject *producer, const RecordBatch *batch) {
    int64_t sequence = batch->base_sequence;
    int64_t last_sequence = sequence < 0 ? sequence : (sequence + batch->last_offset_delta) & INT32_MAX;
    if (set_number(producer, in_producer.last_timestamp, batch->max_timestamp) < 0) return -1;
    PyObject *written = NAMED_TUPLE(broker.written_batch, INT(sequence), INT(last_sequence), INT(batch->base_offset),
                                    INT(last_offset_of(batch)), Py_NewRef(SLOT(producer, in_producer.last_timestamp)));
    /* It holds only numbers, and lives long enough for the garbage collector to examine it. */
    if (written) PyObject_GC_UnTrack(written);
    if (keep_batch(SLOT(producer, in_producer.batches), written) < 0) return -1;
    bool begins = batch->attributes & BATCH_TRANSACTIONAL && !has_open_transaction(producer);
    return begins ? begin_transaction(log, producer, batch) : 0;
}

PyObject *last_stable_offset(PyObject *log) {
    PyObject *producers = SLOT(log, in_log.producers), *ended = SLOT(producers, in_producers.ended);
    PyObject *stable = SLOT(log, in_log.high_watermark), *start;
    Py_ssize_t at = 0;
    /* The first open transaction is the oldest. */
    if (PyDict_Next(SLOT(producers, in_producers.open), &at, NULL, &start) && int_of(start) < int_of(stable))
        stable = start;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(ended); i++) {
        start = FIELD(PyList_GET_ITEM(ended, i), ENDED_FIRST_OFFSET);
        if (int_of(start) < int_of(stable)) stable = start;
    }
    return stable;
}
