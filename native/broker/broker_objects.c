#include "broker/broker_objects.h"

#include <string.h>
#include <time.h>

PartitionLogSlots in_log = {{"_config"},        {"_rules"},       {"_producers"},    {"_segments"},
                            {"_roll_age_ms"},   {"_has_changed"}, {"end_offset"},    {"high_watermark"},
                            {"start_offset"},   {"is_released"},  {"leader_epochs"}, {"waits_for_disk"},
                            {"written_batches"}};
LogConfigSlots in_config = {
    {"segment_bytes"}, {"segment_index_bytes"}, {"index_interval_bytes"}, {"min_insync_replicas"}};
BatchRulesSlots in_rules = {{"_codec"},           {"_copied_by"}, {"_is_compacted"}, {"_limits_timestamps"},
                            {"_max_batch_bytes"}, {"_newest_ms"}, {"_oldest_ms"},    {"uses_append_time"}};
SegmentsSlots in_segments = {{"active"}};
SegmentSlots in_segment = {{"_file"},         {"_filesystem"}, {"_first_timestamp"}, {"_largest"},
                           {"_next_offset"},  {"_read_ends"},  {"_unindexed_bytes"}, {"base_offset"},
                           {"checked_times"}, {"files"},       {"has_aborted"},      {"offset_index"},
                           {"size"},          {"time_index"}};
IndexFileSlots in_index = {{"_last"}, {"_memory_entries"}, {"_recent"}, {"_saved"}, {"count"}};
OpenFileSlots in_file = {{"descriptor"}, {"tail"}};
OpenFilesSlots in_files = {{"_segments"}, {"newest"}};
LeaderEpochsSlots in_epochs = {{"_epochs"}};
ProducersSlots in_producers = {{"_by_id"}, {"_ended"}, {"_open"}};
ProducerSlots in_producer = {{"batches"}, {"coordinator_epoch"}, {"epoch"}, {"last_timestamp"}, {"transaction_start"}};
BudgetSlots in_budget = {{"decompressed_bytes"}, {"left_ns"}};
PartitionSlots in_partition = {{"_broker_id"}, {"_coming"},    {"_end_watchers"}, {"_unreplicated"},
                               {"_watchers"},  {"followers"},  {"has_resigned"},  {"index"},
                               {"is_closed"},  {"isr"},        {"leader"},        {"leader_epoch"},
                               {"log"},        {"remote_log"}, {"replicas"},      {"tells_followers"},
                               {"topic"},      {"topic_id"}};
FollowersSlots in_followers = {{"_counted"}, {"_followers"}, {"isr"}};
FollowerSlots in_follower = {{"broker_epoch"}, {"caught_up_ms"}, {"end_offset"},
                             {"fetched_ms"},   {"leader_end"},   {"start_offset"}};
FetcherSlots in_fetcher = {{"_changed"},       {"_limits"},     {"_names"}, {"_partitions"}, {"_partition_backoffs"},
                           {"_session_epoch"}, {"_session_id"}, {"lags"}};
RateSlots in_rate = {{"_sums"}, {"_total"}, {"_window_ms"}, {"_windows"}};
TopicTrafficSlots in_traffic = {{"bytes_out"}, {"fetch_requests"}, {"replication_bytes_out"}};
FetchSessionSlots in_fetch_session = {{"due"},       {"epoch"},          {"is_follower"}, {"is_woken"},
                                      {"positions"}, {"replica_epoch"},  {"request"},     {"session_id"},
                                      {"used_ms"},   {"uses_topic_ids"}, {"woken"}};
FetchSlots in_fetch = {{"_answer"},  {"_context"}, {"_first_results"}, {"_gathered"}, {"_head"},    {"_reader"},
                       {"_request"}, {"_session"}, {"_timeouts"},      {"_turn"},     {"_version"}, {"_wait_ms"}};
ConnectionSlots in_kafka_connection = {
    {"_buffers"},      {"_is_flush_due"},     {"_is_handling"}, {"_is_muted"}, {"_loop"},
    {"_outgoing"},     {"_output"},           {"_own"},         {"_pending"},  {"_service"},
    {"client_host"},   {"client_id"},         {"gate"},         {"is_closed"}, {"principal"},
    {"raw_client_id"}, {"request_bytes_max"}, {"was_active"}};
SocketOutputSlots in_socket_output = {{"_queue"}, {"_socket"}};
PendingResponseSlots in_response = {{"begun_ns"}, {"connection"}, {"handled_ns"},  {"is_produce"},
                                    {"on_lost"},  {"parts"},      {"throttle_ms"}, {"times"}};
RequestTimesSlots in_times = {{"local"}, {"remote"}, {"total"}, {"versions"}};
DurationsSlots in_durations = {{"_buckets"}, {"count"}, {"total_ns"}};
TimeoutsSlots in_timeouts = {{"_loop"}, {"_queues"}};
DelayedResponseSlots in_delayed = {{"_answer"}, {"_missing"}, {"_request"}, {"_response"}, {"_timeouts"}, {"_version"}};
PartitionWaitSlots in_wait = {{"_index"}, {"_response"}};
PositionSlots in_position = {{"has_moved"},   {"is_idle"}, {"known"}, {"partition"},
                             {"reads_store"}, {"session"}, {"wanted"}};
