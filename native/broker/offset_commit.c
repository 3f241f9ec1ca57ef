/* Turns an OffsetCommit request into its offsets, their records and the response: see `ParsedCommit` in
 * `corral/kafka/groups/offsets/requests.py`. It changes no state. Python takes each request that is not well-formed or
 * in which a partition would get an error. */
#include "broker/broker_objects.h"
#include "broker/wire.h"

enum {
    FIRST_VERSION = 2,
    THROTTLE_TIME_SINCE = 3,
    RETENTION_UNTIL = 4,
    LEADER_EPOCH_SINCE = 6,
    INSTANCE_ID_SINCE = 7,
    FLEXIBLE_SINCE = 8,
    TOPIC_IDS_SINCE = 10,
    LAST_VERSION = 10,
    ELEMENTS_MAX = 500, /* Python splits a larger request. */
};

/* See `encode_offsets` in `corral/kafka/groups/offsets/records.py`. */
enum { KEY_TYPE = 1, VALUE_VERSION = 3, VALUE_BYTES = 24 };

static PyObject *partition_count_name, *topic_name_name;

typedef struct {
    WireReader reader;
    int version;
    int64_t metadata_bytes_max;
    PyObject *topics, *wall_ms, *order; /* borrowed */
    PyTypeObject *committed_type;
    Span group_id;
    PyObject *topic_names, *offsets, *records;
    WireWriter response;
} Commit;

/* The functions return false or NULL to leave the request to Python, with or without an exception. */

static PyObject *decode_text(Span text) { return text.size < 0 ? NULL : span_to_str(text); }

static uint8_t *put_text(uint8_t *at, Span text) {
    at[0] = (uint8_t)(text.size >> 8);
    at[1] = (uint8_t)text.size;
    memcpy(at + 2, text.data, (size_t)text.size);
    return at + 2 + text.size;
}

static PyObject *make_key(Span group_id, Span topic, int32_t partition) {
    PyObject *key = PyBytes_FromStringAndSize(NULL, 2 + 2 + group_id.size + 2 + topic.size + 4);
    if (!key) return NULL;
    uint8_t *at = span_of_bytes(key).data;
    *at++ = 0;
    *at++ = KEY_TYPE;
    put32(put_text(put_text(at, group_id), topic), (uint32_t)partition);
    return key;
}

static PyObject *make_value(int64_t offset, int32_t leader_epoch, Span metadata, int64_t wall_ms) {
    PyObject *value = PyBytes_FromStringAndSize(NULL, VALUE_BYTES + metadata.size);
    if (!value) return NULL;
    uint8_t *at = span_of_bytes(value).data;
    *at++ = 0;
    *at++ = VALUE_VERSION;
    put64(at, (uint64_t)offset);
    put32(at + 8, (uint32_t)leader_epoch);
    put64(put_text(at + 12, metadata), (uint64_t)wall_ms);
    return value;
}

static bool read_partition(Commit *commit, PyObject *topic, Span topic_text, int64_t partition_count) {
    WireReader *reader = &commit->reader;
    int32_t index = read_int32(reader);
    int64_t offset = read_int64(reader);
    int32_t leader_epoch = commit->version >= LEADER_EPOCH_SINCE ? read_int32(reader) : -1;
    Span metadata = read_string(reader);
    metadata.size = Py_MAX(metadata.size, 0);
    if (read_tag_count(reader) || reader->has_failed) return false;
    if (index < 0 || index >= partition_count || metadata.size > commit->metadata_bytes_max) return false;

    PyObject *committed = NAMED_TUPLE(commit->committed_type, INT(offset), INT(leader_epoch), span_to_str(metadata),
                                      Py_NewRef(commit->wall_ms), INT(-1), Py_NewRef(commit->order));
    if (!committed) return false;
    PyObject_GC_UnTrack(committed); /* It holds no containers, and may live long. */
    if (append_taken(commit->offsets, TUPLE(Py_NewRef(topic), INT(index), committed)) < 0) return false;
    write_int32(&commit->response, index);
    write_int16(&commit->response, 0); /* error code */
    write_no_tags(&commit->response);
    return append_taken(commit->records, TUPLE(make_key(commit->group_id, topic_text, index),
                                               make_value(offset, leader_epoch, metadata, int_of(commit->wall_ms)))) ==
           0;
}

