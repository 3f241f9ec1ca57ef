/* Reads the TLS connections of a broker's clients; see `corral/kafka/server/network/turn.py`.
 *
 * Each read does what `TlsTransport._receive` does for a connection without an incomplete request. Python reads the
 * other connections, and meets each error again.
 */
#include "broker/frames.h"
#include "broker/produce.h"
#include "common/stream.h"
#include "threads/data_threads.h"

enum {
    SLOT_BYTES = 16 << 10, /* of the turn's buffer, for each connection. The rest of a longer read comes later. */
    DIRECT_READS = 8,      /* After a turn with only one connection, so many reads do not wait for others. */
};

typedef struct {
    PyObject *connection;
    Stream *stream; /* NULL if Python has to read. The transport keeps it until a later turn. */
    uint8_t *data;
    size_t size;
    int64_t request_bytes_max;
    Then then;
    bool is_incomplete; /* It has brought only the start of a request, which the stream keeps. */
} Reading;

static PyObject *transport_of(PyObject *connection) {
    return SLOT(SLOT(connection, in_kafka_connection.output), in_transport_output.transport);
}

static Reading plan_reading(PyObject *connection, uint8_t *data) {
    PyObject *transport = transport_of(connection);
    bool is_usual = SLOT(connection, in_kafka_connection.own) == Py_None &&
                    is_set(transport, in_tls_transport.is_reading) &&
                    !int_in(transport, in_tls_transport.awaited_bytes);
    return (Reading){
        .connection = connection,
        .stream = is_usual ? (Stream *)SLOT(transport, in_tls_transport.stream) : NULL,
        .data = data,
        .request_bytes_max = int_in(connection, in_kafka_connection.request_bytes_max),
        .then = PERHAPS_MORE,
    };
}

/* Continues a reading in `data`, which has `capacity` bytes. It needs no GIL.
 *
 * Kafka's Java client sends two records of TLS for each partition, so a read often ends within a small request. Its
 * start goes back to the stream, and the connection sees only the whole request. */
static void read_more(Reading *reading, uint8_t *data, size_t capacity) {
    Stream *stream = reading->stream;
    reading->size +=
        read_stream(stream, stream->socket, data + reading->size, capacity - reading->size, &reading->then);
    if (reading->size < FRAME_SIZE_BYTES || (reading->then != BETWEEN_RECORDS && reading->then != ALL_READ)) return;
    int64_t size = get32(data), missing = FRAME_SIZE_BYTES + size - (int64_t)reading->size;
    if (missing <= 0 || size > Py_MIN(reading->request_bytes_max, SLOT_BYTES - FRAME_SIZE_BYTES)) return;
    /* OpenSSL may hold a part of what is missing. */
    if (!unread_stream(stream, data, reading->size, reading->then == BETWEEN_RECORDS ? (int)missing : 0)) return;
    reading->size = 0;
    reading->then = ALL_READ;
    reading->is_incomplete = true;
}

/* What threads can do in one hand-over: the responses of the last turn, and the requests of this one. */
typedef struct {
    int writing_count, reading_count;
    Writing writings[UNSENT_MAX];
    Reading readings[TOGETHER_MAX];
} Exchange;

/* It needs no GIL. The responses come first, because clients wait for them. */
static void write_or_read(void *argument, int index) {
    Exchange *exchange = argument;
    if (index < exchange->writing_count) {
        write_record(&exchange->writings[index]);
        return;
    }
    Reading *reading = &exchange->readings[index - exchange->writing_count];
    if (reading->stream) read_more(reading, reading->data, SLOT_BYTES);
}

/* Whether there is anything to handle. */
static bool note_reading(const Reading *reading) {
    if (reading->is_incomplete) set_flag(reading->connection, in_kafka_connection.was_active, true);
    return reading->size || reading->then != ALL_READ;
}

/* Brings all that a connection has sent into the shared buffer. Returns -1 with an exception. */
static int complete_reading(Reading *reading, PyObject *shared) {
    Py_buffer buffer;
    if (PyObject_GetBuffer(shared, &buffer, PyBUF_WRITABLE) < 0) return -1;
    if (reading->size) memcpy(buffer.buf, reading->data, reading->size);
    if (reading->then == PERHAPS_MORE) read_more(reading, buffer.buf, (size_t)buffer.len);
    PyBuffer_Release(&buffer);
    return 0;
}

