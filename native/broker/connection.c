#include "broker/connection.h"

#include "broker/request_metrics.h"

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

/* Whether a connection waits for one response only, and has no other work. */
static bool waits_only_for_one(PyObject *connection) {
    return !is_set(connection, in_kafka_connection.is_closed) && SLOT(connection, in_kafka_connection.own) == Py_None &&
           !PyList_GET_SIZE(SLOT(connection, in_kafka_connection.outgoing)) &&
           PyObject_Size(SLOT(connection, in_kafka_connection.pending)) == 1;
}

int send_response(PyObject *response, PyObject *parts, int64_t throttle_ms) {
    PyObject *connection = SLOT(response, in_response.connection);
    if (throttle_ms || !waits_only_for_one(connection))
        return drop_result(PyObject_CallMethod(response, "send", "OL", parts, (long long)throttle_ms));
    set_slot(response, in_response.parts, Py_NewRef(parts));
    if (note_answered(response) < 0) return -1;
    if (drop_result(PyObject_CallMethodNoArgs(SLOT(connection, in_kafka_connection.pending), names.popleft)) < 0)
        return -1;
    if (is_set(connection, in_kafka_connection.is_handling))
        return PyList_SetSlice(SLOT(connection, in_kafka_connection.outgoing), 0, 0, parts);
    set_flag(connection, in_kafka_connection.was_active, true);
    return drop_result(PyObject_CallMethodOneArg(SLOT(connection, in_kafka_connection.output), names.send, parts));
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
