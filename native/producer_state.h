/* Idempotent and transactional producers of a partition; see `corral/kafka/log/producer_state/producers.py`. */
#ifndef CORRAL_PRODUCER_STATE_H
#define CORRAL_PRODUCER_STATE_H

#include "broker_objects.h"
#include "record_batch.h"

/* The batch's producer, borrowed, if the log knows it with the batch's epoch. Otherwise NULL, perhaps with an
 * exception. */
PyObject *find_producer(PyObject *log, const RecordBatch *batch);

static inline bool has_open_transaction(PyObject *producer) {
    return SLOT(producer, in_producer.transaction_start) != Py_None;
}

/* Whether `Producers.check` accepts the batch as the producer's next one. */
bool is_next_batch(PyObject *producer, const RecordBatch *batch);

/* `Producers.written`. Returns 1 if the batch begins a transaction, else 0; -1 with an exception. */
int note_in_producer(PyObject *log, PyObject *producer, const RecordBatch *batch);

/* `PartitionLog.last_stable_offset`, borrowed. */
PyObject *last_stable_offset(PyObject *log);

#endif
