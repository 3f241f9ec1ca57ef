/* Decoders for the small batches of LZ4 and Snappy. Calling a library through Python takes ten times as long as such a
 * batch does.
 *
 * They take only what the usual producers send. For everything else, and for output that exceeds `capacity`, they
 * return -1, and the library decides; see `corral/kafka/records/compression.py`. Otherwise they return the size of the
 * output.
 */
#ifndef CORRAL_DECOMPRESSION_H
#define CORRAL_DECOMPRESSION_H

#include <string.h>

#include "native.h"

Py_ssize_t decompress_lz4(const uint8_t *data, Py_ssize_t size, uint8_t *out, Py_ssize_t capacity);
Py_ssize_t decompress_snappy(const uint8_t *data, Py_ssize_t size, uint8_t *out, Py_ssize_t capacity);

/* A little-endian number of up to four bytes. */
static inline uint32_t get_little_endian(const uint8_t *p, int size) {
    uint32_t value = 0;
    while (size--) value = value << 8 | p[size];
    return value;
}

/* Repeats `length` bytes of the output from `distance` bytes back. The two ranges may overlap. */
static inline void copy_match(uint8_t *out, Py_ssize_t distance, Py_ssize_t length) {
    for (const uint8_t *from = out - distance; length > 0;) {
        Py_ssize_t part = Py_MIN(length, out - from);
        memcpy(out, from, (size_t)part);
        out += part;
        length -= part;
    }
}

#endif
