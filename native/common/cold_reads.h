/* Reads that do not wait for the disk; see `corral/system/disk/cold_reads.py`. */
#ifndef CORRAL_COLD_READS_H
#define CORRAL_COLD_READS_H

#include "native.h"

/* `pread` of what is in the page cache. The result is short or -1 if the rest is only on the disk. */
ssize_t read_cached(int descriptor, void *out, size_t size, int64_t position);

/* `cold_reads.is_cached`: it tries one byte in every `step`. */
bool is_range_cached(int descriptor, int64_t size, int64_t position, int step);

#endif
