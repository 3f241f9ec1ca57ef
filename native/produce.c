/* Answers Produce requests that are like earlier ones of their connection, as `produce_again` does.
 *
 * It goes on as long as each request can be answered at once: with one replica, or `acks=1`. At the first other one it
 * stops, and Python handles that.
 */
#include <string.h>

#include "append.h"

enum {
    SIZE_BYTES = 4,
    PATTERN_START = 8, /* after API key, version and correlation id */
    FLEXIBLE = 9,
    TOPIC_IDS = 13,
    MAX_LENGTH_BYTES = 5,
    NO_TAGS_BYTES = 3,
    RESPONSES_BYTES = 256,
};

/* Fields of the named tuple `Pattern`. */
enum { VERSION, TOPIC, TOPIC_ID, PARTITION, ACKS, TIMEOUT, RESPONSE, RESPONSE_START, RESPONSE_END };

static struct {
    Slot leader, broker_id, log, leader_epoch, topic_id, followers, watchers, end_watchers, unreplicated;
} in_partition = {{"leader"},    {"_broker_id"}, {"log"},           {"leader_epoch"}, {"topic_id"},
                  {"followers"}, {"_watchers"},  {"_end_watchers"}, {"_unreplicated"}};

static struct {
    Slot high_watermark, start_offset, producers;
} in_log = {{"high_watermark"}, {"start_offset"}, {"_producers"}};

static struct {
    Slot ended;
} in_producers = {{"_ended"}};

typedef struct {
    uint8_t *data;
    size_t size, capacity;
} Responses;

static int add_response(Responses *responses, const uint8_t *correlation_id, PyObject *pattern, int64_t first_offset,
                        int64_t log_start) {
    PyObject *start = PyTuple_GET_ITEM(pattern, RESPONSE_START), *end = PyTuple_GET_ITEM(pattern, RESPONSE_END);
    size_t start_bytes = (size_t)PyBytes_GET_SIZE(start), end_bytes = (size_t)PyBytes_GET_SIZE(end);
    size_t size = SIZE_BYTES + 4 + start_bytes + 24 + end_bytes;
    if (responses->size + size > responses->capacity) {
        size_t capacity = 2 * responses->capacity + size;
        uint8_t *data = PyMem_Realloc(responses->data, capacity);
        if (!data) {
            PyErr_NoMemory();
            return -1;
        }
        responses->data = data;
        responses->capacity = capacity;
    }
    uint8_t *p = responses->data + responses->size;
    put32(p, (uint32_t)(size - SIZE_BYTES));
    memcpy(p + 4, correlation_id, 4);
    memcpy(p + 8, PyBytes_AS_STRING(start), start_bytes);
    p += 8 + start_bytes;
    put64(p, (uint64_t)first_offset);
    put64(p + 8, UINT64_MAX); /* The records keep the times of their producer. */
    put64(p + 16, (uint64_t)log_start);
    memcpy(p + 24, PyBytes_AS_STRING(end), end_bytes);
    responses->size += size;
    return 0;
}

/* The pattern of the request that begins at `request`, and the position after it. NULL if it has none, or an error. */
static PyObject *find_pattern(PyObject *patterns, PyObject *ends, const uint8_t *request, Py_ssize_t size,
                              Py_ssize_t *position) {
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(ends); i++) {
        *position = PyLong_AsSsize_t(PyList_GET_ITEM(ends, i));
        if (*position > size) continue;
        PyObject *key = PyBytes_FromStringAndSize((const char *)request + PATTERN_START, *position - PATTERN_START);
        if (!key) return NULL;
        PyObject *pattern = PyDict_GetItemWithError(patterns, key);
        Py_DECREF(key);
        if (pattern || PyErr_Occurred()) return pattern;
    }
    return NULL;
}

/* The batch of a request, if the request has nothing else; see `Pattern.find_batch`. */
static uint8_t *find_batch(uint8_t *p, uint8_t *end, bool is_flexible, Py_ssize_t *size) {
    if (!is_flexible) {
        if (end - p < 4) return NULL;
        *size = end - p - 4;
        return (Py_ssize_t)get32(p) == *size ? p + 4 : NULL;
    }
    uint64_t length = 0;
    for (int shift = 0; p < end && shift < 7 * MAX_LENGTH_BYTES; shift += 7) {
        uint8_t byte = *p++;
        length |= (uint64_t)(byte & 0x7F) << shift;
        if (byte >= 0x80) continue;
        *size = (Py_ssize_t)length - 1;
        bool is_alone = *size >= 0 && end - p == *size + NO_TAGS_BYTES && !end[-1] && !end[-2] && !end[-3];
        return is_alone ? p : NULL;
    }
    return NULL;
}

/* Moves the high watermark, and tells those who wait for records. */
static int note_end(PyObject *partition, int64_t end_offset) {
    PyObject *log = SLOT(partition, in_partition.log);
    if (SLOT(partition, in_partition.followers) == Py_None &&
        !PyDict_GET_SIZE(SLOT(partition, in_partition.watchers)) &&
        !PyDict_GET_SIZE(SLOT(partition, in_partition.end_watchers)) &&
        !PyObject_Size(SLOT(partition, in_partition.unreplicated)) &&
        !PyList_GET_SIZE(SLOT(SLOT(log, in_log.producers), in_producers.ended)))
        return set_number(log, in_log.high_watermark, end_offset);
    PyObject *done = PyObject_CallMethod(partition, "appended", NULL);
    Py_XDECREF(done);
    return done ? 0 : -1;
}

