/* Encodes the response to a ListOffsets that asks a leader only for the first and last offsets of its logs.
 *
 * The reference is `LogOffsetHandlers` in `corral/kafka/server/handlers/log_offsets.py`. It gets each request that has
 * an error or is unusual. The request is decoded and authorized already.
 */
#include "broker/partition.h"
#include "broker/producer_state.h"
#include "broker/wire.h"

enum { THROTTLE_SINCE = 2, EPOCHS_SINCE = 4, FLEXIBLE_SINCE = 6, LAST_VERSION = 11 };
enum { OF_CONSUMER = -1, UNKNOWN_EPOCH = -1, TIME_LATEST = -1, TIME_EARLIEST = -2, ONLY_COMMITTED = 1 };
/* Topics and partitions that take less than one turn of the event loop. */
enum { ELEMENTS_AT_ONCE = 3000 };

#define ATTRIBUTES(X)       \
    X(current_leader_epoch) \
    X(isolation_level)      \
    X(name)                 \
    X(partition_index)      \
    X(partitions)           \
    X(replica_id)           \
    X(timestamp)            \
    X(topics)

#define DECLARE_ATTRIBUTE(name) PyObject *name;
static struct {
    ATTRIBUTES(DECLARE_ATTRIBUTE)
} attributes;

typedef struct {
    int version;
    int64_t isolation_level, elements_left;
    PyObject *seen; /* the partitions so far: one that is named twice gets an error */
    WireWriter response;
} Listing;

/* All functions that return a bool return false to leave the request to Python, with or without an exception. */

static bool get_number(PyObject *object, PyObject *attribute, int64_t *value) {
    PyObject *number = PyObject_GetAttr(object, attribute);
    bool is_number = number && PyLong_Check(number);
    if (is_number) *value = int_of(number);
    Py_XDECREF(number);
    return is_number;
}

static bool find_end(const Listing *listing, PyObject *partition, int64_t *offset) {
    PyObject *log = SLOT(partition, in_partition.log);
    if (int_in(log, in_log.high_watermark) < int_in(partition, in_partition.epoch_start)) return false;
    if (int_in(log, in_log.lost_head_end)) return false; /* see `Partition.last_stable_offset` */
    bool is_committed = listing->isolation_level == ONLY_COMMITTED;
    *offset = int_of(is_committed ? last_stable_offset(log) : SLOT(log, in_log.high_watermark));
    return true;
}

/* `LeaderEpochs.epoch_at` */
static int64_t epoch_at(PyObject *epochs, int64_t offset) {
    PyObject *starts = SLOT(epochs, in_epochs.starts);
    Py_ssize_t low = 0, high = PyList_GET_SIZE(starts);
    while (low < high) {
        Py_ssize_t middle = low + (high - low) / 2;
        if (offset < int_of(PyList_GET_ITEM(starts, middle)))
            high = middle;
        else
            low = middle + 1;
    }
    return low ? int_of(PyList_GET_ITEM(SLOT(epochs, in_epochs.epochs), low - 1)) : UNKNOWN_EPOCH;
}

static bool find_start(PyObject *partition, int64_t *offset, int64_t *epoch) {
    PyObject *log = SLOT(partition, in_partition.log);
    if (!starts_with_its_log(partition)) return false;
    *offset = int_in(log, in_log.start_offset);
    *epoch = epoch_at(SLOT(log, in_log.leader_epochs), *offset);
    return true;
}

