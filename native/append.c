/* Appends a batch to the log of a partition, as `PartitionLog.append` does.
 *
 * It takes only the usual case: a batch of a client that changes nothing but the end of the active segment. Everything
 * else it leaves to Python, without having changed anything: batches to refuse or whose records change, the first
 * one of a segment, transactions, disks that fail.
 */
#include "append.h"

#include <string.h>
#include <unistd.h>

#include "checksums.h"
#include "records.h"

enum {
    BATCH_HEADER = 61,
    LENGTH_END = 12,
    EPOCH_AT = 12,
    MAGIC_AT = 16,
    CRC_AT = 17,
    CRC_START = 21,
    BASE_TIMESTAMP_AT = 27,
    MAX_TIMESTAMP_AT = 35,
    MAGIC = 2,
    CODEC_MASK = 0x07,
    UNUSUAL_ATTRIBUTES = ~CODEC_MASK, /* transactions, control records, timestamps of the broker */
    KEPT_BATCHES = 5,
    RECORDS_MAX = 1000000,
    LONG_WRITE = 64 << 10,
    LARGEST_BATCH = 2 << 20, /* Python checks a larger one within its budget, or in a thread. */
};

static struct {
    PyTypeObject *log;
    PyObject *file_system;
    PyTypeObject *largest_timestamp;
    PyTypeObject *written_batch;
    PyObject *decompress;
} types;

static struct {
    Slot config, rules, producers, segments, roll_age_ms, end_offset, leader_epochs, waits_for_disk, has_changed,
        written_batches;
} in_log = {{"_config"},    {"_rules"},        {"_producers"},     {"_segments"},    {"_roll_age_ms"},
            {"end_offset"}, {"leader_epochs"}, {"waits_for_disk"}, {"_has_changed"}, {"written_batches"}};

static struct {
    Slot active;
} in_segments = {{"active"}};

static struct {
    Slot size, file, files, filesystem, largest, first_timestamp, unindexed_bytes, next_offset, base_offset,
        offset_index, time_index;
} in_segment = {{"size"},
                {"_file"},
                {"files"},
                {"_filesystem"},
                {"_largest"},
                {"_first_timestamp"},
                {"_unindexed_bytes"},
                {"_next_offset"},
                {"base_offset"},
                {"offset_index"},
                {"time_index"}};

static struct {
    Slot count;
} in_index = {{"count"}};
static struct {
    Slot is_plain, max_batch_bytes, segment_bytes;
} in_rules = {{"is_plain"}, {"_max_batch_bytes"}, {"_segment_bytes"}};
static struct {
    Slot epochs;
} in_epochs = {{"_epochs"}};
static struct {
    Slot by_id;
} in_producers = {{"_by_id"}};
static struct {
    Slot epoch, batches, last_timestamp, transaction_start;
} in_producer = {{"epoch"}, {"batches"}, {"last_timestamp"}, {"transaction_start"}};
static struct {
    Slot segment_bytes, index_interval_bytes, segment_index_bytes;
} in_config = {{"segment_bytes"}, {"index_interval_bytes"}, {"segment_index_bytes"}};
static struct {
    Slot descriptor;
} in_file = {{"descriptor"}};
static struct {
    Slot newest;
} in_files = {{"newest"}};

/* Returns 1 if the records are well-formed, 0 if Python has to look at them, -1 with an exception. */
static int summarize_batch(uint8_t *batch, Py_ssize_t size, int codec, int64_t count, PyObject *budget,
                           Summary *summary) {
    int64_t base_timestamp = (int64_t)get64(batch + BASE_TIMESTAMP_AT);
    if (!codec) return summarize(batch + BATCH_HEADER, batch + size, count, base_timestamp, summary);
    PyObject *body = PyMemoryView_FromMemory((char *)batch + BATCH_HEADER, size - BATCH_HEADER, PyBUF_READ);
    PyObject *records = body ? PyObject_CallFunction(types.decompress, "iOO", codec, body, budget) : NULL;
    int result = records == Py_None ? 0 : -1;
    Py_buffer data;
    if (records && records != Py_None && PyObject_GetBuffer(records, &data, PyBUF_SIMPLE) == 0) {
        const uint8_t *p = data.buf;
        result = summarize(p, p + data.len, count, base_timestamp, summary);
        PyBuffer_Release(&data);
    }
    Py_XDECREF(records);
    Py_XDECREF(body);
    return result;
}

