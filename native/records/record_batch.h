/* The header of a record batch of version 2 (KIP-98); see `corral/kafka/records/batch.py`. */
#ifndef CORRAL_RECORD_BATCH_H
#define CORRAL_RECORD_BATCH_H

#include "common/checksums.h"

/* Positions in the header. */
enum {
    BATCH_LENGTH_AT = 8,
    BATCH_LENGTH_END = 12,
    BATCH_LEADER_EPOCH_AT = 12,
    BATCH_MAGIC_AT = 16,
    BATCH_CRC_AT = 17,
    BATCH_ATTRIBUTES_AT = 21, /* The checksum covers everything from here on. */
    BATCH_LAST_OFFSET_DELTA_AT = 23,
    BATCH_BASE_TIMESTAMP_AT = 27,
    BATCH_MAX_TIMESTAMP_AT = 35,
    BATCH_PRODUCER_ID_AT = 43,
    BATCH_PRODUCER_EPOCH_AT = 51,
    BATCH_BASE_SEQUENCE_AT = 53,
    BATCH_RECORD_COUNT_AT = 57,
    BATCH_HEADER_BYTES = 61,
};

enum { BATCH_MAGIC = 2 };

/* Bits of the attributes. */
enum {
    BATCH_CODEC_MASK = 0x07,
    BATCH_LOG_APPEND_TIME = 0x08,
    BATCH_TRANSACTIONAL = 0x10,
    BATCH_CONTROL = 0x20,
    BATCH_DELETE_HORIZON = 0x40,
};

enum { CODEC_NONE, CODEC_GZIP, CODEC_SNAPPY, CODEC_LZ4, CODEC_ZSTD };

typedef struct {
    uint8_t *data;
    int64_t size; /* with the header */
    int64_t base_offset, base_timestamp, max_timestamp, producer_id;
    int32_t leader_epoch, last_offset_delta, base_sequence, record_count;
    int16_t producer_epoch;
    uint16_t attributes;
} RecordBatch;

/* Reads the header. Returns false unless a whole batch of version 2 lies within `available` bytes. */
static inline bool read_batch(uint8_t *data, Py_ssize_t available, RecordBatch *batch) {
    if (available < BATCH_HEADER_BYTES || data[BATCH_MAGIC_AT] != BATCH_MAGIC) return false;
    *batch = (RecordBatch){
        .data = data,
        .size = (int64_t)(int32_t)get32(data + BATCH_LENGTH_AT) + BATCH_LENGTH_END,
        .base_offset = (int64_t)get64(data),
        .base_timestamp = (int64_t)get64(data + BATCH_BASE_TIMESTAMP_AT),
        .max_timestamp = (int64_t)get64(data + BATCH_MAX_TIMESTAMP_AT),
        .producer_id = (int64_t)get64(data + BATCH_PRODUCER_ID_AT),
        .leader_epoch = (int32_t)get32(data + BATCH_LEADER_EPOCH_AT),
        .last_offset_delta = (int32_t)get32(data + BATCH_LAST_OFFSET_DELTA_AT),
        .base_sequence = (int32_t)get32(data + BATCH_BASE_SEQUENCE_AT),
        .record_count = (int32_t)get32(data + BATCH_RECORD_COUNT_AT),
        .producer_epoch = (int16_t)get16(data + BATCH_PRODUCER_EPOCH_AT),
        .attributes = get16(data + BATCH_ATTRIBUTES_AT),
    };
    return batch->size >= BATCH_HEADER_BYTES && batch->size <= available;
}

static inline int64_t last_offset_of(const RecordBatch *batch) { return batch->base_offset + batch->last_offset_delta; }

static inline uint32_t batch_checksum(const RecordBatch *batch) {
    return crc32c(batch->data + BATCH_ATTRIBUTES_AT, (size_t)(batch->size - BATCH_ATTRIBUTES_AT));
}

static inline bool has_right_checksum(const RecordBatch *batch) {
    return batch_checksum(batch) == get32(batch->data + BATCH_CRC_AT);
}

#endif