/* Handles the requests of one connection. Returns -1 with an exception. */
static int deliver(Reading *reading) {
    PyObject *connection = reading->connection;
    if (!reading->stream) return drop_result(PyObject_CallMethod(transport_of(connection), "_receive", NULL));
    if (reading->stream->is_closed) return 0;
    PyObject *shared = shared_buffer(connection);
    int status = shared ? complete_reading(reading, shared) : -1;
    if (!status && note_reading(reading) && reading->size) {
        PyObject *count = PyLong_FromSize_t(reading->size);
        /* Only `buffer_updated` lends a connection to a network thread. */
        status = !count ? -1
                 : reading->size < SLOT_BYTES
                     ? handle_received(connection, shared, count)
                     : drop_result(PyObject_CallMethodOneArg(connection, names.buffer_updated, count));
        Py_XDECREF(count);
    }
    Py_XDECREF(shared);
    return status;
}

/* Lets the transport go on, unless all that has arrived was handled. Returns -1 with an exception. */
static int end_reading(const Reading *reading) {
    if (!reading->stream || reading->stream->is_closed || reading->then == ALL_READ) return 0;
    if (reading->then == BETWEEN_RECORDS && SLOT(reading->connection, in_kafka_connection.own) == Py_None) return 0;
    /* A client that has ended or damaged its stream still gets the responses. */
    if (reading->then == PEER_LEFT && drop_result(PyObject_CallMethod(reading->connection, "_send_deferred", NULL)) < 0)
        return -1;
    return drop_result(PyObject_CallMethod(transport_of(reading->connection), "_continue_after", "ni",
                                           (Py_ssize_t)reading->size, (int)reading->then));
}

/* Whether a read has brought exactly one Produce request, which may be handled now. */
static bool has_one_produce(const Reading *reading) {
    int64_t size = (int64_t)reading->size - FRAME_SIZE_BYTES;
    if (size < 2 || reading->then == PERHAPS_MORE || reading->stream->is_closed) return false;
    if (get32(reading->data) != size || get16(reading->data + FRAME_SIZE_BYTES) ||
        size > int_in(reading->connection, in_kafka_connection.request_bytes_max))
        return false;
    int is_due = may_handle(reading->connection, true);
    if (is_due < 0) PyErr_Clear(); /* `deliver` meets it again. */
    return is_due > 0;
}

/* Handles the first readings together, if they are Produce requests. Returns how many are done; at least one. */
static int handle_next(PyObject *turn, uint8_t *bytes, Reading *readings, int count) {
    PyObject *context = Py_NewRef(SLOT(turn, in_turn.produce_context));
    WaitingProduce requests[TOGETHER_MAX];
    int found = 0;
    for (; context != Py_None && found < count && has_one_produce(&readings[found]); found++) {
        Py_ssize_t start = readings[found].data - bytes, end = start + (Py_ssize_t)readings[found].size;
        requests[found] = (WaitingProduce){readings[found].connection, start + FRAME_SIZE_BYTES, end, false};
    }
    int passed = found > 1 ? produce_together(context, SLOT(turn, in_turn.buffer), bytes, requests, found) : 0;
    Py_DECREF(context);
    for (int i = 0; i < Py_MAX(passed, 1); i++)
        if (!(passed && requests[i].is_handled) && deliver(&readings[i]) < 0) fail_connection(readings[i].connection);
    return Py_MAX(passed, 1);
}

/* Writes and reads. Returns whether threads were wanted. One of the lists has a connection. */
static bool run_exchange(Exchange *exchange, PyObject *unsent, PyObject *readable, uint8_t *bytes) {
    exchange->writing_count = unsent == Py_None ? 0 : plan_writings(unsent, exchange->writings);
    exchange->reading_count = (int)PyList_GET_SIZE(readable);
    for (int i = 0; i < exchange->reading_count; i++)
        exchange->readings[i] = plan_reading(PyList_GET_ITEM(readable, i), bytes + i * SLOT_BYTES);

    PyObject *first = PyList_GET_ITEM(exchange->reading_count ? readable : unsent, 0);
    PyObject *threads = SLOT(first, in_kafka_connection.threads);
    int count = exchange->writing_count + exchange->reading_count;
    bool wants_threads = wants_connections(threads, count);
    bool has_used_threads = run_for_connections(threads, write_or_read, exchange, count);
    int64_t sent = unsent == Py_None ? 0 : finish_writings(unsent, exchange->writings, exchange->writing_count);
    if (has_used_threads) {
        int64_t *counted = ((DataThreads *)threads)->bytes;
        counted[SENDING] += sent;
        for (int i = 0; i < exchange->reading_count; i++) counted[RECEIVING] += (int64_t)exchange->readings[i].size;
    }
    return wants_threads;
}

static void handle_readings(PyObject *turn, uint8_t *bytes, Reading *readings, int all) {
    /* A connection without news would separate Produce requests. */
    int count = 0;
    for (int i = 0; i < all; i++)
        if (note_reading(&readings[i])) readings[count++] = readings[i];
    for (int i = 0; i < count;) i += handle_next(turn, bytes, &readings[i], count - i);
    for (int i = 0; i < count; i++)
        if (end_reading(&readings[i]) < 0) fail_connection(readings[i].connection);
}

