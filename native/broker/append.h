/* Appends to the log of a partition; see `leader_append.py` and `follower_append.py` in `corral/kafka/log/`.
 *
 * It takes batches that change nothing but the end of the active segment. Python takes batches to refuse, duplicates,
 * the first batch of a segment, an epoch or a transactional producer, abort markers, logs with `flush.messages`, and
 * disks that fail.
 */
#ifndef CORRAL_APPEND_H
#define CORRAL_APPEND_H

#include "broker/broker_objects.h"
#include "records/record_batch.h"

/* `LeaderEpochs.latest`; -1 if there is none. */
static inline int64_t latest_epoch(PyObject *log) {
    PyObject *epochs = SLOT(SLOT(log, in_log.leader_epochs), in_epochs.epochs);
    Py_ssize_t count = PyList_GET_SIZE(epochs);
    return count ? int_of(PyList_GET_ITEM(epochs, count - 1)) : -1;
}

typedef struct {
    int64_t base_offset;
    int64_t append_time_ms; /* -1 if the records keep the timestamps of their producer */
} Appended;

/* `PartitionLog.append` for a client's batch. The header in its memory gets what the leader assigns. */
Outcome append_as_leader(PyObject *log, RecordBatch batch, int64_t leader_epoch, int64_t now_ms, PyObject *budget,
                         Appended *appended);

/* `PartitionLog.append` for committed offsets, states of transactions, and commit markers. */
Outcome append_for_coordinator(PyObject *log, RecordBatch batch, int64_t leader_epoch, bool must_raise_epoch,
                               Appended *appended);

/* `PartitionLog.append_as_follower`: all of the batches, or none. */
Outcome append_as_follower(PyObject *log, uint8_t *batches, Py_ssize_t size);

#endif
