/* Produce requests and responses; see `corral/kafka/server/produce/codec.py`. */
#ifndef CORRAL_PRODUCE_CODEC_H
#define CORRAL_PRODUCE_CODEC_H

#include "broker/append.h"
#include "broker/connection.h"

enum {
    PRODUCE_ZSTD_SINCE = 7,
    PRODUCE_TOPIC_IDS_SINCE = 13,
    PRODUCE_PARTITIONS_MAX = 1024, /* Python handles a larger request in several turns of the event loop. */
    PRODUCE_BYTES_MAX = 4 << 20,
};

/* One partition of a request. */
typedef struct {
    Span topic; /* its name or its id */
    int32_t index;
    Span records;
    /* The result: */
    bool is_appended;
    Appended appended;
    int64_t log_start_offset;
    Py_ssize_t result_position; /* in the response */
} ProducePartition;

typedef struct {
    RequestHeader header;
    Span transactional_id;
    Py_ssize_t body_position;
    int acks;
    int32_t timeout_ms;
    int partition_count;
    ProducePartition partitions[PRODUCE_PARTITIONS_MAX];
} ProduceRequest;

/* Reads a request with its header. Returns false if it is of another API, not well-formed, or too large. */
bool read_produce_request(Span frame, ProduceRequest *request);

/* Writes the response without errors, with its size and header, and sets each `result_position`. */
void write_produce_response(WireWriter *writer, ProduceRequest *request, int64_t throttle_ms);

#endif
