/* The named tuples of Fetch requests and responses; see `corral/kafka/server/fetch/codec.py`. */
#ifndef CORRAL_FETCH_CODEC_H
#define CORRAL_FETCH_CODEC_H

#include "broker/broker_objects.h"
#include "broker/wire.h"

enum { FETCH_FLEXIBLE_SINCE = 12, FETCH_TOPIC_IDS_SINCE = 13, FETCH_ELEMENTS_MAX = 100000 };

/* A follower's id and broker epoch, in a tagged field (KIP-903). */
enum { FETCH_REPLICA_STATE_SINCE = 15, FETCH_REPLICA_STATE_TAG = 1, FETCH_REPLICA_STATE_BYTES = 12 };

/* A response gets copies of small slices, up to a limit. */
enum { SMALL_SLICE_BYTES = 32 << 10, COPIED_BYTES_MAX = 1 << 20 };

static inline int64_t fetched_bytes(PyObject *fetched) {
    return int_field(FIELD(fetched, FETCHED_RECORDS), SLICE_SIZE);
}

/* Reads a topic as a tuple of its name and its id, of which one is empty. */
static inline PyObject *read_topic_key(WireReader *reader, int version) {
    Span topic = read_topic(reader, version >= FETCH_TOPIC_IDS_SINCE);
    if (version >= FETCH_TOPIC_IDS_SINCE) return TUPLE(PyUnicode_New(0, 0), span_to_bytes(topic));
    return TUPLE(span_to_str(topic), Py_NewRef(broker.no_uuid));
}

static inline void write_topic_key(WireWriter *writer, PyObject *name, PyObject *id, int version) {
    if (version >= FETCH_TOPIC_IDS_SINCE)
        write_span(writer, span_of_bytes(id));
    else
        write_str(writer, name);
}

/* The body of a request as `FetchData`; None if Python has to read it. */
PyObject *parse_fetch_request(WireReader *reader, int version);

/* The parts of a response. `partitions` is a list or a tuple of `FetchedPartition`. Slices of the files with
 * descriptors below `kept_descriptors` are left to the thread that sends the response. */
PyObject *make_fetch_response(PyObject *head, PyObject *partitions, int version, int64_t throttle_ms, int error_code,
                              int32_t session_id, int64_t kept_descriptors);

#endif
