/* What a leader checks in a producer's batch; see `corral/kafka/log/append/validation.py`. */
#ifndef CORRAL_BATCH_VALIDATION_H
#define CORRAL_BATCH_VALIDATION_H

#include "broker/broker_objects.h"
#include "records/record_batch.h"
#include "records/records.h"

enum { SMALL_BATCH_BYTES = 32 << 10 }; /* see `BatchRules.is_heavy` */

static inline bool is_copied_topic(PyObject *rules) { return PyUnicode_GET_LENGTH(SLOT(rules, in_rules.copied_by)); }

/* `BatchRules.admit`, for a valid batch whose records are stored as they are. It sets the attributes and the largest
 * timestamp in `batch`, but does not change its bytes. */
Outcome admit_batch(PyObject *rules, RecordBatch *batch, int64_t now_ms, PyObject *budget);

/* `admit_batch` for a batch whose checksum and records a thread has checked. */
bool admit_inspected_batch(PyObject *rules, RecordBatch *batch, const Summary *summary, int64_t now_ms);

/* The same for a coordinator's batch, whose records are not parsed. */
bool admit_coordinators_batch(PyObject *rules, const RecordBatch *batch);

#endif
