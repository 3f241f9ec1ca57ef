/* The active segment of a log; see `corral/kafka/log/segment.py`. */
#ifndef CORRAL_SEGMENT_H
#define CORRAL_SEGMENT_H

#include "broker/broker_objects.h"
#include "records/record_batch.h"

static inline PyObject *active_segment(PyObject *log) { return SLOT(SLOT(log, in_log.segments), in_segments.active); }

/* What the segment will be like after some more batches. */
typedef struct {
    int64_t size, unindexed_bytes, new_index_entries;
} SegmentPlan;

/* Returns false if the segment has to be opened or read first. */
bool plan_segment(PyObject *segment, SegmentPlan *plan);

/* Makes room for the index entries of the next batch, so that it need not go to Python. DECLINED if the disk fails:
 * Python tries again, and handles the error. */
Outcome save_full_indexes(PyObject *log, PyObject *segment);

/* Adds a batch to a plan. Returns false if the log may have to roll before it, or an index be saved. */
bool plan_batch(PyObject *log, PyObject *segment, const RecordBatch *batch, SegmentPlan *plan);

/* Writes at the end of the file. If that fails, Python writes again at the same position, and finds the reason. */
Outcome write_segment(PyObject *segment, const uint8_t *data, Py_ssize_t size);

/* Appends all of the data to a file, or nothing. It needs no GIL. */
bool write_at_end(int descriptor, const uint8_t *data, Py_ssize_t size, int64_t end);

/* Keeps a small write in memory: consumers and followers are about to read it. Returns -1 with an exception. */
int keep_in_tail(PyObject *segment, const uint8_t *data, Py_ssize_t size);

/* The same for one write of many small batches. If it is too long, its end is kept. */
int keep_end_in_tail(PyObject *segment, const uint8_t *data, Py_ssize_t size);

/* Whether a `Slice` is in the memory of `keep_in_tail`. */
bool is_in_tail(PyObject *slice);

/* Copies a `Slice` to memory. Returns false if it is not in the page cache, or the disk fails. */
bool read_slice(PyObject *slice, uint8_t *out);

/* `Segment.note`, for a batch that was planned and written. Returns -1 with an exception. */
int note_in_segment(PyObject *log, PyObject *segment, const RecordBatch *batch);

/* `Segment.was_read`: the batch with an offset begins at a position. Returns -1 with an exception. */
int remember_position(PyObject *segment, PyObject *offset, PyObject *position);

typedef struct {
    int64_t max_bytes, upper_offset;
    bool at_least_one;      /* The first batch is wanted even if it is too large. Then Python reads it. */
    bool may_leave_records; /* False if Python has to count the records that do not fit. */
} ReadLimits;

/* `PartitionLog.read` of records that exist, for a reader that continues where a recent read has ended. If all of them
 * fit, it needs no index and no system call. `*slice` is a new reference. */
Outcome continue_reading(PyObject *log, PyObject *offset, ReadLimits limits, PyObject **slice);

#endif