/* Whether an idempotent producer goes on where it was. */
static bool follows(PyObject *producer, const uint8_t *batch) {
    PyObject *batches = SLOT(producer, in_producer.batches);
    Py_ssize_t count = PyList_GET_SIZE(batches);
    if (!count || SLOT(producer, in_producer.transaction_start) != Py_None) return false;
    if (number_in(producer, in_producer.epoch, -1) != (int16_t)get16(batch + 51)) return false;
    int64_t last = PyLong_AsLongLong(PyTuple_GET_ITEM(PyList_GET_ITEM(batches, count - 1), 1));
    int64_t sequence = (int32_t)get32(batch + 53);
    /* After the highest number they begin again with 0: Python does that. */
    return sequence == last + 1 && sequence + get32(batch + 23) <= INT32_MAX;
}

/* A named tuple of numbers. Its own constructor, in Python, would take longer than an append. */
static PyObject *make_tuple(PyTypeObject *type, const int64_t *numbers, Py_ssize_t count) {
    PyObject *fields = PyTuple_New(count);
    for (Py_ssize_t i = 0; fields && i < count; i++) {
        PyObject *number = PyLong_FromLongLong(numbers[i]);
        if (number)
            PyTuple_SET_ITEM(fields, i, number);
        else
            Py_CLEAR(fields);
    }
    PyObject *args = fields ? PyTuple_Pack(1, fields) : NULL;
    PyObject *tuple = args ? PyTuple_Type.tp_new(type, args, NULL) : NULL;
    Py_XDECREF(args);
    Py_XDECREF(fields);
    return tuple;
}

static int note_sequence(PyObject *producer, const uint8_t *batch, int64_t first, int64_t last) {
    PyObject *batches = SLOT(producer, in_producer.batches);
    int64_t sequence = (int32_t)get32(batch + 53), timestamp = (int64_t)get64(batch + MAX_TIMESTAMP_AT);
    int64_t numbers[] = {sequence, sequence + last - first, first, last, timestamp};
    PyObject *written = make_tuple(types.written_batch, numbers, 5);
    if (!written) return -1;
    if (PyList_GET_SIZE(batches) >= KEPT_BATCHES && PyList_SetSlice(batches, 0, 1, NULL) < 0) {
        Py_DECREF(written);
        return -1;
    }
    int result = PyList_Append(batches, written);
    Py_DECREF(written);
    return result < 0 ? -1 : set_number(producer, in_producer.last_timestamp, timestamp);
}

/* Whether the batch was written whole. If not, Python writes it again, at the same position, and finds the reason. */
static int write_batch(PyObject *segment, int descriptor, const uint8_t *batch, Py_ssize_t size, int64_t position) {
    PyObject *file_system = SLOT(segment, in_segment.filesystem);
    if ((PyObject *)Py_TYPE(file_system) == types.file_system) {
        ssize_t written;
        if (size < LONG_WRITE) {
            /* Into the page cache. Giving the interpreter's lock away would take longer. */
            written = pwrite(descriptor, batch, (size_t)size, position);
        } else {
            Py_BEGIN_ALLOW_THREADS;
            written = pwrite(descriptor, batch, (size_t)size, position);
            Py_END_ALLOW_THREADS;
        }
        return written == size;
    }
    /* The disk of a test or of a simulation. */
    PyObject *data = PyMemoryView_FromMemory((char *)batch, size, PyBUF_READ);
    if (!data) return -1;
    PyObject *written = PyObject_CallMethod(file_system, "pwrite", "iOL", descriptor, data, (long long)position);
    Py_DECREF(data);
    if (!written) {
        if (!PyErr_ExceptionMatches(PyExc_OSError)) return -1;
        PyErr_Clear();
        return 0;
    }
    int is_whole = PyLong_AsSsize_t(written) == size;
    Py_DECREF(written);
    return PyErr_Occurred() ? -1 : is_whole;
}

/* Whether the active segment takes the batch. */
static bool fits(PyObject *log, PyObject *segment, Py_ssize_t size, int64_t timestamp, int64_t last) {
    PyObject *config = SLOT(log, in_log.config);
    int64_t begun = number_in(segment, in_segment.first_timestamp, -1);
    int64_t index_bytes = number_in(config, in_config.segment_index_bytes, 0);
    return begun >= 0 && timestamp >= 0 && timestamp - begun <= number_in(log, in_log.roll_age_ms, -1) &&
           number_in(segment, in_segment.size, 0) + size <= number_in(config, in_config.segment_bytes, 0) &&
           (number_in(SLOT(segment, in_segment.offset_index), in_index.count, 0) + 1) * 8 <= index_bytes &&
           (number_in(SLOT(segment, in_segment.time_index), in_index.count, 0) + 2) * 12 <= index_bytes &&
           last - number_in(segment, in_segment.base_offset, 0) <= INT32_MAX;
}

