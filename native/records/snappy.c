/* Raw Snappy, as github.com/google/snappy describes it in format_description.txt, and the framing of Java's client. */
#include "records/decompression.h"

enum { LITERAL, COPY_1, COPY_2, COPY_4 }; /* The lowest two bits of a tag; the digit counts the bytes that follow. */

enum { SHORT_LITERAL_MAX = 60, LENGTH_SHIFT_MAX = 21, FRAMING_MAGIC_BYTES = 8, FRAMING_HEADER_BYTES = 16 };

static const char FRAMING_MAGIC[FRAMING_MAGIC_BYTES] = "\x82SNAPPY";

/* The size that a block announces. -1 if it is not well-formed, or very large. */
static Py_ssize_t read_preamble(const uint8_t **at, const uint8_t *end) {
    Py_ssize_t size = 0;
    for (int shift = 0; *at < end && shift <= LENGTH_SHIFT_MAX; shift += 7) {
        uint8_t byte = *(*at)++;
        size |= (Py_ssize_t)(byte & 0x7F) << shift;
        if (byte < 0x80) return size;
    }
    return -1;
}

static Py_ssize_t decompress_block(const uint8_t *at, const uint8_t *end, uint8_t *out, Py_ssize_t capacity) {
    Py_ssize_t expected = read_preamble(&at, end), size = 0;
    if (expected <= 0 || expected > capacity) return -1;
    while (at < end) {
        uint8_t tag = *at++;
        int kind = tag & 3;
        int64_t length = (tag >> 2) + 1;
        int extra_bytes = kind == LITERAL ? (int)Py_MAX(length - SHORT_LITERAL_MAX, 0) : kind == COPY_4 ? 4 : kind;
        if (extra_bytes > end - at) return -1;
        int64_t extra = get_little_endian(at, extra_bytes);
        at += extra_bytes;
        if (kind == LITERAL) {
            if (extra_bytes) length = extra + 1;
            if (length > end - at || length > expected - size) return -1;
            memcpy(out + size, at, (size_t)length);
            at += length;
        } else {
            int64_t distance = kind == COPY_1 ? (tag >> 5) << 8 | extra : extra;
            if (kind == COPY_1) length = (tag >> 2 & 7) + 4;
            if (!distance || distance > size || length > expected - size) return -1;
            copy_match(out + size, distance, length);
        }
        size += length;
    }
    return size == expected ? size : -1;
}

Py_ssize_t decompress_snappy(const uint8_t *data, Py_ssize_t size, uint8_t *out, Py_ssize_t capacity) {
    const uint8_t *end = data + size;
    if (size < FRAMING_MAGIC_BYTES || memcmp(data, FRAMING_MAGIC, FRAMING_MAGIC_BYTES))
        return decompress_block(data, end, out, capacity);
    if (size < FRAMING_HEADER_BYTES) return -1;
    Py_ssize_t written = 0;
    for (const uint8_t *at = data + FRAMING_HEADER_BYTES; at < end;) {
        if (end - at < 4 || get32(at) > end - at - 4) return -1;
        const uint8_t *block = at + 4;
        at = block + get32(at);
        Py_ssize_t plain_bytes = decompress_block(block, at, out + written, capacity - written);
        if (plain_bytes < 0) return -1;
        written += plain_bytes;
    }
    return written;
}