/* The name of the next topic, borrowed. */
static PyObject *read_topic_name(Commit *commit) {
    bool is_by_id = commit->version >= TOPIC_IDS_SINCE;
    Span key = read_topic(&commit->reader, is_by_id);
    if (commit->reader.has_failed) return NULL;
    PyObject *name;
    if (is_by_id) {
        write_span(&commit->response, key);
        PyObject *id = span_to_bytes(key);
        name = id ? PyObject_CallMethodOneArg(commit->topics, topic_name_name, id) : NULL;
        Py_XDECREF(id);
    } else {
        write_string(&commit->response, key);
        name = span_to_str(key);
    }
    return append_taken(commit->topic_names, name) == 0 && PyUnicode_Check(name) ? name : NULL;
}

static bool read_topic_offsets(Commit *commit) {
    PyObject *name = read_topic_name(commit);
    Span text = {NULL};
    if (!name || !(text.data = (uint8_t *)PyUnicode_AsUTF8AndSize(name, &text.size))) return false;
    PyObject *known = PyObject_CallMethodOneArg(commit->topics, partition_count_name, name);
    if (!known) return false;
    int64_t partition_count = int_of(known), count = read_count(&commit->reader);
    Py_DECREF(known);
    write_length(&commit->response, count);
    for (int64_t i = 0; i < count; i++)
        if (!read_partition(commit, name, text, partition_count)) return false;
    write_no_tags(&commit->response);
    return count && !read_tag_count(&commit->reader);
}

static PyObject *read_request(Commit *commit) {
    WireReader *reader = &commit->reader;
    commit->group_id = read_string(reader);
    int32_t epoch = read_int32(reader);
    Span member_id = read_string(reader);
    Span instance_id = commit->version >= INSTANCE_ID_SINCE ? read_string(reader) : (Span){NULL, -1};
    if (commit->group_id.size < 0 || (commit->version <= RETENTION_UNTIL && read_int64(reader) >= 0)) return NULL;
    int64_t count = read_count(reader);
    if (commit->version >= THROTTLE_TIME_SINCE) write_int32(&commit->response, 0);
    write_length(&commit->response, count);
    for (int64_t i = 0; i < count; i++)
        if (!read_topic_offsets(commit)) return NULL;
    write_no_tags(&commit->response);
    if (!count || read_tag_count(reader) || reader->has_failed || commit->response.has_failed) return NULL;
    PyObject *group = decode_text(commit->group_id), *member = group ? decode_text(member_id) : NULL;
    PyObject *instance = !member ? NULL : instance_id.size < 0 ? Py_NewRef(Py_None) : decode_text(instance_id);
    return TUPLE(group, member, instance, INT(epoch), Py_NewRef(commit->topic_names), Py_NewRef(commit->offsets),
                 Py_NewRef(commit->records), take_written(&commit->response));
}

static PyObject *parse_offset_commit(PyObject *module, PyObject *args) {
    (void)module;
    Py_buffer data;
    Py_ssize_t position;
    long long metadata_bytes_max;
    Commit commit = {0};
    if (!PyArg_ParseTuple(args, "y*niOLO!OO!", &data, &position, &commit.version, &commit.topics, &metadata_bytes_max,
                          &PyLong_Type, &commit.wall_ms, &commit.order, &PyType_Type, &commit.committed_type))
        return NULL;
    commit.metadata_bytes_max = metadata_bytes_max;
    commit.response.is_flexible = commit.version >= FLEXIBLE_SINCE;
    commit.reader = start_reading(&data, position, ELEMENTS_MAX, commit.response.is_flexible);
    PyObject *parsed = NULL;
    if (commit.version >= FIRST_VERSION && commit.version <= LAST_VERSION && (commit.topic_names = PyList_New(0)) &&
        (commit.offsets = PyList_New(0)) && (commit.records = PyList_New(0)))
        parsed = read_request(&commit);
    Py_XDECREF(commit.topic_names);
    Py_XDECREF(commit.offsets);
    Py_XDECREF(commit.records);
    drop_output(&commit.response.output);
    PyBuffer_Release(&data);
    if (parsed || (PyErr_Occurred() && !PyErr_ExceptionMatches(PyExc_UnicodeDecodeError))) return parsed;
    PyErr_Clear();
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"parse_offset_commit", parse_offset_commit, METH_VARARGS,
     "parse_offset_commit(data, position, version, topics, metadata_bytes_max, wall_ms, order, CommittedOffset): None "
     "if Python has to do it."},
    {NULL},
};

int add_offset_commit(PyObject *module) {
    if (!(partition_count_name = PyUnicode_InternFromString("partition_count"))) return -1;
    if (!(topic_name_name = PyUnicode_InternFromString("topic_name"))) return -1;
    return PyModule_AddFunctions(module, methods);
}
