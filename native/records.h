#ifndef CORRAL_RECORDS_H
#define CORRAL_RECORDS_H

#include "native.h"

typedef struct {
    const uint8_t *start, *end;
    int64_t timestamp_delta, offset_delta;
    const uint8_t *key;
    int64_t key_size, value_size; /* -1 if there is none */
} Record;

/* Reads one uncompressed record with its headers. Returns false if it is not well-formed. */
bool read_record(const uint8_t *p, const uint8_t *end, Record *record);

/* See `Summary` in `corral/kafka/records/summary.py`. */
typedef struct {
    int64_t largest_timestamp, smallest_timestamp;
    bool has_keys, is_sequential;
} Summary;

/* Returns false unless the data is exactly `count` well-formed records. */
bool summarize(const uint8_t *p, const uint8_t *end, int64_t count, int64_t base_timestamp, Summary *summary);

#endif
