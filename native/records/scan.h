/* Looks for a batch in a segment, from a position that an index gives: see `find_batch` in `segment.py`. */
#ifndef CORRAL_SCAN_H
#define CORRAL_SCAN_H

#include "native.h"

typedef struct {
    int64_t position, first_offset, size;
} FoundBatch;

/* The first batch from a position on that has `offset` or a later one, or ends behind `limit`. Its size is 0 if there
 * is none. Returns false if there is something else in the file, or it is not cached. */
bool find_batch(int descriptor, int64_t position, int64_t size, int64_t offset, int64_t limit, FoundBatch *found);

#endif
