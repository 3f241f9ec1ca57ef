/* The Python objects of a broker, as its data path in C sees them.
 *
 * All state stays in these objects, so Python can take over at any partition. Each Python module passes what it defines
 * to `use_broker_objects`.
 */
#ifndef CORRAL_BROKER_OBJECTS_H
#define CORRAL_BROKER_OBJECTS_H

#include "native.h"

/* What a function returns that takes only the usual case. */
typedef enum {
    RAISED = -1,  /* with an exception */
    DECLINED = 0, /* Nothing has changed: Python has to do it. */
    HANDLED = 1,
} Outcome;

/* The slots of classes, without a leading underscore. */

typedef struct {
    Slot config, rules, producers, segments, roll_age_ms, has_changed, end_offset, high_watermark, start_offset,
        is_released, leader_epochs, waits_for_disk, written_batches;
} PartitionLogSlots;
extern PartitionLogSlots in_log;

typedef struct {
    Slot segment_bytes, segment_index_bytes, index_interval_bytes, min_insync_replicas;
} LogConfigSlots;
extern LogConfigSlots in_config;

typedef struct {
    Slot codec, copied_by, is_compacted, limits_timestamps, max_batch_bytes, newest_ms, oldest_ms, uses_append_time;
} BatchRulesSlots;
extern BatchRulesSlots in_rules;

typedef struct {
    Slot active;
} SegmentsSlots;
extern SegmentsSlots in_segments;

typedef struct {
    Slot file, filesystem, first_timestamp, largest, next_offset, read_ends, unindexed_bytes, base_offset,
        checked_times, files, has_aborted, offset_index, size, time_index;
} SegmentSlots;
extern SegmentSlots in_segment;

typedef struct {
    Slot last, memory_entries, recent, saved, count;
} IndexFileSlots;
extern IndexFileSlots in_index;

typedef struct {
    Slot descriptor, tail;
} OpenFileSlots;
extern OpenFileSlots in_file;

typedef struct {
    Slot segments, newest;
} OpenFilesSlots;
extern OpenFilesSlots in_files;

typedef struct {
    Slot epochs;
} LeaderEpochsSlots;
extern LeaderEpochsSlots in_epochs;

typedef struct {
    Slot by_id, ended, open;
} ProducersSlots;
extern ProducersSlots in_producers;

typedef struct {
    Slot batches, coordinator_epoch, epoch, last_timestamp, transaction_start;
} ProducerSlots;
extern ProducerSlots in_producer;

typedef struct {
    Slot decompressed_bytes, left_ns;
} BudgetSlots;
extern BudgetSlots in_budget;

typedef struct {
    Slot broker_id, coming, end_watchers, unreplicated, watchers, followers, has_resigned, index, is_closed, isr,
        leader, leader_epoch, log, remote_log, replicas, tells_followers, topic, topic_id;
} PartitionSlots;
extern PartitionSlots in_partition;

typedef struct {
    Slot counted, followers, isr;
} FollowersSlots;
extern FollowersSlots in_followers;

typedef struct {
    Slot broker_epoch, caught_up_ms, end_offset, fetched_ms, leader_end, start_offset;
} FollowerSlots;
extern FollowerSlots in_follower;

typedef struct {
    Slot changed, limits, names, partitions, partition_backoffs, session_epoch, session_id, lags;
} FetcherSlots;
extern FetcherSlots in_fetcher;

typedef struct {
    Slot sums, total, window_ms, windows;
} RateSlots;
extern RateSlots in_rate;

typedef struct {
    Slot bytes_out, fetch_requests, replication_bytes_out;
} TopicTrafficSlots;
extern TopicTrafficSlots in_traffic;

typedef struct {
    Slot due, epoch, is_follower, is_woken, positions, replica_epoch, request, session_id, used_ms, uses_topic_ids,
        woken;
} FetchSessionSlots;
extern FetchSessionSlots in_fetch_session;

typedef struct {
    Slot answer, context, first_results, gathered, head, reader, request, session, timeouts, turn, version, wait_ms;
} FetchSlots;
extern FetchSlots in_fetch;

typedef struct {
    Slot buffers, is_flush_due, is_handling, is_muted, loop, outgoing, output, own, pending, service, client_host,
        client_id, gate, is_closed, principal, raw_client_id, request_bytes_max, was_active;
} ConnectionSlots;
extern ConnectionSlots in_kafka_connection;

typedef struct {
    Slot queue, socket;
} SocketOutputSlots;
extern SocketOutputSlots in_socket_output;

typedef struct {
    Slot begun_ns, connection, handled_ns, is_produce, on_lost, parts, throttle_ms, times;
} PendingResponseSlots;
extern PendingResponseSlots in_response;

typedef struct {
    Slot local, remote, total, versions;
} RequestTimesSlots;
extern RequestTimesSlots in_times;

typedef struct {
    Slot buckets, count, total_ns;
} DurationsSlots;
extern DurationsSlots in_durations;

typedef struct {
    Slot loop, queues;
} TimeoutsSlots;
extern TimeoutsSlots in_timeouts;

