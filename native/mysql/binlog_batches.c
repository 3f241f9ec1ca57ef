/* Decodes many small transactions of a binlog dump: `BatchDecoder._read` in `corral/mysql/binlog/batches.py`.
 * Tables and the values of rows are left to Python. */
#include "common/checksums.h"

#include <inttypes.h>

enum { QUERY = 2, XID = 16, TABLE_MAP = 19, ROWS_QUERY = 29, GTID = 33, ANONYMOUS_GTID = 34 };
enum { ANNOTATE_ROWS = 160, MARIADB_GTID = 162, NOT_ORDINARY = 0x01 | 0x40 | 0x80 };
enum { PACKET_BYTES = 5, HEADER_BYTES = 19, TABLE_ID_BYTES = 6, UUID_BYTES = 16, LARGE_EVENT = 4096 };
enum { TYPE_AT = 4, SERVER_ID_AT = 5, SIZE_AT = 9, POSITION_AT = 13, FLAGS_AT = 17 };
enum { CRC_RESIDUE = 0x2144DF1C };

typedef enum { FAILED = -1, UNUSUAL, TAKEN } Outcome;

static PyTypeObject *header_class;
static PyObject *rows_types, *ending_errors;

typedef struct {
    const uint8_t *data;
    Py_ssize_t size; /* without the checksum */
} Event;

typedef struct {
    PyObject *decode_rows, *map_table, *tables, *layouts, *file;
    int by_gtids;
    PyObject *transactions;
    PyObject *transaction, *changes; /* NULL between transactions */
    bool needs_begin;
    Event last_map;
    /* What the next GTID must be. The origin is MySQL's UUID or MariaDB's domain. */
    const uint8_t *origin;
    uint8_t start_type;
    uint64_t next_number;
    char uuid[2 * UUID_BYTES + 5];
    uint32_t offset, latest_s;
} Batch;

static uint64_t little_endian(const uint8_t *p, int size) {
    uint64_t value = 0;
    while (size--) value = value << 8 | p[size];
    return value;
}

static PyObject *number_at(Event event, int at, int size) {
    return PyLong_FromUnsignedLongLong(little_endian(event.data + at, size));
}

static PyObject *bytes_of(Event event) { return PyBytes_FromStringAndSize((const char *)event.data, event.size); }

static void write_uuid(char *text, const uint8_t *uuid) {
    for (int i = 0; i < UUID_BYTES; i++)
        text += sprintf(text, i >= 4 && i <= 10 && i % 2 == 0 ? "-%02x" : "%02x", uuid[i]);
}

/* Notes a GTID. False if it does not follow the one before. */
static bool follow_gtid(Batch *batch, Event event, const uint8_t *origin, size_t origin_size, uint64_t number) {
    if (Py_SIZE(batch->transactions) && (event.data[TYPE_AT] != batch->start_type || number != batch->next_number ||
                                         !number || memcmp(origin, batch->origin, origin_size)))
        return false;
    batch->start_type = event.data[TYPE_AT];
    batch->origin = origin;
    batch->next_number = number + 1;
    return true;
}

/* Writes the GTID of an event that begins an ordinary transaction. Returns its length: 0 for none, -1 if unusual. */
static int read_gtid(Batch *batch, Event event, char *text) {
    const uint8_t *data = event.data;
    if (data[TYPE_AT] == MARIADB_GTID && event.size >= 32 && !(data[31] & NOT_ORDINARY)) {
        uint64_t number = little_endian(data + 19, 8), domain = little_endian(data + 27, 4);
        if (!follow_gtid(batch, event, data + 27, 4, number)) return -1;
        return sprintf(text, "%" PRIu64 "-%" PRIu64 "-%" PRIu64, domain, little_endian(data + SERVER_ID_AT, 4), number);
    }
    if (data[TYPE_AT] == GTID && event.size >= 44) {
        uint64_t number = little_endian(data + 36, 8);
        if (!follow_gtid(batch, event, data + 20, UUID_BYTES, number)) return -1;
        if (!Py_SIZE(batch->transactions)) write_uuid(batch->uuid, data + 20);
        return sprintf(text, "%s:%" PRIu64, batch->uuid, number);
    }
    return data[TYPE_AT] == ANONYMOUS_GTID && event.size >= 44 && !batch->by_gtids ? 0 : -1;
}

