#include "broker/combined_writes.h"

#include <string.h>

#include "broker/append.h"
#include "broker/batch_validation.h"
#include "broker/producer_state.h"

enum { WRITE_BYTES_MAX = 60 << 10 }; /* For a longer write, `write_segment` would release the GIL. */

CombinedLog *find_combined_log(CombinedWrites *writes, PyObject *partition) {
    for (int i = 0; i < writes->log_count; i++)
        if (writes->logs[i].partition == partition) return &writes->logs[i];
    return NULL;
}

/* NULL if the log needs more than a write. */
static CombinedLog *add_log(CombinedWrites *writes, PyObject *partition) {
    PyObject *log = SLOT(partition, in_partition.log);
    SegmentPlan plan;
    /* The file system of a test or of a simulation is Python code. */
    if (writes->log_count == COMBINED_LOGS_MAX ||
        !takes_leaders_append(log, int_in(partition, in_partition.leader_epoch), &plan) ||
        !Py_IS_TYPE(SLOT(active_segment(log), in_segment.filesystem), broker.file_system))
        return NULL;
    CombinedLog *added = &writes->logs[writes->log_count++];
    *added = (CombinedLog){Py_NewRef(partition), plan, int_in(log, in_log.end_offset), -1, -1};
    return added;
}

static bool has_batch_of(const CombinedWrites *writes, const CombinedLog *planned, int64_t producer_id) {
    for (int i = planned->first; i >= 0; i = writes->batches[i].next)
        if (writes->batches[i].batch.producer_id == producer_id) return true;
    return false;
}

Outcome plan_combined(CombinedWrites *writes, PyObject *partition, RecordBatch batch, int64_t now_ms,
                      PyObject *budget) {
    CombinedLog *planned = find_combined_log(writes, partition);
    if (writes->batch_count == COMBINED_BATCHES_MAX || !(planned || (planned = add_log(writes, partition))))
        return DECLINED;
    PyObject *log = SLOT(partition, in_partition.log), *segment = active_segment(log), *producer;
    if (planned->plan.size + batch.size - int_in(segment, in_segment.size) > WRITE_BYTES_MAX) return DECLINED;
    /* The state of a producer does not have its planned batch yet. */
    if (batch.producer_id >= 0 && has_batch_of(writes, planned, batch.producer_id)) return DECLINED;
    Outcome outcome = check_sequence(log, &batch, &producer);
    if (outcome == HANDLED) outcome = admit_batch(SLOT(log, in_log.rules), &batch, now_ms, budget);
    if (outcome != HANDLED) return outcome;
    batch.base_offset = planned->end_offset;
    batch.leader_epoch = (int32_t)latest_epoch(log);
    if (!plan_batch(log, segment, &batch, &planned->plan)) return DECLINED;
    planned->end_offset = last_offset_of(&batch) + 1;
    int index = writes->batch_count++;
    writes->batches[index] = (CombinedBatch){partition, batch, -1, false};
    *(planned->last < 0 ? &planned->first : &writes->batches[planned->last].next) = index;
    planned->last = index;
    return HANDLED;
}

static int note_written(PyObject *log, const RecordBatch *batch) {
    PyObject *producer = batch->producer_id >= 0 ? find_producer(log, batch) : NULL;
    return !producer && PyErr_Occurred() ? -1 : note_batch(log, active_segment(log), producer, batch);
}

static int write_log(CombinedWrites *writes, const CombinedLog *planned, int count) {
    PyObject *log = SLOT(planned->partition, in_partition.log), *segment = active_segment(log);
    uint8_t joined[WRITE_BYTES_MAX], *end = joined;
    for (int i = planned->first; i >= 0 && i < count; i = writes->batches[i].next) {
        RecordBatch copy = writes->batches[i].batch;
        copy.data = memcpy(end, copy.data, (size_t)copy.size);
        assign_header(&copy);
        end += copy.size;
    }
    if (end == joined || SLOT(segment, in_segment.file) == Py_None) return 0;
    Outcome outcome = write_segment(segment, joined, end - joined);
    if (outcome != HANDLED) return outcome == RAISED ? -1 : 0;
    if (keep_end_in_tail(segment, joined, end - joined) < 0) return -1;
    int noted = 0;
    CombinedBatch *each = &writes->batches[planned->first];
    for (uint8_t *at = joined; at < end; at += each->batch.size) {
        if (noted++) each = &writes->batches[each->next];
        if (note_written(log, &each->batch) < 0) return -1;
        each->is_written = true;
    }
    return add_to(log, in_log.written_batches, noted);
}

int write_combined(CombinedWrites *writes, int count) {
    for (int i = 0; i < writes->log_count; i++)
        if (write_log(writes, &writes->logs[i], count) < 0) return -1;
    return 0;
}

void release_combined(CombinedWrites *writes) {
    for (int i = 0; i < writes->log_count; i++) Py_DECREF(writes->logs[i].partition);
}