typedef struct {
    Slot answer, missing, request, response, timeouts, version;
} DelayedResponseSlots;
extern DelayedResponseSlots in_delayed;

typedef struct {
    Slot index, response;
} PartitionWaitSlots;
extern PartitionWaitSlots in_wait;

typedef struct {
    Slot has_moved, is_idle, known, partition, reads_store, session, wanted;
} PositionSlots;
extern PositionSlots in_position;

typedef struct {
    Slot cold_reads, connection, context, request, version, is_complete, left, needed, results, size;
} FetchReaderSlots;
extern FetchReaderSlots in_fetch_reader;

/* Fields of named tuples. */
enum { SLICE_FILE, SLICE_POSITION, SLICE_SIZE };

typedef struct {
    PyTypeObject *appended, *clock, *connection, *delayed_response, *ended_transaction, *fetch, *fetch_data,
        *fetch_reader, *fetch_session, *fetched_partition, *fetched_records, *file_system, *largest_timestamp,
        *partition_wait, *pending_response, *position, *producer, *rate, *slice, *socket_output, *unacknowledged,
        *unfinished, *wanted, *written_batch;
    PyObject *cluster_name, *consumer, *fetched_bytes, *follower, *handling_time, *produce, *internal_topics, *nothing,
        *no_error, *no_uuid, *produced_bytes, *append_in_python, *decompress, *finish_produce, *flush_late,
        *keepable_descriptors, *look_again, *new_inflater, *open_session, *perf_counter_ns;
} BrokerObjects;
extern BrokerObjects broker;

/* Names of attributes and methods, interned. */
typedef struct {
    PyObject *decisions, *kinds, *lose, *topic_names, *rates, *sessions, *counted_topics, *acknowledged_end, *append,
        *authorizer, *batch_work, *budget, *buffer_updated, *call_soon, *clock, *decompress, *eof, *fetch_max_bytes,
        *fetch_sessions, *followers_ms, *get_buffer, *handle, *is_active, *is_blocked, *is_limited, *leader,
        *logs_everything, *loop, *monotonic_ms, *move_to_end, *partition_changed, *popleft, *produce_run, *pwrite,
        *read_partition, *replicas, *replication_quotas, *request_times, *send, *shared, *spend, *throttling, *time,
        *timeouts, *topics, *traffic, *try_fetch, *unused_data, *wake, *wall_ms;
} BrokerNames;
extern BrokerNames names;

#define FIELD PyTuple_GET_ITEM

static inline int64_t int_field(PyObject *tuple, Py_ssize_t index) { return int_of(FIELD(tuple, index)); }

static inline int64_t int_in(PyObject *object, Slot slot) { return int_of(SLOT(object, slot)); }

static inline bool is_set(PyObject *object, Slot slot) { return SLOT(object, slot) == Py_True; }

static inline void set_flag(PyObject *object, Slot slot, bool value) {
    set_slot(object, slot, Py_NewRef(value ? Py_True : Py_False));
}

static inline int add_to(PyObject *object, Slot slot, int64_t amount) {
    return amount ? set_number(object, slot, int_in(object, slot) + amount) : 0;
}

/* Drops what a call has returned. Returns -1 if it has raised an exception. */
static inline int drop_result(PyObject *result) {
    Py_XDECREF(result);
    return result ? 0 : -1;
}

#define NAMED_TUPLE(type, ...) \
    take_named_tuple(type, (PyObject *[]){__VA_ARGS__}, sizeof((PyObject *[]){__VA_ARGS__}) / sizeof(PyObject *))
#define TUPLE(...) NAMED_TUPLE(&PyTuple_Type, __VA_ARGS__)
#define INT PyLong_FromLongLong

/* Hides an object that cannot be part of a cycle from the garbage collector, whose pauses grow with what it sees. */
static inline PyObject *untracked(PyObject *object) {
    if (object) PyObject_GC_UnTrack(object);
    return object;
}

/* The value for a key, whose reference is taken. Borrowed; NULL if there is none, or with an exception. */
PyObject *look_up(PyObject *dict, PyObject *key);

/* `object.first.second`, a new reference. */
PyObject *get_path(PyObject *object, PyObject *first, PyObject *second);

/* Whether `object.first.second` is True. -1 with an exception. */
int is_true_at(PyObject *object, PyObject *first, PyObject *second);

/* Appends an item to a list and takes its reference. Returns -1 with an exception. */
int append_taken(PyObject *list, PyObject *item);

/* As `dict.pop(key, None)`. Returns -1 with an exception. */
int discard_key(PyObject *dict, PyObject *key);

/* Raises TypeError and returns false unless a function has got as many arguments as it expects. */
bool has_arguments(const char *function, Py_ssize_t count, Py_ssize_t expected);

#define FASTCALL(function) (PyCFunction)(void (*)(void)) function, METH_FASTCALL

/* `Clock.wall_ms` and `Clock.monotonic_ms` of `owner.clock`. Return -1 with an exception. */
int read_wall_ms(PyObject *owner, int64_t *now_ms);
int read_monotonic_ms(PyObject *owner, int64_t *now_ms);

#endif