static bool list_partition(Listing *listing, PyObject *partitions, PyObject *wanted) {
    PyObject *partition = look_up(partitions, PyObject_GetAttr(wanted, attributes.partition_index));
    if (!partition || is_set(partition, in_partition.is_closed) || !is_leader(partition)) return false;
    Py_ssize_t count = PySet_GET_SIZE(listing->seen);
    /* The set also keeps the partition alive. */
    if (PySet_Add(listing->seen, partition) < 0 || PySet_GET_SIZE(listing->seen) == count) return false;
    int64_t epoch = int_in(partition, in_partition.leader_epoch), expected_epoch, time, offset;
    if (!get_number(wanted, attributes.current_leader_epoch, &expected_epoch) ||
        (expected_epoch != UNKNOWN_EPOCH && expected_epoch != epoch) ||
        !get_number(wanted, attributes.timestamp, &time))
        return false;
    bool is_found = time == TIME_LATEST ? find_end(listing, partition, &offset)
                                        : time == TIME_EARLIEST && find_start(partition, &offset, &epoch);
    if (!is_found) return false;
    WireWriter *out = &listing->response;
    write_int32(out, int_in(partition, in_partition.index));
    write_int16(out, 0);  /* no error */
    write_int64(out, -1); /* no timestamp */
    write_int64(out, offset);
    if (listing->version >= EPOCHS_SINCE) write_int32(out, epoch);
    write_no_tags(out);
    return !out->has_failed;
}

typedef bool ListElement(Listing *listing, PyObject *replicas, PyObject *element);

/* Writes an array with a result for each element of `owner.attribute`, and ends the structure around it. */
static bool list_all(Listing *listing, PyObject *replicas, PyObject *owner, PyObject *attribute, ListElement *list) {
    PyObject *wanted = PyObject_GetAttr(owner, attribute);
    bool is_done = wanted && PyList_CheckExact(wanted) && (listing->elements_left -= Py_SIZE(wanted)) >= 0;
    if (is_done) write_length(&listing->response, Py_SIZE(wanted));
    for (Py_ssize_t i = 0; is_done && !listing->response.has_failed && i < Py_SIZE(wanted); i++)
        is_done = list(listing, replicas, PyList_GET_ITEM(wanted, i));
    Py_XDECREF(wanted);
    if (is_done) write_no_tags(&listing->response);
    return is_done && !listing->response.has_failed;
}

static bool list_topic(Listing *listing, PyObject *topics, PyObject *wanted) {
    PyObject *name = PyObject_GetAttr(wanted, attributes.name);
    PyObject *partitions = name ? Py_XNewRef(PyDict_GetItemWithError(topics, name)) : NULL;
    if (partitions) write_str(&listing->response, name);
    bool is_done = partitions && !listing->response.has_failed &&
                   list_all(listing, partitions, wanted, attributes.partitions, list_partition);
    Py_XDECREF(name);
    Py_XDECREF(partitions);
    return is_done;
}

static PyObject *list_log_ends(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *topics, *request;
    Listing listing = {.elements_left = ELEMENTS_AT_ONCE};
    if (!PyArg_ParseTuple(args, "O!Oi", &PyDict_Type, &topics, &request, &listing.version)) return NULL;
    if (listing.version < 1 || listing.version > LAST_VERSION) Py_RETURN_NONE;
    listing.response.is_flexible = listing.version >= FLEXIBLE_SINCE;
    if (listing.version >= THROTTLE_SINCE) write_int32(&listing.response, 0);
    int64_t replica_id;
    bool is_done =
        !listing.response.has_failed && get_number(request, attributes.replica_id, &replica_id) &&
        replica_id == OF_CONSUMER && get_number(request, attributes.isolation_level, &listing.isolation_level) &&
        (listing.seen = PySet_New(NULL)) && list_all(&listing, topics, request, attributes.topics, list_topic);
    Py_XDECREF(listing.seen);
    PyObject *response = is_done ? take_written(&listing.response) : PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
    drop_output(&listing.response.output);
    return response;
}

static PyMethodDef methods[] = {
    {"list_log_ends", list_log_ends, METH_VARARGS,
     "list_log_ends(topics, request, version): the encoded response to a ListOffsets, or None."},
    {NULL},
};

int add_log_ends(PyObject *module) {
#define INTERN(name) \
    if (!(attributes.name = PyUnicode_InternFromString(#name))) return -1;
    ATTRIBUTES(INTERN)
    return PyModule_AddFunctions(module, methods);
}
