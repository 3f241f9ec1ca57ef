/* The classes that serve clients: see `corral/zookeeper/server`. */
#ifndef CORRAL_SERVING_H
#define CORRAL_SERVING_H

#include "zookeeper/writes.h"

enum { REPLY_HEADER = 20, EVENT_XID = -1 };

extern struct ConnectionSlots {
    Slot server, tree, session, transport, out, waiting, closed, close_after_flush, read_paused, write_paused, chunks,
        received, sent, last_op, last_cxid, last_zxid, last_response_ms, last_latency_ms, latency, writes_answered,
        reads_behind_answered, write_latency_ms, answered_at_once, waiting_bytes, identities;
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
        answered_at_once, watch_events, watch_bytes;
} in_stats;

/* NULL before `use_serving_classes`. */
extern PyTypeObject *connection_type, *pipeline_type, *stats_type, *tracker_type;

static inline int increase(PyObject *object, Slot slot, int64_t by) {
    return set_number(object, slot, number_in(object, slot, 0) + by);
}

/* `size` is that of the body. */
static inline void put_reply_header(uint8_t *at, uint32_t xid, int64_t zxid, int32_t error, Py_ssize_t size) {
    put32(at, (uint32_t)(REPLY_HEADER - 4 + size));
    put32(at + 4, xid);
    put64(at + 8, (uint64_t)zxid);
    put32(at + 16, (uint32_t)error);
}

#endif
