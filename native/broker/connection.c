#include "broker/connection.h"

#include <unistd.h>

#include "broker/request_metrics.h"

enum { SHORT_WRITE_BYTES = 64 << 10 };

int get_received(PyObject *const *args, int flags, Py_buffer *data, Py_ssize_t *start, Py_ssize_t *end) {
    *start = PyLong_AsSsize_t(args[1]);
    *end = PyLong_AsSsize_t(args[2]);
    if (PyErr_Occurred() || PyObject_GetBuffer(args[0], data, flags) < 0) return -1;
    if (*start >= 0 && *start <= *end && *end <= data->len) return 0;
    PyBuffer_Release(data);
    PyErr_SetString(PyExc_ValueError, "start and end must be within the data");
    return -1;
}

PyObject *expect_response(PyObject *connection, bool is_produce, PyObject *times, PyObject *begun_ns) {
    PyObject *response = broker.pending_response->tp_alloc(broker.pending_response, 0);
    if (!response) return NULL;
    set_slot(response, in_response.connection, Py_NewRef(connection));
    set_flag(response, in_response.is_produce, is_produce);
    set_slot(response, in_response.parts, Py_NewRef(Py_None));
    set_slot(response, in_response.on_lost, Py_NewRef(Py_None));
    set_slot(response, in_response.times, Py_NewRef(times));
    set_slot(response, in_response.begun_ns, Py_NewRef(begun_ns));
    set_number(response, in_response.handled_ns, 0);
    set_number(response, in_response.throttle_ms, 0);
    if (drop_result(PyObject_CallMethodOneArg(SLOT(connection, in_kafka_connection.pending), names.append, response)) <
        0)
        Py_CLEAR(response);
    return response;
}

int note_handled(PyObject *response) {
    return SLOT(response, in_response.parts) == Py_None ? set_slot(response, in_response.handled_ns, read_timer()) : 0;
}

/* `RequestTimes.answered` */
static int note_answered(PyObject *response) {
    PyObject *times = SLOT(response, in_response.times), *begun_ns = SLOT(response, in_response.begun_ns);
    if (times == Py_None) return 0;
    int64_t total_ns = elapsed_ns(begun_ns), handled_ns = int_in(response, in_response.handled_ns);
    int64_t local_ns = handled_ns ? handled_ns - int_of(begun_ns) : total_ns;
    return total_ns < 0 ? -1 : note_durations(times, local_ns, total_ns - local_ns, 1);
}

int is_output_blocked(PyObject *connection) {
    PyObject *output = SLOT(connection, in_kafka_connection.output);
    if (Py_IS_TYPE(output, broker.socket_output)) return PyObject_Size(SLOT(output, in_socket_output.queue)) > 0;
    PyObject *is_blocked = PyObject_GetAttr(output, names.is_blocked);
    bool is_true = is_blocked == Py_True;
    return drop_result(is_blocked) < 0 ? -1 : is_true;
}

/* The start of `SocketOutput.send`. Returns the parts that are left, a new reference. */
static PyObject *write_short_response(PyObject *output, PyObject *parts) {
    PyObject *part = PySequence_Fast_GET_SIZE(parts) == 1 ? PySequence_Fast_GET_ITEM(parts, 0) : Py_None;
    bool is_bytes = PyBytes_CheckExact(part);
    if (!(is_bytes || PyByteArray_CheckExact(part)) || Py_SIZE(part) > SHORT_WRITE_BYTES ||
        PyObject_Size(SLOT(output, in_socket_output.queue)))
        return Py_NewRef(parts);
    /* The socket does not block, so the GIL is kept: another thread could have it for milliseconds. */
    const char *data = is_bytes ? PyBytes_AS_STRING(part) : PyByteArray_AS_STRING(part);
    ssize_t written = write((int)int_in(output, in_socket_output.socket), data, (size_t)Py_SIZE(part));
    if (written == Py_SIZE(part)) return PyTuple_New(0);
    /* Python meets the same error again, and handles it. */
    return written <= 0 ? Py_NewRef(parts) : TUPLE(PySequence_GetSlice(part, written, Py_SIZE(part)));
}

