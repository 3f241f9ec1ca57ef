#include "broker/batch_validation.h"

#include "records/codecs.h"
#include "records/records.h"

enum {
    RECORDS_MAX = 1000000,
    BATCH_BYTES_MAX = 2 << 20, /* Python checks a larger batch within its budget, or in a thread. */
    SMALL_RECORDS_BYTES = 256 << 10,
    TURN_NS = 20000000,
    DECOMPRESSED_BYTE_NS = 7, /* to produce and to parse it */
};

static const int64_t INPUT_BYTE_NS[] = {0, 128, 2, 2, 32}; /* `_INPUT_NS` in `compression.py` */

static Outcome summarize_records(const RecordBatch *batch, const uint8_t *records, Py_ssize_t size, Summary *summary) {
    return summarize(records, records + size, batch->record_count, batch->base_timestamp, summary) ? HANDLED : DECLINED;
}

/* `Budget.spend`, for a cost that the budget can bear. */
static int spend(PyObject *budget, int64_t cost_ns) {
    if (int_in(budget, in_budget.left_ns) != TURN_NS) return add_to(budget, in_budget.left_ns, -cost_ns);
    /* The first use in a turn schedules the refill. */
    PyObject *cost = INT(cost_ns);
    int status = cost ? drop_result(PyObject_CallMethodOneArg(budget, names.spend, cost)) : -1;
    Py_XDECREF(cost);
    return status;
}

static Outcome summarize_through_python(const RecordBatch *batch, int codec, PyObject *budget, Summary *summary) {
    char *compressed = (char *)batch->data + BATCH_HEADER_BYTES;
    PyObject *body = PyMemoryView_FromMemory(compressed, batch->size - BATCH_HEADER_BYTES, PyBUF_READ);
    PyObject *records = body ? PyObject_CallFunction(broker.decompress, "iOO", codec, body, budget) : NULL;
    Outcome outcome = records == Py_None ? DECLINED : RAISED;
    Py_buffer data;
    if (records && records != Py_None && PyObject_GetBuffer(records, &data, PyBUF_SIMPLE) == 0) {
        outcome = summarize_records(batch, data.buf, data.len, summary);
        PyBuffer_Release(&data);
    }
    Py_XDECREF(records);
    Py_XDECREF(body);
    return outcome;
}

/* `*size` is that of the records, or -1 if they were not decompressed. */
static Outcome summarize_small(const RecordBatch *batch, int codec, int64_t room, Summary *summary, Py_ssize_t *size) {
    const uint8_t *records;
    if (codec == CODEC_GZIP || codec == CODEC_ZSTD) load_codecs();
    *size =
        decompress_records(codec, batch->data + BATCH_HEADER_BYTES, batch->size - BATCH_HEADER_BYTES, room, &records);
    return *size < 0 ? DECLINED : summarize_records(batch, records, *size, summary);
}

static Outcome summarize_batch(const RecordBatch *batch, PyObject *budget, Summary *summary) {
    Py_ssize_t body_bytes = batch->size - BATCH_HEADER_BYTES, size = -1;
    int codec = batch->attributes & BATCH_CODEC_MASK;
    if (codec == CODEC_NONE) return summarize_records(batch, batch->data + BATCH_HEADER_BYTES, body_bytes, summary);
    if (codec > CODEC_ZSTD) return DECLINED;
    int64_t input_ns = body_bytes * INPUT_BYTE_NS[codec];
    int64_t room = Py_MIN(SMALL_RECORDS_BYTES, (int_in(budget, in_budget.left_ns) - input_ns) / DECOMPRESSED_BYTE_NS);
    bool is_small = batch->size <= SMALL_BATCH_BYTES && room > 0;
    Outcome outcome = is_small ? summarize_small(batch, codec, room, summary, &size) : DECLINED;
    if (outcome == RAISED) return RAISED;
    if (size < 0) return summarize_through_python(batch, codec, budget, summary);
    if (add_to(budget, in_budget.decompressed_bytes, size) < 0) return RAISED;
    return spend(budget, input_ns + size * DECOMPRESSED_BYTE_NS) < 0 ? RAISED : outcome;
}

static bool has_valid_header(PyObject *rules, const RecordBatch *batch) {
    int codec = batch->attributes & BATCH_CODEC_MASK;
    int allowed_attributes = BATCH_CODEC_MASK | (batch->producer_id >= 0 ? BATCH_TRANSACTIONAL : 0);
    return !batch->base_offset && !(batch->attributes & ~allowed_attributes) &&
           batch->size <= Py_MIN(BATCH_BYTES_MAX, int_in(rules, in_rules.max_batch_bytes)) &&
           number_in(rules, in_rules.codec, codec) == codec && batch->record_count > 0 &&
           batch->record_count <= RECORDS_MAX && batch->record_count - 1 == batch->last_offset_delta;
}

/* KIP-937 */
static bool has_timestamps_in_range(PyObject *rules, const Summary *summary, int64_t now_ms) {
    return !is_set(rules, in_rules.limits_timestamps) ||
           (now_ms >= 0 && summary->smallest_timestamp >= now_ms - int_in(rules, in_rules.oldest_ms) &&
            summary->largest_timestamp - now_ms <= int_in(rules, in_rules.newest_ms));
}

static bool admit_records(PyObject *rules, RecordBatch *batch, const Summary *summary, int64_t now_ms) {
    if (!summary->is_sequential || (!summary->has_keys && is_set(rules, in_rules.is_compacted))) return false;
    if (!has_timestamps_in_range(rules, summary, now_ms)) return false;
    batch->max_timestamp = summary->largest_timestamp;
    if (is_set(rules, in_rules.uses_append_time)) {
        batch->attributes |= BATCH_LOG_APPEND_TIME;
        batch->max_timestamp = now_ms;
    }
    return true;
}

Outcome admit_batch(PyObject *rules, RecordBatch *batch, int64_t now_ms, PyObject *budget) {
    if (is_copied_topic(rules) || !has_valid_header(rules, batch) || !has_right_checksum(batch)) return DECLINED;
    Summary summary;
    Outcome outcome = summarize_batch(batch, budget, &summary);
    return outcome == HANDLED && !admit_records(rules, batch, &summary, now_ms) ? DECLINED : outcome;
}

bool admit_inspected_batch(PyObject *rules, RecordBatch *batch, const Summary *summary, int64_t now_ms) {
    return !is_copied_topic(rules) && has_valid_header(rules, batch) && admit_records(rules, batch, summary, now_ms);
}

bool admit_coordinators_batch(PyObject *rules, const RecordBatch *batch) {
    /* `__transaction_state` has `compression.type=uncompressed`. */
    int codec = batch->attributes & BATCH_CODEC_MASK;
    bool is_stored_as_is = batch->attributes & BATCH_CONTROL || (number_in(rules, in_rules.codec, codec) == codec &&
                                                                 !is_set(rules, in_rules.uses_append_time));
    return is_stored_as_is && !(batch->attributes & BATCH_LOG_APPEND_TIME) && batch->last_offset_delta >= 0 &&
           batch->size <= int_in(rules, in_rules.max_batch_bytes) && has_right_checksum(batch);
}
