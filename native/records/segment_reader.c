#include "records/segment_reader.h"

#include <unistd.h>

#include "common/checksums.h"

enum { FORMAT = 2, FIRST_READ = 4 << 10, LONGEST_READ_AHEAD = 256 << 10, LARGEST_BATCH = 32 << 20 };

/* The next `size` bytes. Reads grow while the batches are small, so a caller that stops early has wasted little. */
static const uint8_t *peek(SegmentReader *reader, int64_t size) {
    int64_t at = reader->position - reader->start;
    if (at + size <= reader->held) return reader->buffer + at;
    if (!reader->read_ahead || at > reader->held + FIRST_READ)
        reader->read_ahead = FIRST_READ;
    else if (reader->read_ahead < LONGEST_READ_AHEAD)
        reader->read_ahead *= 2;
    int64_t wanted = size + reader->read_ahead;
    if (wanted > reader->capacity) {
        uint8_t *larger = PyMem_RawRealloc(reader->buffer, (size_t)wanted);
        if (!larger) return NULL;
        reader->buffer = larger;
        reader->capacity = wanted;
    }
    reader->start = reader->position;
    reader->held = pread(reader->descriptor, reader->buffer, (size_t)wanted, reader->position);
    return reader->held >= size ? reader->buffer : NULL;
}

bool read_header(SegmentReader *reader, StoredBatch *batch) {
    const uint8_t *data = reader->position < reader->end ? peek(reader, BATCH_HEADER_BYTES) : NULL;
    if (!data || data[BATCH_MAGIC_AT] != FORMAT) return false;
    int64_t size = BATCH_LEADER_EPOCH_AT + (int64_t)(int32_t)get32(data + BATCH_LENGTH_AT), base = (int64_t)get64(data);
    int32_t delta = (int32_t)get32(data + BATCH_LAST_OFFSET_DELTA_AT);
    if (size < BATCH_HEADER_BYTES || size > reader->end - reader->position) return false;
    if (base < 0 || base >= INT64_MAX - INT32_MAX || delta < 0) return false;
    *batch = (StoredBatch){data,
                           size,
                           base,
                           base + delta,
                           (int64_t)get64(data + BATCH_MAX_TIMESTAMP_AT),
                           get16(data + BATCH_ATTRIBUTES_AT)};
    return true;
}

bool read_stored_batch(SegmentReader *reader, StoredBatch *batch) {
    if (!read_header(reader, batch) || batch->size > LARGEST_BATCH) return false;
    const uint8_t *data = batch->data = peek(reader, batch->size);
    return data && crc32c(data + BATCH_ATTRIBUTES_AT, (size_t)(batch->size - BATCH_ATTRIBUTES_AT)) ==
                       get32(data + BATCH_CRC_AT);
}

void close_reader(SegmentReader *reader) { PyMem_RawFree(reader->buffer); }
