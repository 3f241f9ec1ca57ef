/* Reads Fetch requests; see `read_request` in `corral/kafka/server/fetch/codec.py`. */
#include "broker/fetch_codec.h"

enum {
    FIRST_VERSION = 4, /* the first with record batches */
    LOG_START_SINCE = 5,
    SESSIONS_SINCE = 7,
    LEADER_EPOCH_SINCE = 9,
    RACK_SINCE = 11,
    LAST_VERSION = 18,
};

/* Reads one partition of a topic, given as its name and its id. */
typedef PyObject *ReadPartition(WireReader *reader, int version, PyObject *name, PyObject *id);

static PyObject *read_wanted(WireReader *reader, int version, PyObject *name, PyObject *id) {
    int32_t index = read_int32(reader);
    int32_t leader_epoch = version >= LEADER_EPOCH_SINCE ? read_int32(reader) : -1;
    int64_t offset = read_int64(reader);
    int32_t last_epoch = version >= FETCH_FLEXIBLE_SINCE ? read_int32(reader) : -1;
    int64_t start_offset = version >= LOG_START_SINCE ? read_int64(reader) : -1;
    int32_t bytes_max = read_int32(reader);
    skip_tags(reader);
    PyObject *wanted = NAMED_TUPLE(broker.wanted, Py_NewRef(name), Py_NewRef(id), INT(index), INT(offset),
                                   INT(bytes_max), INT(leader_epoch), INT(last_epoch), INT(start_offset));
    return untracked(wanted);
}

static PyObject *read_forgotten(WireReader *reader, int version, PyObject *name, PyObject *id) {
    (void)version;
    int32_t index = read_int32(reader);
    return TUPLE(Py_NewRef(name), Py_NewRef(id), INT(index));
}

/* Reads an array of topics into one list of their partitions. */
static PyObject *read_topics(WireReader *reader, int version, ReadPartition *read_partition) {
    PyObject *partitions = PyList_New(0);
    for (int64_t topics = read_count(reader); partitions && topics > 0 && !reader->has_failed; topics--) {
        PyObject *topic = read_topic_key(reader, version);
        if (!topic) Py_CLEAR(partitions);
        for (int64_t count = read_count(reader); partitions && count > 0 && !reader->has_failed; count--)
            if (append_taken(partitions, read_partition(reader, version, FIELD(topic, 0), FIELD(topic, 1))) < 0)
                Py_CLEAR(partitions);
        Py_XDECREF(topic);
        skip_tags(reader);
    }
    return partitions;
}

/* KIP-903 */
static void read_replica_state(WireReader *reader, int32_t *replica_id, int64_t *replica_epoch) {
    for (int64_t count = read_tag_count(reader), tag; count > 0; count--) {
        Span field = read_tagged_field(reader, &tag);
        if (tag != FETCH_REPLICA_STATE_TAG || field.size < FETCH_REPLICA_STATE_BYTES) continue;
        *replica_id = (int32_t)get32(field.data);
        *replica_epoch = (int64_t)get64(field.data + 4);
    }
}

static PyObject *read_body(WireReader *reader, int version) {
    bool has_sessions = version >= SESSIONS_SINCE;
    int32_t replica_id = version < FETCH_REPLICA_STATE_SINCE ? read_int32(reader) : -1;
    int64_t replica_epoch = -1;
    int32_t max_wait_ms = read_int32(reader);
    int32_t bytes_min = read_int32(reader);
    int32_t bytes_max = read_int32(reader);
    uint8_t isolation_level = read_uint8(reader);
    int32_t session_id = has_sessions ? read_int32(reader) : 0;
    int32_t session_epoch = has_sessions ? read_int32(reader) : -1;
    PyObject *partitions = read_topics(reader, version, read_wanted);
    if (!partitions) return NULL;
    PyObject *forgotten = has_sessions ? read_topics(reader, version, read_forgotten) : PyList_New(0);
    Span rack = version >= RACK_SINCE ? read_string(reader) : (Span){reader->at, 0};
    rack.size = Py_MAX(rack.size, 0);
    if (version >= FETCH_REPLICA_STATE_SINCE) read_replica_state(reader, &replica_id, &replica_epoch);
    if (isolation_level > INT8_MAX) fail_reading(reader);
    return NAMED_TUPLE(broker.fetch_data, INT(max_wait_ms), INT(bytes_min), INT(bytes_max), INT(isolation_level),
                       INT(session_id), INT(session_epoch), partitions, forgotten, INT(replica_id), INT(replica_epoch),
                       forgotten ? span_to_str(rack) : NULL);
}

PyObject *parse_fetch_request(WireReader *reader, int version) {
    if (version < FIRST_VERSION || version > LAST_VERSION) Py_RETURN_NONE;
    PyObject *request = read_body(reader, version);
    if (!request && PyErr_ExceptionMatches(PyExc_UnicodeDecodeError)) {
        PyErr_Clear();
        Py_RETURN_NONE;
    }
    if (request && reader->has_failed) Py_SETREF(request, Py_NewRef(Py_None));
    return request;
}

static PyObject *read_fetch_request(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (!has_arguments("read_fetch_request", count, 3)) return NULL;
    Py_ssize_t position = PyLong_AsSsize_t(args[1]);
    int version = (int)PyLong_AsLong(args[2]);
    Py_buffer data;
    if (PyErr_Occurred() || PyObject_GetBuffer(args[0], &data, PyBUF_SIMPLE) < 0) return NULL;
    WireReader reader = start_reading(&data, position, FETCH_ELEMENTS_MAX, version >= FETCH_FLEXIBLE_SINCE);
    PyObject *request = parse_fetch_request(&reader, version);
    PyBuffer_Release(&data);
    return request;
}

static PyMethodDef methods[] = {
    {"read_fetch_request", FASTCALL(read_fetch_request),
     "read_fetch_request(data, position, version): the body of a request. None if Python has to read it."},
    {NULL},
};

int add_fetch_request(PyObject *module) { return PyModule_AddFunctions(module, methods); }
