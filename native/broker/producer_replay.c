/* Rebuilds the state of a log's producers from a segment; see `corral/kafka/log/producer_state/replay.py`.
 *
 * Reading the segment needs no GIL. It omits the batches that leave no trace in a producer's state.
 */
#include "broker/producer_state.h"
#include "broker/wire.h"
#include "records/segment_reader.h"

enum {
    STEP_BATCHES = 1 << 13, /* Replaying them holds the GIL for about 2 ms. */
    MARKER_BYTES = 78,
};

/* The header of a batch, or a whole marker. */
typedef struct {
    uint8_t data[MARKER_BYTES];
    bool is_superseded;
} Selected;

/* The latest batches of a producer that have one epoch, and are all in one transaction or all in none. */
typedef struct {
    uint64_t id_plus_one; /* 0: the slot is free */
    uint32_t kind;        /* 0 after a marker */
    uint32_t followers;   /* the batches after the first one, which may begin a transaction and always stays */
    uint16_t latest[KEPT_BATCHES];
} Run;

typedef struct {
    Selected *selected;
    size_t count, capacity;
    Run *runs;
    size_t run_slots; /* a power of two */
} Selection;

static Run *run_of(Selection *selection, uint64_t producer_id) {
    size_t mask = selection->run_slots - 1, at = (size_t)(producer_id * 0x9E3779B97F4A7C15u >> 32) & mask;
    while (selection->runs[at].id_plus_one && selection->runs[at].id_plus_one != producer_id + 1) at = (at + 1) & mask;
    selection->runs[at].id_plus_one = producer_id + 1;
    return &selection->runs[at];
}

static void select_batch(Selection *selection, const RecordBatch *batch) {
    bool is_marker = batch->attributes & BATCH_CONTROL;
    Selected *entry = &selection->selected[selection->count];
    memcpy(entry->data, batch->data, is_marker ? MARKER_BYTES : BATCH_HEADER_BYTES);
    entry->is_superseded = false;
    Run *run = run_of(selection, (uint64_t)batch->producer_id);
    uint32_t epoch = (uint16_t)batch->producer_epoch;
    uint32_t kind = is_marker ? 0 : epoch << 8 | (batch->attributes & BATCH_TRANSACTIONAL) | 1;
    if (!kind || kind != run->kind) {
        run->kind = kind;
        run->followers = 0;
    } else {
        uint16_t *oldest = &run->latest[run->followers % KEPT_BATCHES];
        if (run->followers++ >= KEPT_BATCHES) selection->selected[*oldest].is_superseded = true;
        *oldest = (uint16_t)selection->count;
    }
    selection->count++;
}

/* Stops before a control batch that is not a usual marker. */
static void select_batches(SegmentReader *reader, Selection *selection) {
    for (StoredBatch stored; selection->count < selection->capacity && read_header(reader, &stored);
         reader->position += stored.size) {
        bool is_control = stored.attributes & BATCH_CONTROL, is_commit;
        RecordBatch batch;
        if (is_control && (stored.size != MARKER_BYTES || !read_stored_batch(reader, &stored))) return;
        if (!read_batch((uint8_t *)stored.data, stored.size, &batch)) return;
        if (is_control && read_marker(&batch, &is_commit) < 0) return;
        if (batch.producer_id >= 0) select_batch(selection, &batch);
    }
}

/* The batch's producer, borrowed. It is added if it is new. */
static PyObject *producer_of(PyObject *producers, PyObject *producer_type, const RecordBatch *batch) {
    PyObject *by_id = SLOT(producers, in_producers.by_id), *id = INT(batch->producer_id);
    PyObject *producer = id ? PyDict_GetItemWithError(by_id, id) : NULL;
    if (!producer && !PyErr_Occurred()) {
        PyObject *added = PyObject_CallNoArgs(producer_type);
        producer = added && PyDict_SetItem(by_id, id, added) == 0 ? added : NULL;
        Py_XDECREF(added);
    }
    Py_XDECREF(id);
    return producer;
}

/* `Producers.aborted`, as an entry of the transaction index. */
static void write_aborted(WireWriter *index, PyObject *producers, const RecordBatch *marker, int64_t first_offset) {
    Py_ssize_t at = 0;
    PyObject *oldest_start;
    bool is_any_open = PyDict_Next(SLOT(producers, in_producers.open), &at, NULL, &oldest_start);
    write_int16(index, 0); /* version */
    write_int64(index, marker->producer_id);
    write_int64(index, first_offset);
    write_int64(index, marker->base_offset);
    write_int64(index, is_any_open ? int_of(oldest_start) : marker->base_offset + 1);
}

/* Returns the entries of the transaction index. */
static PyObject *replay(PyObject *producers, PyObject *producer_type, const Selection *selection) {
    WireWriter index = {{NULL}};
    for (Selected *entry = selection->selected; entry < selection->selected + selection->count; entry++) {
        RecordBatch batch;
        if (entry->is_superseded || !read_batch(entry->data, PY_SSIZE_T_MAX, &batch)) continue;
        PyObject *producer = producer_of(producers, producer_type, &batch);
        int64_t first_offset = producer ? number_in(producer, in_producer.transaction_start, -1) : -1;
        if (!producer || note_in_producer(producers, producer, &batch) < 0) index.has_failed = true;
        bool is_commit = true;
        if (batch.attributes & BATCH_CONTROL) read_marker(&batch, &is_commit);
        if (!is_commit && first_offset >= 0) write_aborted(&index, producers, &batch, first_offset);
        if (index.has_failed) break;
    }
    return take_written(&index);
}

static PyObject *replay_producers(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *producers, *producer_type, *index = NULL;
    SegmentReader reader = {0};
    if (!PyArg_ParseTuple(args, "OOiLL", &producers, &producer_type, &reader.descriptor, &reader.position, &reader.end))
        return NULL;
    int64_t batches_max = Py_MAX(reader.end - reader.position, 0) / BATCH_HEADER_BYTES + 1;
    Selection selection = {.capacity = (size_t)Py_MIN(batches_max, STEP_BATCHES), .run_slots = 1};
    while (selection.run_slots < 2 * selection.capacity) selection.run_slots *= 2;
    selection.selected = PyMem_RawMalloc(selection.capacity * sizeof(Selected));
    selection.runs = PyMem_RawCalloc(selection.run_slots, sizeof(Run));
    if (selection.selected && selection.runs) {
        PyThreadState *thread = PyEval_SaveThread();
        select_batches(&reader, &selection);
        close_reader(&reader);
        PyEval_RestoreThread(thread);
        index = replay(producers, producer_type, &selection);
    } else {
        PyErr_NoMemory();
    }
    PyMem_RawFree(selection.selected);
    PyMem_RawFree(selection.runs);
    return index ? TUPLE(INT(reader.position), index) : NULL;
}

static PyMethodDef methods[] = {
    {"replay_producers", replay_producers, METH_VARARGS,
     "replay_producers(producers, Producer, descriptor, position, end): replays some batches. Returns the position "
     "reached, and the entries of the transaction index."},
    {NULL},
};

int add_producer_replay(PyObject *module) { return PyModule_AddFunctions(module, methods); }