/* Lets the event loop call `serve_turn` when it has polled. Returns -1 with an exception. */
static int schedule_turn(PyObject *turn, PyObject *connection) {
    if (is_set(turn, in_turn.is_scheduled)) return 0;
    PyObject *loop = SLOT(connection, in_kafka_connection.loop);
    if (drop_result(PyObject_CallMethodObjArgs(loop, names.call_soon, broker.serve_turn, turn, NULL)) < 0) return -1;
    set_flag(turn, in_turn.is_scheduled, true);
    return 0;
}

/* Responses that wait for threads go with the next turn's reads, which saves one of two hand-overs. Returns -1 with an
 * exception. */
static int schedule_unsent(PyObject *turn) {
    PyObject *unsent = SLOT(turn, in_turn.unsent);
    if (unsent == Py_None) return 0;
    return PyList_GET_SIZE(unsent) ? schedule_turn(turn, PyList_GET_ITEM(unsent, 0))
                                   : set_slot(turn, in_turn.unsent, Py_NewRef(Py_None));
}

/* Returns -1 with an exception. */
static int serve_lists(PyObject *turn, PyObject *readable, uint8_t *bytes) {
    PyObject *next_unsent = PyList_New(0);
    if (!next_unsent) return -1;
    PyObject *unsent = Py_NewRef(SLOT(turn, in_turn.unsent));
    set_slot(turn, in_turn.unsent, Py_NewRef(Py_None));
    Exchange exchange;
    bool uses_threads = run_exchange(&exchange, unsent, readable, bytes);
    Py_DECREF(unsent);
    if (uses_threads) set_slot(turn, in_turn.unsent, Py_NewRef(next_unsent));
    Py_DECREF(next_unsent);
    handle_readings(turn, bytes, exchange.readings, exchange.reading_count);
    if (schedule_unsent(turn) < 0) return -1;
    return set_number(turn, in_turn.direct_reads, exchange.reading_count == 1 && !uses_threads ? DIRECT_READS : 0);
}

static PyObject *serve(PyObject *turn) {
    if (!PyList_GET_SIZE(SLOT(turn, in_turn.readable)) && SLOT(turn, in_turn.unsent) == Py_None) Py_RETURN_NONE;
    Py_buffer buffer;
    if (PyObject_GetBuffer(SLOT(turn, in_turn.buffer), &buffer, PyBUF_WRITABLE) < 0) return NULL;
    PyObject *connections = Py_NewRef(SLOT(turn, in_turn.readable));
    int status = set_slot(turn, in_turn.readable, PyList_New(0));
    if (!status && buffer.len < PyList_GET_SIZE(connections) * SLOT_BYTES) {
        PyErr_SetString(PyExc_ValueError, "the buffer of the turn is too small");
        status = -1;
    }
    if (!status) status = serve_lists(turn, connections, buffer.buf);
    Py_DECREF(connections);
    PyBuffer_Release(&buffer);
    return status < 0 ? NULL : Py_NewRef(Py_None);
}

static PyObject *serve_turn(PyObject *module, PyObject *turn) {
    (void)module;
    set_flag(turn, in_turn.is_scheduled, false);
    return serve(turn);
}

static PyObject *join_turn(PyObject *turn, PyObject *connection) {
    PyObject *readable = SLOT(turn, in_turn.readable);
    Py_ssize_t count = PyList_GET_SIZE(readable);
    /* Two reads of one connection could overtake each other. */
    for (Py_ssize_t i = 0; i < count; i++)
        if (PyList_GET_ITEM(readable, i) == connection) Py_RETURN_NONE;
    if (schedule_turn(turn, connection) < 0 || PyList_Append(readable, connection) < 0) return NULL;
    return count + 1 < TOGETHER_MAX ? Py_NewRef(Py_None) : serve(turn);
}

static PyObject *read_connection(PyObject *module, PyObject *connection) {
    (void)module;
    PyObject *turn = SLOT(connection, in_kafka_connection.turn);
    if (!int_in(turn, in_turn.direct_reads)) return join_turn(turn, connection);
    if (add_to(turn, in_turn.direct_reads, -1) < 0) return NULL;
    Reading reading = plan_reading(connection, NULL);
    if (deliver(&reading) < 0 || end_reading(&reading) < 0) fail_connection(connection);
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"read_connection", read_connection, METH_O,
     "read_connection(connection): read a readable TLS connection, at once or with the others of its Turn."},
    {"serve_turn", serve_turn, METH_O,
     "serve_turn(turn): send the waiting responses, and serve the readable connections."},
    {NULL},
};

int add_turn(PyObject *module) { return PyModule_AddFunctions(module, methods); }