/* Notes the batch in the segment, as `Segment.index` does. */
static int note_in_segment(PyObject *log, PyObject *segment, Py_ssize_t size, int64_t timestamp, int64_t last) {
    int64_t position = number_in(segment, in_segment.size, 0);
    if (set_number(segment, in_segment.size, position + size) < 0) return -1;
    if (set_number(segment, in_segment.next_offset, last + 1) < 0) return -1;
    PyObject *largest = SLOT(segment, in_segment.largest);
    if (timestamp > PyLong_AsLongLong(PyTuple_GET_ITEM(largest, 0))) {
        int64_t numbers[] = {timestamp, last};
        if (set_slot(segment, in_segment.largest, make_tuple(types.largest_timestamp, numbers, 2)) < 0) return -1;
    }
    int64_t unindexed = number_in(segment, in_segment.unindexed_bytes, 0);
    if (unindexed > number_in(SLOT(log, in_log.config), in_config.index_interval_bytes, 0)) {
        PyObject *done = PyObject_CallMethod(segment, "add_index_entries", "LL", (long long)last, (long long)position);
        if (!done) return -1;
        Py_DECREF(done);
        unindexed = 0;
    }
    return set_number(segment, in_segment.unindexed_bytes, unindexed + size);
}

int append_batch(PyObject *log, uint8_t *batch, Py_ssize_t size, int64_t leader_epoch, PyObject *budget,
                 int64_t *first_offset) {
    PyObject *rules = SLOT(log, in_log.rules);
    if (SLOT(rules, in_rules.is_plain) != Py_True || SLOT(log, in_log.waits_for_disk) != Py_False) return 0;
    if (size < BATCH_HEADER || size > LARGEST_BATCH || batch[MAGIC_AT] != MAGIC || get64(batch)) return 0;
    if ((int64_t)get32(batch + 8) + LENGTH_END != size) return 0;
    if (size > number_in(rules, in_rules.max_batch_bytes, 0)) return 0;
    if (size > number_in(rules, in_rules.segment_bytes, 0)) return 0;
    uint16_t attributes = get16(batch + 21);
    int64_t count = (int32_t)get32(batch + 57);
    if (attributes & UNUSUAL_ATTRIBUTES || count <= 0 || count > RECORDS_MAX ||
        count != (int64_t)(int32_t)get32(batch + 23) + 1)
        return 0;

    PyObject *producer = NULL;
    if ((int64_t)get64(batch + 43) >= 0) {
        PyObject *id = PyLong_FromLongLong((int64_t)get64(batch + 43));
        if (!id) return -1;
        producer = PyDict_GetItemWithError(SLOT(SLOT(log, in_log.producers), in_producers.by_id), id);
        Py_DECREF(id);
        if (!producer) return PyErr_Occurred() ? -1 : 0;
        if (!follows(producer, batch)) return 0;
    }

    PyObject *segment = SLOT(SLOT(log, in_log.segments), in_segments.active);
    PyObject *file = SLOT(segment, in_segment.file);
    PyObject *epochs = SLOT(SLOT(log, in_log.leader_epochs), in_epochs.epochs);
    Py_ssize_t known = PyList_GET_SIZE(epochs);
    int64_t first = number_in(log, in_log.end_offset, -1), last = first + count - 1;
    if (file == Py_None || SLOT(segment, in_segment.largest) == Py_None) return 0;
    if (!known || PyLong_AsLongLong(PyList_GET_ITEM(epochs, known - 1)) != leader_epoch) return 0;

    if (crc32c(batch + CRC_START, (size_t)(size - CRC_START)) != get32(batch + CRC_AT)) return 0;
    Summary summary;
    int is_well_formed = summarize_batch(batch, size, attributes & CODEC_MASK, count, budget, &summary);
    if (is_well_formed <= 0) return is_well_formed;
    int64_t timestamp = summary.largest_timestamp;
    if (!summary.is_sequential || !fits(log, segment, size, timestamp, last)) return 0;

    PyObject *files = SLOT(segment, in_segment.files);
    if (SLOT(files, in_files.newest) != segment) {
        PyObject *done = PyObject_CallMethod(files, "used", "O", segment);
        if (!done) return -1;
        Py_DECREF(done);
    }
    uint8_t sent_header[BATCH_HEADER];
    memcpy(sent_header, batch, BATCH_HEADER);
    if ((int64_t)get64(batch + MAX_TIMESTAMP_AT) != timestamp) {
        /* Sarama always sends -1. */
        put64(batch + MAX_TIMESTAMP_AT, (uint64_t)timestamp);
        put32(batch + CRC_AT, crc32c(batch + CRC_START, (size_t)(size - CRC_START)));
    }
    put64(batch, (uint64_t)first);
    put32(batch + EPOCH_AT, (uint32_t)leader_epoch);
    int64_t position = number_in(segment, in_segment.size, 0);
    int is_written = write_batch(segment, (int)number_in(file, in_file.descriptor, -1), batch, size, position);
    if (is_written <= 0) {
        memcpy(batch, sent_header, BATCH_HEADER);
        return is_written;
    }
    if (note_in_segment(log, segment, size, timestamp, last) < 0) return -1;
    if (producer && note_sequence(producer, batch, first, last) < 0) return -1;
    if (set_slot(log, in_log.has_changed, Py_NewRef(Py_True)) < 0) return -1;
    if (set_number(log, in_log.written_batches, number_in(log, in_log.written_batches, 0) + 1) < 0) return -1;
    if (set_number(log, in_log.end_offset, last + 1) < 0) return -1;
    *first_offset = first;
    return 1;
}