FetchReaderSlots in_fetch_reader = {{"_cold_reads"}, {"_connection"}, {"_context"}, {"_request"}, {"_version"},
                                    {"is_complete"}, {"left"},        {"needed"},   {"results"},  {"size"}};

BrokerObjects broker;
BrokerNames names;

#define SLOTS(slots) (Slot *)&(slots), sizeof(slots) / sizeof(Slot)

/* What Python passes, by name: where it is kept, and which of its slots are used. */
static const struct {
    const char *name;
    void *kept;
    Slot *slots;
    size_t slot_count;
} wanted[] = {
    {"Appended", &broker.appended},
    {"BatchRules", NULL, SLOTS(in_rules)},
    {"Budget", NULL, SLOTS(in_budget)},
    {"CLUSTER_NAME", &broker.cluster_name},
    {"CONSUMER", &broker.consumer},
    {"Clock", &broker.clock},
    {"Connection", &broker.connection, SLOTS(in_kafka_connection)},
    {"DelayedResponse", &broker.delayed_response, SLOTS(in_delayed)},
    {"Durations", NULL, SLOTS(in_durations)},
    {"EndedTransaction", &broker.ended_transaction},
    {"FETCHED_BYTES", &broker.fetched_bytes},
    {"FOLLOWER", &broker.follower},
    {"Fetch", &broker.fetch, SLOTS(in_fetch)},
    {"FetchData", &broker.fetch_data},
    {"FetchReader", &broker.fetch_reader, SLOTS(in_fetch_reader)},
    {"FetchSession", &broker.fetch_session, SLOTS(in_fetch_session)},
    {"FetchedPartition", &broker.fetched_partition},
    {"FetchedRecords", &broker.fetched_records},
    {"Fetcher", NULL, SLOTS(in_fetcher)},
    {"FileSystem", &broker.file_system},
    {"Follower", NULL, SLOTS(in_follower)},
    {"Followers", NULL, SLOTS(in_followers)},
    {"HANDLING_TIME", &broker.handling_time},
    {"INTERNAL_TOPICS", &broker.internal_topics},
    {"IndexFile", NULL, SLOTS(in_index)},
    {"LargestTimestamp", &broker.largest_timestamp},
    {"LeaderEpochs", NULL, SLOTS(in_epochs)},
    {"LogConfig", NULL, SLOTS(in_config)},
    {"NOTHING", &broker.nothing},
    {"NO_ERROR", &broker.no_error},
    {"NO_UUID", &broker.no_uuid},
    {"OpenFile", NULL, SLOTS(in_file)},
    {"OpenFiles", NULL, SLOTS(in_files)},
    {"PRODUCE", &broker.produce},
    {"PRODUCED_BYTES", &broker.produced_bytes},
    {"Partition", NULL, SLOTS(in_partition)},
    {"PartitionLog", NULL, SLOTS(in_log)},
    {"PartitionWait", &broker.partition_wait, SLOTS(in_wait)},
    {"PendingResponse", &broker.pending_response, SLOTS(in_response)},
    {"Position", &broker.position, SLOTS(in_position)},
    {"Producer", &broker.producer, SLOTS(in_producer)},
    {"Producers", NULL, SLOTS(in_producers)},
    {"Rate", &broker.rate, SLOTS(in_rate)},
    {"RequestTimes", NULL, SLOTS(in_times)},
    {"Segment", NULL, SLOTS(in_segment)},
    {"Segments", NULL, SLOTS(in_segments)},
    {"Slice", &broker.slice},
    {"SocketOutput", &broker.socket_output, SLOTS(in_socket_output)},
    {"Timeouts", NULL, SLOTS(in_timeouts)},
    {"TopicTraffic", NULL, SLOTS(in_traffic)},
    {"Unacknowledged", &broker.unacknowledged},
    {"Unfinished", &broker.unfinished},
    {"Wanted", &broker.wanted},
    {"WrittenBatch", &broker.written_batch},
    {"append_in_python", &broker.append_in_python},
    {"decompress", &broker.decompress},
    {"finish_produce", &broker.finish_produce},
    {"flush_late", &broker.flush_late},
    {"keepable_descriptors", &broker.keepable_descriptors},
    {"look_again", &broker.look_again},
    {"new_inflater", &broker.new_inflater},
    {"open_session", &broker.open_session},
    {"perf_counter_ns", &broker.perf_counter_ns},
};

static int use_object(const char *name, PyObject *object) {
    for (size_t i = 0; i < sizeof wanted / sizeof *wanted; i++) {
        if (strcmp(wanted[i].name, name)) continue;
        if (wanted[i].kept) *(PyObject **)wanted[i].kept = Py_NewRef(object);
        return find_slots(object, wanted[i].slots, wanted[i].slot_count);
    }
    PyErr_Format(PyExc_TypeError, "the C extension does not use %s", name);
    return -1;
}

