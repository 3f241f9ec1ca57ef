#include "broker/authorization.h"

static Outcome find_decision(PyObject *authorizer, PyObject *connection, Action action, PyObject *resource_name) {
    PyObject *state =
        TUPLE(PyObject_GetAttr(authorizer, names.decisions), PyObject_GetAttr(authorizer, names.logs_everything));
    if (!state) return RAISED;
    PyObject *key =
        TUPLE(Py_NewRef(SLOT(connection, in_kafka_connection.principal)),
              Py_NewRef(SLOT(connection, in_kafka_connection.client_host)), INT(action), Py_NewRef(resource_name));
    bool is_allowed = look_up(FIELD(state, 0), key) == Py_True && FIELD(state, 1) == Py_False;
    Py_DECREF(state);
    return is_allowed ? HANDLED : PyErr_Occurred() ? RAISED : DECLINED;
}

Outcome authorize(PyObject *context, PyObject *connection, Action action, PyObject *resource_name) {
    PyObject *authorizer = PyObject_GetAttr(context, names.authorizer);
    if (!authorizer) return RAISED;
    Outcome outcome = authorizer == Py_None ? HANDLED : find_decision(authorizer, connection, action, resource_name);
    Py_DECREF(authorizer);
    return outcome;
}
