/* Builds Fetch responses; see `build_response` in `corral/kafka/server/fetch/codec.py`.
 *
 * Small slices of log files are read into the response, so that it leaves with one system call. Large ones stay parts
 * of their own, for `sendfile`.
 */
#include "broker/fetch_codec.h"
#include "broker/segment.h"

enum {
    THROTTLE_SINCE = 1,
    TRANSACTIONS_SINCE = 4,
    LOG_START_SINCE = 5,
    SESSIONS_SINCE = 7,
    PREFERRED_REPLICA_SINCE = 11,
    DIVERGING_EPOCH_TAG = 0,
    DIVERGING_EPOCH_BYTES = 13,
};

typedef struct {
    int version;
    WireWriter writer; /* what follows the parts */
    PyObject *parts;
    int64_t parts_bytes, copied_bytes, kept_descriptors;
} Response;

static void add_part(Response *response, PyObject *part, int64_t size) {
    if (append_taken(response->parts, part) < 0) response->writer.has_failed = true;
    response->parts_bytes += size;
}

/* What was written becomes a part. */
static void end_part(Response *response) {
    Output *output = &response->writer.output;
    if (response->writer.has_failed || !output->size) return;
    add_part(response, PyByteArray_FromStringAndSize((char *)output->data, output->size), output->size);
    output->size = 0;
}

/* Returns false if the slice stays in its file. The connection's output then waits for the disk, or meets its error. */
static bool copy_slice(Response *response, PyObject *slice, int64_t size) {
    PyObject *file = FIELD(slice, SLICE_FILE);
    if (file == Py_None || size > SMALL_SLICE_BYTES || response->copied_bytes > COPIED_BYTES_MAX) return false;
    if (int_in(file, in_file.descriptor) < response->kept_descriptors && !is_in_tail(slice)) return false;
    uint8_t *at = write_space(&response->writer, (Py_ssize_t)size);
    if (!at) return false;
    response->copied_bytes += size;
    if (read_slice(slice, at)) return true;
    response->copied_bytes = INT32_MAX; /* The next slices are probably not cached either. */
    response->writer.output.size -= size;
    return false;
}

static void write_records(Response *response, PyObject *slice) {
    int64_t size = int_field(slice, SLICE_SIZE);
    write_length(&response->writer, size);
    if (size <= 0 || copy_slice(response, slice, size)) return;
    end_part(response);
    if (!response->writer.has_failed) add_part(response, Py_NewRef(slice), size);
}

/* `aborted` is None, or a list or tuple of producer ids with first offsets. */
static void write_aborted(WireWriter *writer, PyObject *aborted) {
    Py_ssize_t count = aborted == Py_None ? -1 : PySequence_Fast_GET_SIZE(aborted);
    write_length(writer, count);
    for (Py_ssize_t i = 0; i < count; i++) {
        write_int64(writer, int_field(PySequence_Fast_GET_ITEM(aborted, i), ABORTED_PRODUCER_ID));
        write_int64(writer, int_field(PySequence_Fast_GET_ITEM(aborted, i), ABORTED_FIRST_OFFSET));
        write_no_tags(writer);
    }
}

/* KIP-595. `diverging` is None, or an epoch with its end offset. */
static void write_partition_tags(WireWriter *writer, PyObject *diverging) {
    write_unsigned_varint(writer, diverging != Py_None);
    if (diverging == Py_None) return;
    write_unsigned_varint(writer, DIVERGING_EPOCH_TAG);
    write_unsigned_varint(writer, DIVERGING_EPOCH_BYTES);
    write_int32(writer, int_field(diverging, DIVERGING_EPOCH));
    write_int64(writer, int_field(diverging, DIVERGING_END_OFFSET));
    write_no_tags(writer);
}

