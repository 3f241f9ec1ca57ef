/* The LZ4 frame format and block format, as github.com/lz4/lz4 describes them in doc/. */
#include "records/decompression.h"

enum {
    FRAME_HEADER_BYTES = 7,
    BLOCK_BYTES_MAX = 64 << 10,
    MATCH_BYTES_MIN = 4,
    LAST_LITERALS_MIN = 5,  /* A block ends with so many literals, */
    LAST_MATCH_MARGIN = 12, /* and its last match begins so far before the end. */
};

static const uint32_t NOT_COMPRESSED = 0x80000000;

/* Independent blocks of 64 KiB, without checksums and without the content size: what Java and librdkafka send. */
static const uint8_t FRAME_HEADER[FRAME_HEADER_BYTES] = {0x04, 0x22, 0x4D, 0x18, 0x60, 0x40, 0x82};

/* A length whose first four bits are in the token. -1 if the block ends within it. */
static Py_ssize_t read_length(const uint8_t **at, const uint8_t *end, Py_ssize_t length) {
    for (bool continues = length == 15; continues; continues = *(*at)++ == 255) {
        if (*at == end) return -1;
        length += **at;
    }
    return length;
}

static Py_ssize_t decompress_block(const uint8_t *at, const uint8_t *end, uint8_t *out, Py_ssize_t capacity) {
    Py_ssize_t size = 0, last_match = -1;
    while (at < end) {
        uint8_t token = *at++;
        Py_ssize_t literals = read_length(&at, end, token >> 4);
        if (literals < 0 || literals > end - at || literals > capacity - size) return -1;
        memcpy(out + size, at, (size_t)literals);
        at += literals;
        size += literals;
        if (at == end) {
            bool ends_well =
                last_match < 0 || (literals >= LAST_LITERALS_MIN && size - last_match >= LAST_MATCH_MARGIN);
            return ends_well && literals ? size : -1;
        }
        if (end - at < 2) return -1;
        Py_ssize_t distance = get_little_endian(at, 2);
        at += 2;
        Py_ssize_t length = read_length(&at, end, token & 15);
        if (length < 0 || !distance || distance > size || length + MATCH_BYTES_MIN > capacity - size) return -1;
        copy_match(out + size, distance, length + MATCH_BYTES_MIN);
        last_match = size;
        size += length + MATCH_BYTES_MIN;
    }
    return -1;
}

Py_ssize_t decompress_lz4(const uint8_t *data, Py_ssize_t size, uint8_t *out, Py_ssize_t capacity) {
    if (size < FRAME_HEADER_BYTES || memcmp(data, FRAME_HEADER, FRAME_HEADER_BYTES)) return -1;
    const uint8_t *at = data + FRAME_HEADER_BYTES, *end = data + size;
    Py_ssize_t written = 0;
    while (end - at >= 4) {
        uint32_t block_header = get_little_endian(at, 4);
        at += 4;
        if (!block_header) return at == end ? written : -1;
        Py_ssize_t block_bytes = block_header & ~NOT_COMPRESSED, room = Py_MIN(capacity - written, BLOCK_BYTES_MAX);
        if (!block_bytes || block_bytes > end - at || block_bytes > room) return -1;
        Py_ssize_t plain_bytes = block_bytes;
        if (block_header & NOT_COMPRESSED)
            memcpy(out + written, at, (size_t)block_bytes);
        else if ((plain_bytes = decompress_block(at, at + block_bytes, out + written, room)) < 0)
            return -1;
        at += block_bytes;
        written += plain_bytes;
    }
    return -1;
}
