/* A follower's work for each partition of its Fetch requests and their responses; see `fetcher.py` and
 * `fetch_messages.py` in `corral/kafka/replication/`. */
#include "broker/append.h"
#include "broker/fetch_codec.h"
#include "broker/partition.h"
#include "broker/prefetch.h"
#include "threads/data_threads.h"

enum { DIVERGING_EPOCH_TAG = 0, DIVERGING_EPOCH_BYTES = 12, ABORTED_BYTES = 17 };

static void write_position(WireWriter *writer, PyObject *partition, int64_t bytes_max) {
    PyObject *log = SLOT(partition, in_partition.log);
    write_int32(writer, int_in(partition, in_partition.index));
    write_int32(writer, int_in(partition, in_partition.leader_epoch));
    write_int64(writer, int_in(log, in_log.end_offset));
    write_int32(writer, latest_epoch(log));
    write_int64(writer, int_in(log, in_log.start_offset));
    write_int32(writer, bytes_max);
    write_no_tags(writer);
}

/* The partitions whose positions have changed, as a list for each topic. */
static PyObject *group_changed(PyObject *fetcher) {
    PyObject *topics = PyDict_New(), *key;
    for (Py_ssize_t at = 0; topics && PyDict_Next(SLOT(fetcher, in_fetcher.changed), &at, &key, NULL);) {
        PyObject *partition = PyObject_GetItem(SLOT(fetcher, in_fetcher.partitions), key);
        PyObject *empty = partition ? PyList_New(0) : NULL;
        PyObject *list = empty ? PyDict_SetDefault(topics, SLOT(partition, in_partition.topic_id), empty) : NULL;
        if (!list || PyList_Append(list, partition) < 0) Py_CLEAR(topics);
        Py_XDECREF(partition);
        Py_XDECREF(empty);
    }
    return topics;
}

static void write_topics(WireWriter *writer, PyObject *topics, int64_t partition_bytes_max) {
    PyObject *id, *partitions;
    write_length(writer, PyDict_GET_SIZE(topics));
    for (Py_ssize_t at = 0; PyDict_Next(topics, &at, &id, &partitions);) {
        write_span(writer, span_of_bytes(id));
        write_length(writer, PyList_GET_SIZE(partitions));
        for (Py_ssize_t i = 0; i < PyList_GET_SIZE(partitions); i++)
            write_position(writer, PyList_GET_ITEM(partitions, i), partition_bytes_max);
        write_no_tags(writer);
    }
}

static PyObject *write_incremental_fetch(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *fetcher;
    int version, replica_id;
    long long replica_epoch;
    if (!PyArg_ParseTuple(args, "Oi(iL)", &fetcher, &version, &replica_id, &replica_epoch)) return NULL;
    PyObject *limits = SLOT(fetcher, in_fetcher.limits), *topics = group_changed(fetcher);
    if (!topics) return NULL;
    WireWriter writer = {.is_flexible = true};
    if (version < FETCH_REPLICA_STATE_SINCE) write_int32(&writer, replica_id);
    write_int32(&writer, int_field(limits, LIMITS_MAX_WAIT_MS));
    write_int32(&writer, int_field(limits, LIMITS_BYTES_MIN));
    write_int32(&writer, int_field(limits, LIMITS_BYTES_MAX));
    write_uint8(&writer, 0); /* isolation level */
    write_int32(&writer, int_in(fetcher, in_fetcher.session_id));
    write_int32(&writer, int_in(fetcher, in_fetcher.session_epoch));
    write_topics(&writer, topics, int_field(limits, LIMITS_PARTITION_BYTES_MAX));
    Py_DECREF(topics);
    write_length(&writer, 0);               /* forgotten topics */
    write_string(&writer, (Span){NULL, 0}); /* rack */
    if (version >= FETCH_REPLICA_STATE_SINCE) {
        write_unsigned_varint(&writer, 1); /* tagged fields */
        write_unsigned_varint(&writer, FETCH_REPLICA_STATE_TAG);
        write_unsigned_varint(&writer, FETCH_REPLICA_STATE_BYTES + 1);
        write_int32(&writer, replica_id);
        write_int64(&writer, replica_epoch);
    }
    write_no_tags(&writer);
    return take_written(&writer);
}