static void write_partition(Response *response, PyObject *fetched) {
    WireWriter *writer = &response->writer;
    int version = response->version;
    write_int32(writer, int_field(fetched, FETCHED_PARTITION));
    write_int16(writer, int_field(fetched, FETCHED_ERROR_CODE));
    write_int64(writer, int_field(fetched, FETCHED_HIGH_WATERMARK));
    if (version >= TRANSACTIONS_SINCE) write_int64(writer, int_field(fetched, FETCHED_LAST_STABLE_OFFSET));
    if (version >= LOG_START_SINCE) write_int64(writer, int_field(fetched, FETCHED_LOG_START_OFFSET));
    if (version >= TRANSACTIONS_SINCE) write_aborted(writer, FIELD(fetched, FETCHED_ABORTED));
    if (version >= PREFERRED_REPLICA_SINCE) write_int32(writer, int_field(fetched, FETCHED_PREFERRED_REPLICA));
    write_records(response, FIELD(fetched, FETCHED_RECORDS));
    if (writer->is_flexible) write_partition_tags(writer, FIELD(fetched, FETCHED_DIVERGING_EPOCH));
}

static bool is_of_same_topic(PyObject *one, PyObject *other) {
    PyObject *name = FIELD(one, FETCHED_TOPIC), *other_name = FIELD(other, FETCHED_TOPIC);
    return (name == other_name || !PyUnicode_Compare(name, other_name)) &&
           spans_equal(span_of_bytes(FIELD(one, FETCHED_TOPIC_ID)), span_of_bytes(FIELD(other, FETCHED_TOPIC_ID)));
}

/* The first partition after `first` that is of another topic. */
static PyObject **end_of_topic(PyObject **first, PyObject **end) {
    PyObject **at = first + 1;
    while (at < end && is_of_same_topic(*first, *at)) at++;
    return at;
}

static void write_topics(Response *response, PyObject **partitions, Py_ssize_t count) {
    WireWriter *writer = &response->writer;
    PyObject **end = count ? partitions + count : partitions;
    int64_t topics = 0;
    for (PyObject **at = partitions; at != end; at = end_of_topic(at, end)) topics++;
    write_length(writer, topics);
    for (PyObject **at = partitions; at != end;) {
        PyObject **topic_end = end_of_topic(at, end);
        write_topic_key(writer, FIELD(*at, FETCHED_TOPIC), FIELD(*at, FETCHED_TOPIC_ID), response->version);
        write_length(writer, topic_end - at);
        while (at < topic_end) write_partition(response, *at++);
        write_no_tags(writer);
    }
}

PyObject *make_fetch_response(PyObject *head, PyObject *partitions, int version, int64_t throttle_ms, int error_code,
                              int32_t session_id, int64_t kept_descriptors) {
    Response response = {version, {.is_flexible = version >= FETCH_FLEXIBLE_SINCE}, PyList_New(0)};
    if (!response.parts) return NULL;
    response.kept_descriptors = kept_descriptors;
    WireWriter *writer = &response.writer;
    write_int32(writer, 0); /* size */
    write_span(writer, span_of_bytes(head));
    if (version >= THROTTLE_SINCE) write_int32(writer, throttle_ms);
    if (version >= SESSIONS_SINCE) {
        write_int16(writer, error_code);
        write_int32(writer, session_id);
    }
    write_topics(&response, PySequence_Fast_ITEMS(partitions), PySequence_Fast_GET_SIZE(partitions));
    write_no_tags(writer);
    end_part(&response);
    drop_output(&writer->output);
    if (writer->has_failed) {
        Py_DECREF(response.parts);
        return NULL;
    }
    uint8_t *start = (uint8_t *)PyByteArray_AS_STRING(PyList_GET_ITEM(response.parts, 0));
    put32(start, (uint32_t)(response.parts_bytes - FRAME_SIZE_BYTES));
    return response.parts;
}

static PyObject *build_fetch_response(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *head, *partitions;
    int version, error_code, session_id;
    long long throttle_ms;
    if (!PyArg_ParseTuple(args, "SOiLii", &head, &partitions, &version, &throttle_ms, &error_code, &session_id))
        return NULL;
    if (!PyList_Check(partitions) && !PyTuple_Check(partitions))
        return PyErr_Format(PyExc_TypeError, "the partitions must be a list or a tuple");
    return make_fetch_response(head, partitions, version, throttle_ms, error_code, session_id, 0);
}

static PyMethodDef methods[] = {
    {"build_fetch_response", build_fetch_response, METH_VARARGS,
     "build_fetch_response(head, partitions, version, throttle_ms, error_code, session_id): the parts of a response."},
    {NULL},
};

int add_fetch_response(PyObject *module) { return PyModule_AddFunctions(module, methods); }