static Outcome begin_transaction(Batch *batch, Event event) {
    char text[64];
    int length = read_gtid(batch, event, text);
    if (length < 0) return UNUSUAL;
    batch->needs_begin = event.data[TYPE_AT] != MARIADB_GTID;
    batch->latest_s = Py_MAX(batch->latest_s, (uint32_t)little_endian(event.data, 4));
    PyObject *new = batch->transaction = new_object(in_binlog_transaction.type);
    if (!new || !(batch->changes = PyList_New(0)) ||
        set_slot(new, in_binlog_transaction.gtid,
                 length ? PyUnicode_FromStringAndSize(text, length) : Py_NewRef(Py_None)) < 0)
        return FAILED;
    PyObject *id = batch->by_gtids ? Py_NewRef(SLOT(new, in_binlog_transaction.gtid))
                                   : PyUnicode_FromFormat("%U:%u", batch->file,
                                                          (unsigned)little_endian(event.data + POSITION_AT, 4));
    if (set_slot(new, in_binlog_transaction.id, id) < 0) return FAILED;
    set_slot(new, in_binlog_transaction.file, Py_NewRef(batch->file));
    set_slot(new, in_binlog_transaction.thread, Py_NewRef(Py_None));
    /* The highest bit says that the time of the first commit follows. */
    PyObject *committed_at = batch->needs_begin && event.size >= 68
                                 ? PyLong_FromUnsignedLongLong(little_endian(event.data + 61, 7) & ~(1ULL << 55))
                                 : Py_NewRef(Py_None);
    return set_slot(new, in_binlog_transaction.committed_at_us, committed_at) < 0 ? FAILED : TAKEN;
}

static Outcome take_begin(Batch *batch, Event event) {
    if (event.data[TYPE_AT] != QUERY || event.size < HEADER_BYTES + 4 ||
        memcmp(event.data + event.size - 6, "\0BEGIN", 6))
        return UNUSUAL;
    batch->needs_begin = false;
    return set_slot(batch->transaction, in_binlog_transaction.thread, number_at(event, HEADER_BYTES, 4)) < 0 ? FAILED
                                                                                                             : TAKEN;
}

static Outcome take_table_map(Batch *batch, Event event) {
    Event last = batch->last_map;
    if (event.size == last.size &&
        !memcmp(event.data + HEADER_BYTES, last.data + HEADER_BYTES, (size_t)event.size - HEADER_BYTES))
        return TAKEN;
    batch->last_map = event;
    PyObject *data = bytes_of(event), *result = data ? PyObject_CallOneArg(batch->map_table, data) : NULL;
    Py_XDECREF(data);
    if (!result) return FAILED;
    Py_DECREF(result);
    return TAKEN;
}

static PyObject *header_of(Event event) {
    static const int bounds[] = {0, TYPE_AT, SERVER_ID_AT, SIZE_AT, POSITION_AT, FLAGS_AT, HEADER_BYTES};
    PyObject *fields[6];
    for (int i = 0; i < 6; i++) fields[i] = number_at(event, bounds[i], bounds[i + 1] - bounds[i]);
    return take_named_tuple(header_class, fields, 6);
}

