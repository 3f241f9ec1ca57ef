/* Idempotent and transactional producers of a partition; see `corral/kafka/log/producer_state/producers.py`. */
#ifndef CORRAL_PRODUCER_STATE_H
#define CORRAL_PRODUCER_STATE_H

#include "broker/broker_objects.h"
#include "records/record_batch.h"

enum { KEPT_BATCHES = 5 };

/* The batch's producer, borrowed. NULL if the log does not know it, or with an exception. */
PyObject *find_producer(PyObject *log, const RecordBatch *batch);

static inline bool has_epoch_of(PyObject *producer, const RecordBatch *batch) {
    return batch->producer_epoch >= 0 && int_in(producer, in_producer.epoch) == batch->producer_epoch;
}

static inline bool has_open_transaction(PyObject *producer) {
    return SLOT(producer, in_producer.transaction_start) != Py_None;
}

/* Whether `Producers.check` accepts the batch as the producer's next one. */
bool is_next_batch(PyObject *producer, const RecordBatch *batch);

/* The coordinator epoch in a control batch that ends a transaction. Negative for each other control batch. */
int32_t read_marker(const RecordBatch *batch, bool *is_commit);

/* The coordinator epoch in a control batch that commits a transaction. Negative for each other control batch. */
int32_t read_commit_marker(const RecordBatch *batch);

/* Whether `Producers.check_marker` accepts a batch that commits an open transaction. */
bool is_valid_commit(PyObject *producer, const RecordBatch *batch, bool must_raise_epoch);

/* `Producers.replicated_to`. Returns -1 with an exception. */
int forget_replicated_transactions(PyObject *log, int64_t high_watermark);

/* `Producers.written`, or `Producers.ended` for a marker. Returns 1 if the batch begins a transaction, else 0;
 * -1 with an exception. */
int note_in_producer(PyObject *producers, PyObject *producer, const RecordBatch *batch);

/* `PartitionLog.last_stable_offset`, borrowed. */
PyObject *last_stable_offset(PyObject *log);

/* Whether a batch begins the sequence of an idempotent producer that the log does not know. */
bool is_first_batch(const RecordBatch *batch);

/* The state for the producer of a batch, which the log does not know yet. Borrowed; NULL with an exception. */
PyObject *add_producer(PyObject *log, const RecordBatch *batch);

#endif
