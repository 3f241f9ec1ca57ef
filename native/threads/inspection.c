#include "threads/inspection.h"

#include "broker/produce_codec.h"
#include "records/codecs.h"
#include "threads/thread.h"

enum {
    PARTITION_HEAD_BYTES = 8, /* before a batch: the index of its partition, and its length */
    BATCHES_MAX = 4 * PRODUCE_PARTITIONS_MAX,
    EXPANSION_MAX = 64, /* It bounds the work for each byte that a client sends. Beyond it, the usual budgets apply. */
};

static const char CAPSULE[] = "corral inspections";

static void add_batches(Inspections *found, const ProduceRequest *request) {
    for (int i = 0; i < request->partition_count; i++) {
        Span records = request->partitions[i].records;
        RecordBatch batch;
        if (!read_batch(records.data, records.size, &batch) || batch.size != records.size) continue;
        found->batches[found->count++] = (Inspection){batch.data, batch.size};
        if (batch.attributes & BATCH_CODEC_MASK) found->compressed_bytes += batch.size;
    }
}

Inspections *find_batches(uint8_t *frames, uint8_t *end) {
    Inspections *found = NULL;
    ProduceRequest request;
    for (int capacity = 0; frames < end; frames += FRAME_SIZE_BYTES + get32(frames)) {
        Span frame = {frames + FRAME_SIZE_BYTES, (Py_ssize_t)get32(frames)};
        if (frame.size > PRODUCE_BYTES_MAX || !read_produce_request(frame, &request)) continue;
        int needed = (found ? found->count : 0) + request.partition_count;
        if (needed > BATCHES_MAX) break;
        if (needed > capacity) {
            capacity += needed;
            Inspections *larger = realloc(found, sizeof *found + (size_t)capacity * sizeof(Inspection));
            if (!larger) break;
            if (!found) memset(larger, 0, sizeof *larger);
            found = larger;
        }
        add_batches(found, &request);
    }
    return found;
}

static bool is_valid(const RecordBatch *batch, Summary *summary) {
    if (!has_right_checksum(batch)) return false;
    const uint8_t *records = batch->data + BATCH_HEADER_BYTES;
    Py_ssize_t size = batch->size - BATCH_HEADER_BYTES;
    int codec = batch->attributes & BATCH_CODEC_MASK;
    if (codec != CODEC_NONE) size = decompress_records(codec, records, size, EXPANSION_MAX * batch->size, &records);
    return size >= 0 && summarize(records, records + size, batch->record_count, batch->base_timestamp, summary);
}

void inspect_batch(Inspections *inspections, int index) {
    Inspection *inspection = &inspections->batches[index];
    int64_t begun_ns = monotonic_ns();
    RecordBatch batch;
    memcpy(inspection->header, inspection->data, BATCH_HEADER_BYTES);
    inspection->is_valid =
        read_batch(inspection->data, inspection->size, &batch) && is_valid(&batch, &inspection->summary);
    inspections->uncharged_ns += monotonic_ns() - begun_ns;
}

static void free_inspections(PyObject *capsule) { free(PyCapsule_GetPointer(capsule, CAPSULE)); }

PyObject *wrap_inspections(Inspections *inspections) {
    PyObject *capsule = inspections ? PyCapsule_New(inspections, CAPSULE, free_inspections) : Py_NewRef(Py_None);
    if (!capsule) free(inspections);
    return capsule;
}

Inspections *inspections_of(PyObject *connection) {
    PyObject *capsule = SLOT(connection, in_kafka_connection.inspections);
    return capsule != Py_None && PyCapsule_IsValid(capsule, CAPSULE) ? PyCapsule_GetPointer(capsule, CAPSULE) : NULL;
}

void prefetch_headers(const Inspections *inspections) {
    for (int i = 0; inspections && i < inspections->count; i++) {
        __builtin_prefetch(inspections->batches[i].data - PARTITION_HEAD_BYTES);
        __builtin_prefetch(inspections->batches[i].data + BATCH_HEADER_BYTES - 1);
        __builtin_prefetch(&inspections->batches[i].summary);
    }
}

static int compare_address(const void *data, const void *inspection) {
    uintptr_t one = (uintptr_t)data, other = (uintptr_t)((const Inspection *)inspection)->data;
    return (one > other) - (one < other);
}

const Summary *find_summary(const Inspections *inspections, const RecordBatch *batch) {
    if (!inspections) return NULL;
    const Inspection *found =
        bsearch(batch->data, inspections->batches, (size_t)inspections->count, sizeof *found, compare_address);
    return found && found->is_valid && !memcmp(found->header, batch->data, BATCH_HEADER_BYTES) ? &found->summary : NULL;
}
