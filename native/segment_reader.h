/* Reads the record batches of a segment file in order. It needs no GIL. */
#ifndef CORRAL_SEGMENT_READER_H
#define CORRAL_SEGMENT_READER_H

#include "native.h"

/* The header of a batch: see `corral/kafka/records/batch.py`. */
enum {
    AT_LENGTH = 8,
    AT_LEADER_EPOCH = 12,
    AT_MAGIC = 16,
    AT_CRC = 17,
    AT_ATTRIBUTES = 21,
    AT_LAST_OFFSET_DELTA = 23,
    AT_BASE_TIMESTAMP = 27,
    AT_MAX_TIMESTAMP = 35,
    AT_PRODUCER_ID = 43,
    AT_PRODUCER_EPOCH = 51,
    AT_RECORD_COUNT = 57,
    AT_RECORDS = 61,
};
enum { IS_COMPRESSED = 0x07, HAS_APPEND_TIME = 0x08, IS_TRANSACTIONAL = 0x10, IS_CONTROL = 0x20, HAS_HORIZON = 0x40 };

typedef struct {
    const uint8_t *data; /* valid until the next read */
    int64_t size, base_offset, last_offset, max_timestamp;
    int attributes;
} StoredBatch;

/* Set the first three fields, and zero the others. The caller advances `position`. */
typedef struct {
    int descriptor;
    long long position, end;
    uint8_t *buffer;
    int64_t capacity, start, held, read_ahead;
} SegmentReader;

/* The header of the batch at the position. False at the end, and for whatever Python has to look at: a torn batch, an
 * impossible offset, an error of the disk. */
bool read_header(SegmentReader *reader, StoredBatch *batch);

/* As `read_header`, with the records. False, too, if the checksum is wrong or the batch is huge. */
bool read_batch(SegmentReader *reader, StoredBatch *batch);

void close_reader(SegmentReader *reader);

/* The functions of `recovery.c`, which are part of those of `scan.c`. */
int add_recovery(PyObject *module);

#endif
