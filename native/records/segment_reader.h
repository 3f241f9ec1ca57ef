/* Reads the record batches of a segment file in order. It needs no GIL. */
#ifndef CORRAL_SEGMENT_READER_H
#define CORRAL_SEGMENT_READER_H

#include "records/record_batch.h"
#include "native.h"

/* The header of a batch: see `corral/kafka/records/batch.py`. */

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
bool read_stored_batch(SegmentReader *reader, StoredBatch *batch);

void close_reader(SegmentReader *reader);

#endif