/* Reads one partition of a response. Its records are a slice of `data`, which begins at `start`. */
static PyObject *read_fetched(WireReader *reader, PyObject *topic, PyObject *data, const uint8_t *start) {
    int32_t index = read_int32(reader);
    int16_t error_code = read_int16(reader);
    int64_t high_watermark = read_int64(reader);
    read_int64(reader); /* last stable offset */
    int64_t start_offset = read_int64(reader);
    read_span(reader, read_count(reader) * ABORTED_BYTES);
    read_int32(reader); /* preferred replica */
    Span records = read_records(reader), diverging = {NULL, -1};
    for (int64_t count = read_tag_count(reader), tag; count > 0; count--) {
        Span field = read_tagged_field(reader, &tag);
        if (tag != DIVERGING_EPOCH_TAG) continue;
        if (field.size >= DIVERGING_EPOCH_BYTES)
            diverging = field;
        else
            fail_reading(reader);
    }
    Py_ssize_t position = records.data - start;
    return NAMED_TUPLE(broker.fetched_records, Py_NewRef(FIELD(topic, 0)), Py_NewRef(FIELD(topic, 1)), INT(index),
                       INT(error_code), INT(high_watermark), INT(start_offset),
                       records.size > 0 ? PySequence_GetSlice(data, position, position + records.size)
                                        : PyBytes_FromStringAndSize(NULL, 0),
                       diverging.data
                           ? TUPLE(INT((int32_t)get32(diverging.data)), INT((int64_t)get64(diverging.data + 4)))
                           : Py_NewRef(Py_None));
}

static PyObject *read_fetched_topics(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (!has_arguments("read_fetched_topics", count, 3)) return NULL;
    Py_ssize_t position = PyLong_AsSsize_t(args[1]);
    int version = (int)PyLong_AsLong(args[2]);
    Py_buffer data;
    if (PyErr_Occurred() || PyObject_GetBuffer(args[0], &data, PyBUF_SIMPLE) < 0) return NULL;
    WireReader reader = start_reading(&data, position, INT64_MAX, true);
    PyObject *partitions = PyList_New(0);
    for (int64_t topics = read_count(&reader); partitions && topics > 0 && !reader.has_failed; topics--) {
        PyObject *topic = read_topic_key(&reader, version);
        if (!topic) Py_CLEAR(partitions);
        for (int64_t left = read_count(&reader); partitions && left > 0 && !reader.has_failed; left--)
            if (append_taken(partitions, read_fetched(&reader, topic, args[0], data.buf)) < 0) Py_CLEAR(partitions);
        Py_XDECREF(topic);
        skip_tags(&reader);
    }
    PyBuffer_Release(&data);
    if (partitions && reader.has_failed) Py_SETREF(partitions, Py_NewRef(Py_None));
    return partitions;
}

static Outcome append_fetched(PyObject *log, PyObject *records) {
    Py_buffer data;
    if (PyObject_GetBuffer(records, &data, PyBUF_SIMPLE) < 0) return RAISED;
    Outcome outcome = data.len ? append_as_follower(log, data.buf, data.len) : HANDLED;
    PyBuffer_Release(&data);
    return outcome;
}

static int note_lag(PyObject *lags, PyObject *key, int64_t lag) {
    if (lag <= 0) return discard_key(lags, key);
    PyObject *number = INT(lag);
    int status = number ? PyDict_SetItem(lags, key, number) : -1;
    Py_XDECREF(number);
    return status;
}

static bool is_usual(PyObject *partition, PyObject *fetched) {
    return !int_field(fetched, RECORDS_ERROR_CODE) && FIELD(fetched, RECORDS_DIVERGING_EPOCH) == Py_None &&
           int_field(fetched, RECORDS_START_OFFSET) <= int_in(SLOT(partition, in_partition.log), in_log.start_offset);
}