static PyObject *append(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (count != 4 || !types.log || !PyObject_TypeCheck(args[0], types.log)) {
        PyErr_SetString(PyExc_TypeError, "append needs a log, a batch, a leader epoch and a budget");
        return NULL;
    }
    int64_t leader_epoch = PyLong_AsLongLong(args[2]);
    if (leader_epoch == -1 && PyErr_Occurred()) return NULL;
    Py_buffer batch;
    if (PyObject_GetBuffer(args[1], &batch, PyBUF_WRITABLE) < 0) {
        /* Memory that cannot be changed. */
        PyErr_Clear();
        Py_RETURN_NONE;
    }
    int64_t first;
    int is_written = append_batch(args[0], batch.buf, batch.len, leader_epoch, args[3], &first);
    PyBuffer_Release(&batch);
    if (is_written < 0) return NULL;
    if (is_written == 0) Py_RETURN_NONE;
    return PyLong_FromLongLong(first);
}

/* The classes of the objects above, in the order of `corral/kafka/log/partition_log.py`. */
static PyObject *use_log_classes(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *log, *segments, *segment, *index, *rules, *epochs, *producers, *producer, *config, *file, *files;
    PyObject *file_system, *largest_timestamp, *written_batch, *decompress;
    if (!PyArg_ParseTuple(args, "OOOOOOOOOOOOOOO", &log, &segments, &segment, &index, &rules, &epochs, &producers,
                          &producer, &config, &file, &files, &file_system, &largest_timestamp, &written_batch,
                          &decompress))
        return NULL;
    if (FIND_SLOTS(log, in_log) || FIND_SLOTS(segments, in_segments) || FIND_SLOTS(segment, in_segment) ||
        FIND_SLOTS(index, in_index) || FIND_SLOTS(rules, in_rules) || FIND_SLOTS(epochs, in_epochs) ||
        FIND_SLOTS(producers, in_producers) || FIND_SLOTS(producer, in_producer) || FIND_SLOTS(config, in_config) ||
        FIND_SLOTS(file, in_file) || FIND_SLOTS(files, in_files))
        return NULL;
    types.log = (PyTypeObject *)Py_NewRef(log);
    types.file_system = Py_NewRef(file_system);
    types.largest_timestamp = (PyTypeObject *)Py_NewRef(largest_timestamp);
    types.written_batch = (PyTypeObject *)Py_NewRef(written_batch);
    types.decompress = Py_NewRef(decompress);
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"append", (PyCFunction)(void (*)(void))append, METH_FASTCALL,
     "Append a batch to a log. Returns its first offset, or None if Python has to do it."},
    {"use_log_classes", use_log_classes, METH_VARARGS, "Tell the module the classes that logs consist of."},
    {NULL},
};

int add_append(PyObject *module) { return PyModule_AddFunctions(module, methods); }
