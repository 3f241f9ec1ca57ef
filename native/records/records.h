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

/* Releases the GIL for a parse of many bytes. For fewer, getting it back would take longer than the parse. */
static inline PyThreadState *begin_parse(Py_ssize_t size) { return size >= 256 << 10 ? PyEval_SaveThread() : NULL; }

static inline void end_parse(PyThreadState *thread) {
    if (thread) PyEval_RestoreThread(thread);
}

/* See `Summary` in `corral/kafka/records/summary.py`. */
typedef struct {
    int64_t largest_timestamp, smallest_timestamp;
    bool has_keys, is_sequential;
} Summary;

/* Returns false unless the data is exactly `count` well-formed records. */
bool summarize(const uint8_t *p, const uint8_t *end, int64_t count, int64_t base_timestamp, Summary *summary);

#endif