/* `Fetcher._handle`, for records that simply continue the log. */
static Outcome replicate(PyObject *fetcher, PyObject *key, PyObject *partition, PyObject *fetched, bool is_appended) {
    PyObject *log = SLOT(partition, in_partition.log);
    if (!is_appended && !is_usual(partition, fetched)) return DECLINED;
    int64_t old_end = int_in(log, in_log.end_offset), leaders_watermark = int_field(fetched, RECORDS_HIGH_WATERMARK);
    Outcome outcome = is_appended ? HANDLED : append_fetched(log, FIELD(fetched, RECORDS_RECORDS));
    if (outcome != HANDLED) return outcome;
    int64_t end = int_in(log, in_log.end_offset);
    PyObject *high_watermark =
        leaders_watermark < end ? FIELD(fetched, RECORDS_HIGH_WATERMARK) : SLOT(log, in_log.end_offset);
    if (int_of(high_watermark) > int_in(log, in_log.high_watermark) &&
        raise_high_watermark(partition, high_watermark) < 0)
        return RAISED;
    bool has_failed =
        note_lag(SLOT(fetcher, in_fetcher.lags), key, leaders_watermark - end) < 0 ||
        ((is_appended || end != old_end) && PyDict_SetItem(SLOT(fetcher, in_fetcher.changed), key, Py_None) < 0) ||
        discard_key(SLOT(fetcher, in_fetcher.partition_backoffs), key) < 0;
    return has_failed ? RAISED : HANDLED;
}

/* Topic name and index. NULL if the topic is unknown, or with an exception. */
static PyObject *key_of(PyObject *fetcher, PyObject *fetched) {
    PyObject *name = FIELD(fetched, RECORDS_TOPIC);
    if (!PyUnicode_GET_LENGTH(name))
        name = PyDict_GetItemWithError(SLOT(fetcher, in_fetcher.names), FIELD(fetched, RECORDS_TOPIC_ID));
    return name ? PyTuple_Pack(2, name, FIELD(fetched, RECORDS_PARTITION)) : NULL;
}

/* The producer of a partition's first batch; -1 if there is none. */
static int64_t first_producer(PyObject *fetched) {
    PyObject *records = FIELD(fetched, RECORDS_RECORDS);
    Py_buffer *data = PyMemoryView_Check(records) ? PyMemoryView_GET_BUFFER(records) : NULL;
    RecordBatch batch;
    return data && read_batch(data->buf, data->len, &batch) ? batch.producer_id : -1;
}

/* A partition of a response. `key` and `partition` are owned, and NULL if the fetcher does not follow it. */
typedef struct {
    PyObject *fetched, *key, *partition;
    bool is_appended; /* by a thread */
} Result;

/* Looks up the partitions of some results. Those without records need only their high watermarks. */
static int prepare_results(PyObject *fetcher, Result *results, int count) {
    PyObject *growing[PREFETCHED_MAX];
    int growing_count = 0;
    int64_t producer_id = -1;
    for (Result *result = results; result < results + count; result++) {
        if ((result->key = key_of(fetcher, result->fetched)))
            result->partition = Py_XNewRef(PyDict_GetItemWithError(SLOT(fetcher, in_fetcher.partitions), result->key));
        if (!result->partition && PyErr_Occurred()) return -1;
        if (!result->partition || !PyMemoryView_Check(FIELD(result->fetched, RECORDS_RECORDS))) continue;
        growing[growing_count++] = result->partition;
        if (producer_id < 0) producer_id = first_producer(result->fetched);
    }
    prefetch_for_append(growing, growing_count, producer_id);
    return PyErr_Occurred() ? -1 : 0;
}

static const Py_buffer *records_of(const Result *result) {
    PyObject *records = FIELD(result->fetched, RECORDS_RECORDS);
    return PyMemoryView_Check(records) && PyMemoryView_GET_BUFFER(records)->len ? PyMemoryView_GET_BUFFER(records)
                                                                                : NULL;
}

