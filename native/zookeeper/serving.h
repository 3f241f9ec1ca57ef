/* The classes that serve clients: see `corral/zookeeper/server`. */
#ifndef CORRAL_SERVING_H
#define CORRAL_SERVING_H

#include "zookeeper/tree.h"

enum { REPLY_HEADER = 20 };

extern struct ConnectionSlots {
    Slot server, tree, session, transport, out, waiting, closed, close_after_flush, read_paused, write_paused, chunks,
        received, sent, last_op, last_cxid, last_zxid, last_response_ms, last_latency_ms, latency, writes_answered,
        reads_behind_answered, write_latency_ms, answered_at_once, waiting_bytes;
} in_connection;

extern struct SessionSlots {
    Slot id, local, owner, timeout_ms, bucket_ms;
} in_session;

extern struct PipelineSlots {
    Slot zxid, preparer, tree, clock, dirty, outstanding, watches, commitment, gathered, transactions, batch_min,
        is_commit_due;
} in_pipeline;

extern struct StatsSlots {
    Slot packets_received, packets_sent, bytes_received, bytes_sent, latency, read_latency, reply_sizes,
        answered_at_once;
} in_stats;

/* NULL before `use_serving_classes`. */
extern PyTypeObject *connection_type, *pipeline_type, *stats_type, *tracker_type;

static inline int increase(PyObject *object, Slot slot, int64_t by) {
    return set_number(object, slot, number_in(object, slot, 0) + by);
}

/* Whether an operation is a write that the module knows. */
static inline bool is_plain_write(int32_t op) {
    return op == SET_DATA || op == CREATE || op == DELETE || op == CREATE2;
}

/* Whether Python has to serve a connection, because it has more to do than `Connection`. */
static inline bool is_plain_connection(PyObject *connection) { return Py_IS_TYPE(connection, connection_type); }

#endif