static PyObject *use_broker_objects(PyObject *module, PyObject *args, PyObject *objects) {
    (void)module, (void)args;
    PyObject *key, *object;
    for (Py_ssize_t at = 0; objects && PyDict_Next(objects, &at, &key, &object);) {
        const char *name = PyUnicode_AsUTF8(key);
        if (!name || use_object(name, object) < 0) return NULL;
    }
    Py_RETURN_NONE;
}

PyObject *look_up(PyObject *dict, PyObject *key) {
    PyObject *value = key ? PyDict_GetItemWithError(dict, key) : NULL;
    Py_XDECREF(key);
    return value;
}

PyObject *get_path(PyObject *object, PyObject *first, PyObject *second) {
    PyObject *between = PyObject_GetAttr(object, first);
    PyObject *value = between ? PyObject_GetAttr(between, second) : NULL;
    Py_XDECREF(between);
    return value;
}

int is_true_at(PyObject *object, PyObject *first, PyObject *second) {
    PyObject *value = get_path(object, first, second);
    bool is_true = value == Py_True;
    return drop_result(value) < 0 ? -1 : is_true;
}

int append_taken(PyObject *list, PyObject *item) {
    int status = item ? PyList_Append(list, item) : -1;
    Py_XDECREF(item);
    return status;
}

int discard_key(PyObject *dict, PyObject *key) {
    int is_there = PyDict_GET_SIZE(dict) ? PyDict_Contains(dict, key) : 0;
    return is_there > 0 ? PyDict_DelItem(dict, key) : is_there;
}

bool has_arguments(const char *function, Py_ssize_t count, Py_ssize_t expected) {
    if (count != expected) PyErr_Format(PyExc_TypeError, "%s takes %zd arguments", function, expected);
    return count == expected;
}

static int read_clock(PyObject *owner, PyObject *method, clockid_t id, int64_t *now_ms) {
    PyObject *clock = PyObject_GetAttr(owner, names.clock);
    if (!clock) return -1;
    struct timespec now;
#ifdef __linux__
    const bool is_pythons_clock = true;
#else
    const bool is_pythons_clock = id == CLOCK_REALTIME; /* On macOS, `time.monotonic` reads another one. */
#endif
    if (is_pythons_clock && Py_IS_TYPE(clock, broker.clock) && clock_gettime(id, &now) == 0) {
        *now_ms = (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
        Py_DECREF(clock);
        return 0;
    }
    PyObject *number = PyObject_CallMethodNoArgs(clock, method);
    Py_DECREF(clock);
    if (!number) return -1;
    *now_ms = PyLong_AsLongLong(number);
    Py_DECREF(number);
    return PyErr_Occurred() ? -1 : 0;
}

int read_wall_ms(PyObject *owner, int64_t *now_ms) { return read_clock(owner, names.wall_ms, CLOCK_REALTIME, now_ms); }

int read_monotonic_ms(PyObject *owner, int64_t *now_ms) {
    return read_clock(owner, names.monotonic_ms, CLOCK_MONOTONIC, now_ms);
}

static PyMethodDef methods[] = {
    {"use_broker_objects", (PyCFunction)(void (*)(void))use_broker_objects, METH_VARARGS | METH_KEYWORDS,
     "Pass classes, constants and functions of the broker, each by its name."},
    {NULL},
};

int add_broker_objects(PyObject *module) {
    /* In the order of `BrokerNames`. */
    static const char *const texts[] = {"_decisions",
                                        "_kinds",
                                        "_lose",
                                        "_names",
                                        "_rates",
                                        "_sessions",
                                        "_topics",
                                        "acknowledged_end",
                                        "append",
                                        "authorizer",
                                        "batch_work",
                                        "budget",
                                        "buffer_updated",
                                        "call_soon",
                                        "clock",
                                        "decompress",
                                        "eof",
                                        "fetch_max_bytes",
                                        "fetch_sessions",
                                        "followers_ms",
                                        "get_buffer",
                                        "handle",
                                        "is_active",
                                        "is_blocked",
                                        "is_limited",
                                        "leader",
                                        "logs_everything",
                                        "loop",
                                        "monotonic_ms",
                                        "move_to_end",
                                        "partition_changed",
                                        "popleft",
                                        "produce_run",
                                        "pwrite",
                                        "read_partition",
                                        "replicas",
                                        "replication_quotas",
                                        "request_times",
                                        "send",
                                        "shared",
                                        "spend",
                                        "throttling",
                                        "time",
                                        "timeouts",
                                        "topics",
                                        "traffic",
                                        "try_fetch",
                                        "unused_data",
                                        "wake",
                                        "wall_ms"};
    _Static_assert(sizeof texts / sizeof *texts == sizeof names / sizeof(PyObject *), "each name needs a text");
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++)
        if (!(((PyObject **)&names)[i] = PyUnicode_InternFromString(texts[i]))) return -1;
    return PyModule_AddFunctions(module, methods);
}