/* Lets threads append the records of the first results, up to one that needs more. Returns how many results have to be
 * handled for that; -1 with an exception. */
static int append_in_threads(PyObject *threads, Result *results, int count) {
    int64_t bytes = 0;
    for (int i = 0; i < count; i++) bytes += records_of(&results[i]) ? records_of(&results[i])->len : 0;
    if (!wants_bytes(threads, bytes)) return 0;
    AppendGroup group;
    group.count = 0;
    int indexes[PREFETCHED_MAX];
    Outcome outcome = HANDLED;
    for (int i = 0; outcome == HANDLED && i < count; i++) {
        const Py_buffer *records = records_of(&results[i]);
        if (!results[i].partition || !is_usual(results[i].partition, results[i].fetched)) break;
        indexes[group.count] = i;
        if (records) outcome = plan_followers_append(&group, results[i].partition, records->buf, records->len);
    }
    int status = outcome == RAISED ? -1 : append_group(&group, threads);
    for (int i = 0; i < group.count; i++) results[indexes[i]].is_appended = group.appends[i].is_written;
    release_group(&group);
    return status < 0 ? -1 : group.count ? indexes[group.count - 1] + 1 : 0;
}

/* Returns how many results it has handled; -1 with an exception. It ends soon after one that Python has handled. */
static int handle_results(PyObject *fetcher, Result *results, int count) {
    int begun = append_in_threads(SLOT(fetcher, in_fetcher.threads), results, count);
    if (begun < 0) return -1;
    bool may_have_changed = false;
    for (int i = 0; i < count; i++) {
        PyObject *key = results[i].key, *partition = results[i].partition, *fetched = results[i].fetched;
        if (may_have_changed && i >= begun) return i;
        if (may_have_changed && PyDict_GetItem(SLOT(fetcher, in_fetcher.partitions), key) != partition) continue;
        Outcome outcome = partition ? replicate(fetcher, key, partition, fetched, results[i].is_appended) : HANDLED;
        if (outcome == RAISED) return -1;
        if (outcome == HANDLED) continue;
        /* Python may pause the partition, or give up all of a disk. A response may name a partition twice. */
        if (drop_result(PyObject_CallMethod(fetcher, "_handle", "OO", partition, fetched)) < 0) return -1;
        may_have_changed = true;
    }
    return count;
}

static PyObject *replicate_fetched(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *fetcher, *list;
    if (!PyArg_ParseTuple(args, "OO!", &fetcher, &PyList_Type, &list)) return NULL;
    for (Py_ssize_t first = 0; first < PyList_GET_SIZE(list);) {
        Result results[PREFETCHED_MAX];
        int count = (int)Py_MIN(PREFETCHED_MAX, PyList_GET_SIZE(list) - first);
        for (int i = 0; i < count; i++) results[i] = (Result){PyList_GET_ITEM(list, first + i)};
        int handled = prepare_results(fetcher, results, count) < 0 ? -1 : handle_results(fetcher, results, count);
        for (int i = 0; i < count; i++) {
            Py_XDECREF(results[i].key);
            Py_XDECREF(results[i].partition);
        }
        if (handled < 0) return NULL;
        first += handled;
    }
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"write_incremental_fetch", write_incremental_fetch, METH_VARARGS,
     "write_incremental_fetch(fetcher, version, replica): the body of a request with topic ids that forgets nothing."},
    {"read_fetched_topics", FASTCALL(read_fetched_topics),
     "read_fetched_topics(data, position, version): the partitions of a response. None if Python has to read them."},
    {"replicate_fetched", replicate_fetched, METH_VARARGS,
     "replicate_fetched(fetcher, partitions): append what a leader has sent, for a fetcher without a quota."},
    {NULL},
};

int add_fetcher(PyObject *module) { return PyModule_AddFunctions(module, methods); }