/* Borrowed, and so is the table. NULL, perhaps with an exception, unless the last such event had the same layout. */
static PyObject *known_layout(Batch *batch, Event event, PyObject **table) {
    if (event.size < HEADER_BYTES + TABLE_ID_BYTES) return NULL;
    PyObject *id = bytes_of((Event){event.data + HEADER_BYTES, TABLE_ID_BYTES});
    *table = id ? PyDict_GetItemWithError(batch->tables, id) : NULL;
    Py_XDECREF(id);
    if (!*table) return NULL;
    PyObject *items[] = {Py_NewRef(*table), number_at(event, TYPE_AT, 1)}, *key = take_tuple(items, 2);
    PyObject *layout = key ? PyDict_GetItemWithError(batch->layouts, key) : NULL;
    Py_XDECREF(key);
    if (!layout || !PyTuple_Check(layout) || Py_SIZE(layout) != LAYOUT_ITEMS) return NULL;
    PyObject *head = PyTuple_GET_ITEM(layout, LAYOUT_HEAD);
    bool is_same = PyBytes_Check(head) && HEADER_BYTES + Py_SIZE(head) <= event.size &&
                   !memcmp(event.data + HEADER_BYTES, PyBytes_AS_STRING(head), (size_t)Py_SIZE(head));
    return is_same ? layout : NULL;
}

/* `Decoder._rows`, which is called for a new layout. */
static PyObject *rows_of(Batch *batch, Event event, PyObject *header, PyObject *data) {
    PyObject *table = NULL, *layout = known_layout(batch, event, &table);
    if (!layout) return PyErr_Occurred() ? NULL : PyObject_CallFunctionObjArgs(batch->decode_rows, header, data, NULL);
    PyObject *new = new_object(in_binlog_rows.type);
    if (!new) return NULL;
    set_slot(new, in_binlog_rows.header, Py_NewRef(header));
    set_slot(new, in_binlog_rows.table, Py_NewRef(table));
    set_slot(new, in_binlog_rows.data, Py_NewRef(data));
    set_slot(new, in_binlog_rows.change, Py_NewRef(PyTuple_GET_ITEM(layout, LAYOUT_CHANGE)));
    set_slot(new, in_binlog_rows.checks_foreign_keys, Py_NewRef(PyTuple_GET_ITEM(layout, LAYOUT_CHECKS)));
    set_slot(new, in_binlog_rows.logs_cascades, Py_NewRef(PyTuple_GET_ITEM(layout, LAYOUT_CASCADES)));
    set_slot(new, in_binlog_rows.has_all_columns, Py_NewRef(PyTuple_GET_ITEM(layout, LAYOUT_FULL)));
    uint32_t offset = (uint32_t)(little_endian(event.data + POSITION_AT, 4) - little_endian(event.data + SIZE_AT, 4));
    PyObject *end = PyLong_FromSsize_t(event.size), *args[] = {data, PyTuple_GET_ITEM(layout, LAYOUT_START), end};
    if (!end || set_number(new, in_binlog_rows.offset, offset) < 0 ||
        set_slot(new, in_binlog_rows.rows, PyObject_Vectorcall(PyTuple_GET_ITEM(layout, LAYOUT_READ), args, 3, NULL)) <
            0)
        Py_CLEAR(new);
    Py_XDECREF(end);
    return new;
}

static Outcome take_rows(Batch *batch, Event event) {
    PyObject *header = header_of(event), *data = header ? bytes_of(event) : NULL;
    PyObject *rows = data ? rows_of(batch, event, header, data) : NULL;
    bool is_taken = rows && (rows == Py_None || PyList_Append(batch->changes, rows) == 0);
    Py_XDECREF(rows);
    Py_XDECREF(data);
    Py_XDECREF(header);
    return is_taken ? TAKEN : FAILED;
}

static Outcome end_transaction(Batch *batch, Event event) {
    PyObject *items[] = {batch->transaction, batch->changes}, *pair = take_tuple(items, 2);
    batch->transaction = batch->changes = NULL;
    bool is_taken = pair && PyList_Append(batch->transactions, pair) == 0;
    Py_XDECREF(pair);
    batch->offset = (uint32_t)little_endian(event.data + POSITION_AT, 4);
    return is_taken ? TAKEN : FAILED;
}

