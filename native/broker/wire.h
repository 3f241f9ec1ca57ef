/* The primitive types of Kafka's protocol; see `corral/kafka/protocol/primitives.py`.
 *
 * Readers and writers remember a failure, so a codec checks once, at the end. After a failure reads return zeros.
 */
#ifndef CORRAL_WIRE_H
#define CORRAL_WIRE_H

#include <string.h>

#include "common/output.h"

enum { UUID_BYTES = 16, FRAME_SIZE_BYTES = 4, STRING_BYTES_MAX = 32767, TAGS_MAX = 100 };

/* Bytes of a message, not copied. */
typedef struct {
    uint8_t *data;
    Py_ssize_t size; /* -1 for null */
} Span;

static inline bool spans_equal(Span one, Span other) {
    return one.size == other.size && (one.size <= 0 || !memcmp(one.data, other.data, (size_t)one.size));
}

static inline Span span_of_bytes(PyObject *bytes) {
    return (Span){(uint8_t *)PyBytes_AS_STRING(bytes), PyBytes_GET_SIZE(bytes)};
}

static inline PyObject *span_to_bytes(Span span) { return PyBytes_FromStringAndSize((char *)span.data, span.size); }

static inline PyObject *span_to_str(Span span) { return PyUnicode_FromStringAndSize((char *)span.data, span.size); }

typedef struct {
    uint8_t *at, *end;
    int64_t elements_left; /* array elements and tagged fields */
    bool is_flexible;      /* compact lengths and tagged fields (KIP-482) */
    bool has_failed;
} WireReader;

static inline void fail_reading(WireReader *reader) {
    reader->has_failed = true;
    reader->at = reader->end;
}

static inline WireReader start_reading(const Py_buffer *data, Py_ssize_t position, int64_t elements_max,
                                       bool is_flexible) {
    WireReader reader = {data->buf, (uint8_t *)data->buf + data->len, elements_max, is_flexible};
    if (position < 0 || position > data->len)
        fail_reading(&reader);
    else
        reader.at += position;
    return reader;
}

static inline Span read_span(WireReader *reader, int64_t size) {
    if (size > reader->end - reader->at) {
        fail_reading(reader);
        size = 0;
    }
    Span span = {reader->at, (Py_ssize_t)size};
    reader->at += size;
    return span;
}

static inline uint8_t read_uint8(WireReader *reader) {
    Span span = read_span(reader, 1);
    return span.size ? span.data[0] : 0;
}

static inline int16_t read_int16(WireReader *reader) {
    Span span = read_span(reader, 2);
    return span.size ? (int16_t)get16(span.data) : 0;
}

static inline int32_t read_int32(WireReader *reader) {
    Span span = read_span(reader, 4);
    return span.size ? (int32_t)get32(span.data) : 0;
}

static inline int64_t read_int64(WireReader *reader) {
    Span span = read_span(reader, 8);
    return span.size ? (int64_t)get64(span.data) : 0;
}

static inline int64_t read_unsigned_varint(WireReader *reader) {
    int64_t value = 0;
    for (int shift = 0; shift <= 28; shift += 7) {
        uint8_t byte = read_uint8(reader);
        value |= (int64_t)(byte & 0x7F) << shift;
        if (byte < 0x80) return value;
    }
    fail_reading(reader);
    return 0;
}

/* The length of an array or of records; negative for null. */
static inline int64_t read_length(WireReader *reader) {
    return reader->is_flexible ? read_unsigned_varint(reader) - 1 : read_int32(reader);
}

static inline int64_t check_count(WireReader *reader, int64_t count) {
    if (count <= 0) return 0;
    reader->elements_left -= count;
    if (count <= reader->end - reader->at && reader->elements_left >= 0) return count;
    fail_reading(reader);
    return 0;
}

/* The number of elements of an array; 0 for null. */
static inline int64_t read_count(WireReader *reader) { return check_count(reader, read_length(reader)); }

static inline Span read_nullable(WireReader *reader, int64_t size) {
    return size < 0 ? (Span){reader->at, -1} : read_span(reader, size);
}

static inline Span read_records(WireReader *reader) { return read_nullable(reader, read_length(reader)); }