/* Returns 1 if the request is answered, 0 if Python has to handle it, -1 with an exception. */
static int handle(PyObject *topics, PyObject *patterns, PyObject *ends, PyObject *budget, uint8_t *request,
                  Py_ssize_t size, Responses *responses) {
    Py_ssize_t position, batch_size;
    PyObject *pattern = find_pattern(patterns, ends, request, size, &position);
    if (!pattern) return PyErr_Occurred() ? -1 : 0;
    long version = PyLong_AsLong(PyTuple_GET_ITEM(pattern, VERSION));
    if (get16(request + 2) != version) return 0;
    uint8_t *batch = find_batch(request + position, request + size, version >= FLEXIBLE, &batch_size);
    if (!batch) return 0;

    PyObject *partitions = PyDict_GetItemWithError(topics, PyTuple_GET_ITEM(pattern, TOPIC));
    if (!partitions) return PyErr_Occurred() ? -1 : 0;
    PyObject *partition = PyDict_GetItemWithError(partitions, PyTuple_GET_ITEM(pattern, PARTITION));
    if (!partition) return PyErr_Occurred() ? -1 : 0;
    if (number_in(partition, in_partition.leader, -1) != number_in(partition, in_partition.broker_id, -2)) return 0;
    if (SLOT(partition, in_partition.followers) != Py_None && PyLong_AsLong(PyTuple_GET_ITEM(pattern, ACKS)) != 1)
        return 0;
    if (version >= TOPIC_IDS) {
        /* There may be a new topic with the old name. */
        PyObject *ids[] = {SLOT(partition, in_partition.topic_id), PyTuple_GET_ITEM(pattern, TOPIC_ID)};
        int is_same = PyObject_RichCompareBool(ids[0], ids[1], Py_EQ);
        if (is_same <= 0) return is_same;
    }

    Py_INCREF(partition);
    PyObject *log = SLOT(partition, in_partition.log);
    uint32_t count = batch_size >= 61 ? get32(batch + 57) : 0;
    int64_t first;
    int result =
        append_batch(log, batch, batch_size, number_in(partition, in_partition.leader_epoch, -1), budget, &first);
    if (result > 0 &&
        (note_end(partition, first + count) < 0 ||
         add_response(responses, request + 4, pattern, first, number_in(log, in_log.start_offset, 0)) < 0))
        result = -1;
    Py_DECREF(partition);
    return result;
}

static PyObject *produce(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 7) {
        PyErr_SetString(PyExc_TypeError,
                        "produce needs topics, patterns, their ends, data, position, end and a budget");
        return NULL;
    }
    Py_buffer data;
    if (PyObject_GetBuffer(args[3], &data, PyBUF_WRITABLE) < 0) return NULL;
    Py_ssize_t position = PyLong_AsSsize_t(args[4]), end = PyLong_AsSsize_t(args[5]);
    if (position < 0 || end > data.len) {
        if (!PyErr_Occurred()) PyErr_SetString(PyExc_ValueError, "position and end must be within the data");
        PyBuffer_Release(&data);
        return NULL;
    }
    Responses responses = {PyMem_Malloc(RESPONSES_BYTES), 0, RESPONSES_BYTES};
    PyObject *result = NULL;
    int is_answered = 1;
    Py_ssize_t answered = 0;
    while (responses.data && end - position > SIZE_BYTES + PATTERN_START) {
        uint8_t *frame = (uint8_t *)data.buf + position;
        Py_ssize_t size = (Py_ssize_t)get32(frame);
        if (size > end - position - SIZE_BYTES || size <= PATTERN_START || frame[4] || frame[5]) break;
        is_answered = handle(args[0], args[1], args[2], args[6], frame + SIZE_BYTES, size, &responses);
        if (is_answered <= 0) break;
        position += SIZE_BYTES + size;
        answered++;
    }
    if (!responses.data)
        PyErr_NoMemory();
    else if (is_answered >= 0)
        result = Py_BuildValue("ny#n", position, (const char *)responses.data, (Py_ssize_t)responses.size, answered);
    PyMem_Free(responses.data);
    PyBuffer_Release(&data);
    return result;
}

/* The classes of the objects above, in the order of `corral/kafka/server/produce/handler.py`. */
static PyObject *use_partition_classes(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *partition, *log, *producers;
    if (!PyArg_ParseTuple(args, "OOO", &partition, &log, &producers)) return NULL;
    if (FIND_SLOTS(partition, in_partition) || FIND_SLOTS(log, in_log) || FIND_SLOTS(producers, in_producers))
        return NULL;
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"produce", (PyCFunction)(void (*)(void))produce, METH_FASTCALL,
     "Answer Produce requests as long as that is plain work. Returns the position of the first other one, the "
     "responses and their number."},
    {"use_partition_classes", use_partition_classes, METH_VARARGS, "Tell the module the classes of partitions."},
    {NULL},
};

int add_produce(PyObject *module) { return PyModule_AddFunctions(module, methods); }
