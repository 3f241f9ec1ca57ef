#include "broker/timeouts.h"

enum { IDLE_QUEUES_MAX = 16 };

static int add_to_queue(PyObject *timeouts, PyObject *queue, PyObject *request, PyObject *timeout_ms) {
    PyObject *now = PyObject_CallMethodNoArgs(SLOT(timeouts, in_timeouts.loop), names.time);
    PyObject *deadline = now ? PyFloat_FromDouble(PyFloat_AsDouble(now) + (double)int_of(timeout_ms) / 1000) : NULL;
    int status = deadline ? PyDict_SetItem(queue, request, deadline) : -1;
    Py_XDECREF(now);
    Py_XDECREF(deadline);
    return status;
}

int add_timeout(PyObject *timeouts, PyObject *request, PyObject *timeout_ms) {
    PyObject *queue = PyDict_GetItem(SLOT(timeouts, in_timeouts.queues), timeout_ms);
    return queue ? add_to_queue(timeouts, queue, request, timeout_ms)
                 : drop_result(PyObject_CallMethod(timeouts, "add", "OO", request, timeout_ms));
}

int remove_timeout(PyObject *timeouts, PyObject *request, PyObject *timeout_ms) {
    PyObject *queues = SLOT(timeouts, in_timeouts.queues), *queue = PyDict_GetItem(queues, timeout_ms);
    return queue && PyDict_GET_SIZE(queues) <= IDLE_QUEUES_MAX
               ? discard_key(queue, request)
               : drop_result(PyObject_CallMethod(timeouts, "remove", "OO", request, timeout_ms));
}