/* A string that need not be valid UTF-8. */
static inline Span read_string(WireReader *reader) {
    int64_t size = reader->is_flexible ? read_unsigned_varint(reader) - 1 : read_int16(reader);
    if (size > STRING_BYTES_MAX) fail_reading(reader);
    return read_nullable(reader, size);
}

/* A topic's id or its name. Fails for null and for other characters than ASCII, which no topic has. */
static inline Span read_topic(WireReader *reader, bool is_id) {
    if (is_id) return read_span(reader, UUID_BYTES);
    Span name = read_string(reader);
    uint8_t bits = name.size < 0 ? 0x80 : 0;
    for (Py_ssize_t i = 0; i < name.size; i++) bits |= name.data[i];
    if (bits < 0x80) return name;
    fail_reading(reader);
    return (Span){reader->at, 0};
}

static inline int64_t read_tag_count(WireReader *reader) {
    int64_t count = reader->is_flexible ? read_unsigned_varint(reader) : 0;
    if (count > TAGS_MAX) fail_reading(reader);
    return check_count(reader, count);
}

static inline Span read_tagged_field(WireReader *reader, int64_t *tag) {
    *tag = read_unsigned_varint(reader);
    return read_span(reader, read_unsigned_varint(reader));
}

static inline void skip_tags(WireReader *reader) {
    int64_t tag;
    for (int64_t count = read_tag_count(reader); count > 0; count--) read_tagged_field(reader, &tag);
}

typedef struct {
    Output output;
    bool is_flexible;
    bool has_failed; /* with an exception */
} WireWriter;

static inline uint8_t *write_space(WireWriter *writer, Py_ssize_t size) {
    uint8_t *at = writer->has_failed ? NULL : reserve(&writer->output, size);
    writer->has_failed = !at;
    return at;
}

static inline void write_span(WireWriter *writer, Span span) {
    uint8_t *at = span.size > 0 ? write_space(writer, span.size) : NULL;
    if (at) memcpy(at, span.data, (size_t)span.size);
}

static inline void write_uint8(WireWriter *writer, uint8_t value) { write_span(writer, (Span){&value, 1}); }

static inline void write_int16(WireWriter *writer, int64_t value) {
    write_span(writer, (Span){(uint8_t[]){(uint8_t)(value >> 8), (uint8_t)value}, 2});
}

static inline void write_int32(WireWriter *writer, int64_t value) {
    uint8_t *at = write_space(writer, 4);
    if (at) put32(at, (uint32_t)value);
}

static inline void write_int64(WireWriter *writer, int64_t value) {
    uint8_t *at = write_space(writer, 8);
    if (at) put64(at, (uint64_t)value);
}

static inline void write_unsigned_varint(WireWriter *writer, uint64_t value) {
    for (; value > 0x7F; value >>= 7) write_uint8(writer, (uint8_t)(value | 0x80));
    write_uint8(writer, (uint8_t)value);
}

/* The length of an array or of records; -1 for null. */
static inline void write_length(WireWriter *writer, int64_t length) {
    if (writer->is_flexible)
        write_unsigned_varint(writer, (uint64_t)(length + 1));
    else
        write_int32(writer, length);
}

static inline void write_string(WireWriter *writer, Span text) {
    if (writer->is_flexible)
        write_unsigned_varint(writer, (uint64_t)(text.size + 1));
    else
        write_int16(writer, text.size);
    write_span(writer, text);
}

/* A Python string. */
static inline void write_str(WireWriter *writer, PyObject *str) {
    Span text = {NULL, 0};
    if (!writer->has_failed) text.data = (uint8_t *)PyUnicode_AsUTF8AndSize(str, &text.size);
    if (text.data)
        write_string(writer, text);
    else
        writer->has_failed = true;
}

static inline void write_no_tags(WireWriter *writer) {
    if (writer->is_flexible) write_uint8(writer, 0);
}

/* The bytes that were written; the writer is empty afterwards. NULL with an exception. */
static inline PyObject *take_written(WireWriter *writer) {
    if (!writer->has_failed) return take_output(&writer->output);
    drop_output(&writer->output);
    return NULL;
}

#endif
