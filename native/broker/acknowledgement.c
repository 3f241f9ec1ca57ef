#include "broker/acknowledgement.h"

#include "broker/connection.h"
#include "broker/partition.h"
#include "broker/timeouts.h"

static bool is_still_waiting(PyObject *wait) {
    PyObject *partition = FIELD(wait, WAIT_PARTITION);
    return is_leader(partition) && int_in(partition, in_partition.leader_epoch) == int_field(wait, WAIT_LEADER_EPOCH) &&
           int_in(SLOT(partition, in_partition.log), in_log.high_watermark) < int_field(wait, WAIT_END_OFFSET);
}

static PyObject *new_delayed(PyObject *context, PyObject *answer, int version, PyObject *request) {
    PyObject *delayed = new_object(in_delayed.type);
    if (!delayed) return NULL;
    set_slot(delayed, in_delayed.answer, Py_NewRef(answer));
    set_slot(delayed, in_delayed.request, Py_NewRef(request));
    set_slot(delayed, in_delayed.response, Py_NewRef(FIELD(request, UNACKNOWLEDGED_RESPONSE)));
    set_number(delayed, in_delayed.version, version);
    if (set_slot(delayed, in_delayed.missing, PySet_New(NULL)) < 0 ||
        set_slot(delayed, in_delayed.timeouts, PyObject_GetAttr(context, names.timeouts)) < 0 ||
        add_timeout(SLOT(delayed, in_delayed.timeouts), delayed, FIELD(request, UNACKNOWLEDGED_TIMEOUT_MS)) < 0)
        Py_CLEAR(delayed);
    return delayed;
}

/* `Partition.when_replicated` */
static int wait_for_replicas(PyObject *delayed, PyObject *wait) {
    if (PySet_Add(SLOT(delayed, in_delayed.missing), FIELD(wait, WAIT_INDEX)) < 0) return -1;
    PyObject *done = new_object(in_wait.type);
    if (!done) return -1;
    set_slot(done, in_wait.response, Py_NewRef(delayed));
    set_slot(done, in_wait.index, Py_NewRef(FIELD(wait, WAIT_INDEX)));
    PyObject *item = TUPLE(Py_NewRef(FIELD(wait, WAIT_END_OFFSET)), done);
    PyObject *waiting = SLOT(FIELD(wait, WAIT_PARTITION), in_partition.unreplicated);
    int status = item ? drop_result(PyObject_CallMethodOneArg(waiting, names.append, item)) : -1;
    Py_XDECREF(item);
    return status;
}

Outcome delay_response(PyObject *context, PyObject *answer, int version, PyObject *request) {
    PyObject *waits = FIELD(request, UNACKNOWLEDGED_WAITS);
    if (int_field(request, UNACKNOWLEDGED_ACKS) != ALL_REPLICAS || !PyList_GET_SIZE(waits)) return DECLINED;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(waits); i++)
        if (!is_still_waiting(PyList_GET_ITEM(waits, i))) return DECLINED;
    PyObject *delayed = new_delayed(context, answer, version, request);
    int status = delayed ? 0 : -1;
    for (Py_ssize_t i = 0; !status && i < PyList_GET_SIZE(waits); i++)
        status = wait_for_replicas(delayed, PyList_GET_ITEM(waits, i));
    Py_XDECREF(delayed);
    return status < 0 ? RAISED : HANDLED;
}

int end_partition_wait(PyObject *wait) {
    PyObject *delayed = SLOT(wait, in_wait.response), *missing = SLOT(delayed, in_delayed.missing);
    int was_missing = PySet_Discard(missing, SLOT(wait, in_wait.index));
    if (was_missing <= 0 || PySet_GET_SIZE(missing)) return Py_MIN(was_missing, 0);
    PyObject *request = SLOT(delayed, in_delayed.request);
    if (remove_timeout(SLOT(delayed, in_delayed.timeouts), delayed, FIELD(request, UNACKNOWLEDGED_TIMEOUT_MS)) < 0)
        return -1;
    PyObject *parts = PyTuple_Pack(1, SLOT(delayed, in_delayed.response));
    int status =
        parts ? send_response(SLOT(delayed, in_delayed.answer), parts, int_field(request, UNACKNOWLEDGED_THROTTLE_MS))
              : -1;
    Py_XDECREF(parts);
    return status;
}