/* `parts` is a list or a tuple. */
static int send_parts(PyObject *connection, PyObject *parts) {
    PyObject *output = SLOT(connection, in_kafka_connection.output);
    set_flag(connection, in_kafka_connection.was_active, true);
    PyObject *rest = Py_IS_TYPE(output, broker.socket_output) ? write_short_response(output, parts) : Py_NewRef(parts);
    if (!rest) return -1;
    int status = PySequence_Fast_GET_SIZE(rest) ? drop_result(PyObject_CallMethodOneArg(output, names.send, rest)) : 0;
    Py_DECREF(rest);
    return status;
}

int flush_responses(PyObject *connection) {
    if (!PyList_GET_SIZE(SLOT(connection, in_kafka_connection.outgoing))) return 0;
    PyObject *parts = Py_NewRef(SLOT(connection, in_kafka_connection.outgoing));
    int status = set_slot(connection, in_kafka_connection.outgoing, PyList_New(0));
    if (!status) status = send_parts(connection, parts);
    Py_DECREF(parts);
    return status;
}

/* Whether a connection waits for this response only, and has no other work. */
static bool waits_only_for(PyObject *connection, PyObject *response) {
    PyObject *pending = SLOT(connection, in_kafka_connection.pending);
    if (is_set(connection, in_kafka_connection.is_closed) || SLOT(connection, in_kafka_connection.own) != Py_None ||
        PyList_GET_SIZE(SLOT(connection, in_kafka_connection.outgoing)) || PyObject_Size(pending) != 1)
        return false;
    return PySequence_Contains(pending, response) == 1;
}

static Outcome send_if_only(PyObject *response, PyObject *parts) {
    PyObject *connection = SLOT(response, in_response.connection);
    if (!PyObject_TypeCheck(connection, broker.connection) || !waits_only_for(connection, response)) return DECLINED;
    set_slot(response, in_response.parts, Py_NewRef(parts));
    if (note_answered(response) < 0) return RAISED;
    if (drop_result(PyObject_CallMethodNoArgs(SLOT(connection, in_kafka_connection.pending), names.popleft)) < 0)
        return RAISED;
    int status = is_set(connection, in_kafka_connection.is_handling)
                     ? PyList_SetSlice(SLOT(connection, in_kafka_connection.outgoing), 0, 0, parts)
                     : send_parts(connection, parts);
    return status < 0 ? RAISED : HANDLED;
}

int send_response(PyObject *response, PyObject *parts, int64_t throttle_ms) {
    Outcome outcome = throttle_ms ? DECLINED : send_if_only(response, parts);
    if (outcome != DECLINED) return outcome == RAISED ? -1 : 0;
    return drop_result(PyObject_CallMethod(response, "send", "OL", parts, (long long)throttle_ms));
}

int send_in_order(PyObject *connection, PyObject *responses) {
    if (!PyObject_Size(SLOT(connection, in_kafka_connection.pending)))
        return PyList_Append(SLOT(connection, in_kafka_connection.outgoing), responses);
    PyObject *zero = INT(0), *response = expect_response(connection, true, Py_None, zero);
    int status = response ? set_slot(response, in_response.parts, PyTuple_Pack(1, responses)) : -1;
    Py_XDECREF(response);
    Py_DECREF(zero);
    return status;
}

static PyObject *send_only_response(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (!has_arguments("send_only_response", count, 2)) return NULL;
    bool has_parts = (PyList_CheckExact(args[1]) || PyTuple_CheckExact(args[1])) && PySequence_Fast_GET_SIZE(args[1]);
    Outcome outcome = has_parts ? send_if_only(args[0], args[1]) : DECLINED;
    return outcome == RAISED ? NULL : PyBool_FromLong(outcome == HANDLED);
}

static PyMethodDef methods[] = {
    {"send_only_response", FASTCALL(send_only_response),
     "send_only_response(response, parts): PendingResponse.send. False if the connection waits for more than this."},
    {NULL},
};

int add_connection(PyObject *module) { return PyModule_AddFunctions(module, methods); }