static Outcome take_event(Batch *batch, Event event) {
    uint8_t type = event.data[TYPE_AT];
    if (!batch->transaction) return begin_transaction(batch, event);
    if (batch->needs_begin) return take_begin(batch, event);
    if (type == TABLE_MAP) return take_table_map(batch, event);
    if (type == XID) return end_transaction(batch, event);
    if (memchr(PyBytes_AS_STRING(rows_types), type, (size_t)Py_SIZE(rows_types))) return take_rows(batch, event);
    return type == ROWS_QUERY || type == ANNOTATE_ROWS ? TAKEN : UNUSUAL;
}

/* Moves `at` behind the last whole transaction. */
static Outcome take_packets(Batch *batch, const uint8_t *data, Py_ssize_t *at, Py_ssize_t end, int checksum_size) {
    for (Py_ssize_t next = *at; end - next >= PACKET_BYTES + HEADER_BYTES;) {
        const uint8_t *packet = data + next, *event = packet + PACKET_BYTES;
        uint64_t size = little_endian(event + SIZE_AT, 4);
        if (packet[4] || size > LARGE_EVENT || size < (uint64_t)(HEADER_BYTES + checksum_size) ||
            little_endian(packet, 3) != size + 1 || (next += PACKET_BYTES + (Py_ssize_t)size) > end)
            break;
        uint32_t crc = 0;
        if (checksum_size && extend_crc32(event, (size_t)size, &crc) < 0) return FAILED;
        if (checksum_size && crc != CRC_RESIDUE) break;
        Outcome outcome = take_event(batch, (Event){event, (Py_ssize_t)size - checksum_size});
        if (outcome != TAKEN) return outcome;
        if (!batch->transaction) *at = next;
    }
    return UNUSUAL;
}

static PyObject *read_binlog_batch(PyObject *module, PyObject *args) {
    (void)module;
    Batch batch = {0};
    PyObject *data;
    Py_ssize_t at, end;
    int has_checksums;
    if (!PyArg_ParseTuple(args, "SnnppUO!O!OO", &data, &at, &end, &batch.by_gtids, &has_checksums, &batch.file,
                          &PyDict_Type, &batch.tables, &PyDict_Type, &batch.layouts, &batch.map_table,
                          &batch.decode_rows))
        return NULL;
    if (!ending_errors) return PyErr_Format(PyExc_RuntimeError, "use_binlog_objects has not been called");
    if (at < 0 || end < 0 || end > Py_SIZE(data))
        return PyErr_Format(PyExc_ValueError, "an offset is outside the data");
    if (!(batch.transactions = PyList_New(0))) return NULL;
    Outcome outcome = take_packets(&batch, (const uint8_t *)PyBytes_AS_STRING(data), &at, end, 4 * has_checksums);
    Py_XDECREF(batch.transaction);
    Py_XDECREF(batch.changes);
    if (outcome == FAILED && !PyErr_ExceptionMatches(ending_errors)) {
        Py_DECREF(batch.transactions);
        return NULL;
    }
    PyErr_Clear();
    return Py_BuildValue("NIIn", batch.transactions, batch.offset, batch.latest_s, at);
}

static PyObject *use_binlog_objects(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *header, *types, *errors;
    if (!PyArg_ParseTuple(args, "O!SO", &PyType_Type, &header, &types, &errors)) return NULL;
    header_class = (PyTypeObject *)Py_NewRef(header);
    rows_types = Py_NewRef(types);
    ending_errors = Py_NewRef(errors);
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"use_binlog_objects", use_binlog_objects, METH_VARARGS,
     "Take Header, the types of events with rows, and the errors that only end a batch."},
    {"read_binlog_batch", read_binlog_batch, METH_VARARGS,
     "The fields of a Batch, and the offset after its last transaction."},
    {NULL},
};

int add_binlog_batches(PyObject *module) { return PyModule_AddFunctions(module, methods); }
