#include "fetch_sessions.h"

#include "fetch_codec.h"

/* The watchers of its partition that a position belongs to while it waits. NULL if it has no partition. */
static PyObject *watchers_of(PyObject *position) {
    PyObject *partition = SLOT(position, in_position.partition);
    if (partition == Py_None) return NULL;
    bool is_follower = is_set(SLOT(position, in_position.session), in_fetch_session.is_follower);
    return SLOT(partition, is_follower ? in_partition.end_watchers : in_partition.watchers);
}

static int watch(PyObject *position) {
    PyObject *watchers = watchers_of(position);
    return watchers ? PyDict_SetItem(watchers, position, Py_None) : 0;
}

static int unwatch(PyObject *position) {
    PyObject *watchers = watchers_of(position);
    return watchers ? discard_key(watchers, position) : 0;
}

/* `FetchSession.wake` */
static int wake(PyObject *session, PyObject *position) {
    if (PyDict_SetItem(SLOT(session, in_fetch_session.due), position, Py_None) < 0) return -1;
    PyObject *request = SLOT(session, in_fetch_session.request);
    if (request == Py_None) return 0;
    if (PyDict_SetItem(SLOT(session, in_fetch_session.woken), position, Py_None) < 0) return -1;
    return is_set(session, in_fetch_session.is_woken) ? 0 : drop_result(PyObject_CallMethodNoArgs(request, names.wake));
}

int wake_position(PyObject *position) {
    return unwatch(position) < 0 ? -1 : wake(SLOT(position, in_position.session), position);
}

static PyObject *new_position(PyObject *session) {
    PyObject *position = broker.position->tp_alloc(broker.position, 0);
    if (!position) return NULL;
    set_slot(position, in_position.session, Py_NewRef(session));
    set_slot(position, in_position.partition, Py_NewRef(Py_None));
    set_slot(position, in_position.known, Py_NewRef(Py_None));
    set_flag(position, in_position.is_idle, false);
    set_flag(position, in_position.reads_store, false);
    return position;
}

static int move_position(PyObject *session, PyObject *wanted) {
    PyObject *positions = SLOT(session, in_fetch_session.positions);
    PyObject *key = PyTuple_GetSlice(wanted, WANTED_TOPIC, WANTED_PARTITION + 1);
    PyObject *position = key ? Py_XNewRef(PyDict_GetItemWithError(positions, key)) : NULL;
    if (!position && !PyErr_Occurred() && (position = new_position(session)) &&
        PyDict_SetItem(positions, key, position) < 0)
        Py_CLEAR(position);
    Py_XDECREF(key);
    if (!position) return -1;
    set_slot(position, in_position.wanted, Py_NewRef(wanted));
    set_flag(position, in_position.has_moved, true);
    int status = PyDict_SetItem(SLOT(session, in_fetch_session.due), position, Py_None);
    Py_DECREF(position);
    return status;
}

static PyObject *move_positions(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (!has_arguments("move_positions", count, 2)) return NULL;
    for (Py_ssize_t i = 0; i < PyList_Size(args[1]); i++)
        if (move_position(args[0], PyList_GET_ITEM(args[1], i)) < 0) return NULL;
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

/* `Position.is_behind` */
static bool is_behind(PyObject *position) {
    PyObject *partition = SLOT(position, in_position.partition);
    return partition != Py_None && int_field(SLOT(position, in_position.wanted), WANTED_OFFSET) <
                                       int_in(SLOT(partition, in_partition.log), in_log.end_offset);
}

static PyObject *watch_results(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (!has_arguments("watch_results", count, 2)) return NULL;
    PyObject *session = args[0], *results = args[1];
    for (Py_ssize_t i = 0; i < PyList_Size(results); i++) {
        PyObject *position = FIELD(PyList_GET_ITEM(results, i), RESULT_POSITION);
        if (watch(position) < 0) return NULL;
        if (is_set(session, in_fetch_session.is_follower) && is_behind(position) && wake(session, position) < 0)
            return NULL;
    }
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

static PyObject *unwatch_positions(PyObject *module, PyObject *session) {
    (void)module;
    PyObject *position;
    for (Py_ssize_t at = 0; PyDict_Next(SLOT(session, in_fetch_session.positions), &at, NULL, &position);)
        if (unwatch(position) < 0) return NULL;
    Py_RETURN_NONE;
}

static bool is_known(PyObject *position, PyObject *fetched) {
    PyObject *known = SLOT(position, in_position.known);
    return known != Py_None && int_field(known, KNOWN_HIGH_WATERMARK) == int_field(fetched, FETCHED_HIGH_WATERMARK) &&
           int_field(known, KNOWN_START_OFFSET) == int_field(fetched, FETCHED_LOG_START_OFFSET);
}

static int select_result(PyObject *due, PyObject *position, PyObject *fetched, PyObject *selected) {
    bool has_error = int_field(fetched, FETCHED_ERROR_CODE);
    bool has_content = fetched_bytes(fetched) || has_error || FIELD(fetched, FETCHED_DIVERGING_EPOCH) != Py_None ||
                       int_field(fetched, FETCHED_PREFERRED_REPLICA) >= 0;
    if (has_content || !is_known(position, fetched)) {
        PyObject *known = has_error ? Py_NewRef(Py_None)
                                    : PyTuple_Pack(2, FIELD(fetched, FETCHED_HIGH_WATERMARK),
                                                   FIELD(fetched, FETCHED_LOG_START_OFFSET));
        if (set_slot(position, in_position.known, known) < 0 || PyList_Append(selected, fetched) < 0) return -1;
    }
    if (is_set(position, in_position.is_idle)) return discard_key(due, position) < 0 ? -1 : watch(position);
    if (!has_content || PyDict_GET_SIZE(due) <= 1) return 0;
    return discard_key(due, position) < 0 ? -1 : PyDict_SetItem(due, position, Py_None);
}

static PyObject *select_results(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (!has_arguments("select_results", count, 2) || PyList_Size(args[1]) < 0) return NULL;
    PyObject *due = SLOT(args[0], in_fetch_session.due), *results = args[1], *selected = PyList_New(0);
    for (Py_ssize_t i = 0; selected && i < PyList_GET_SIZE(results); i++) {
        PyObject *result = PyList_GET_ITEM(results, i);
        if (select_result(due, FIELD(result, RESULT_POSITION), FIELD(result, RESULT_FETCHED), selected) < 0)
            Py_CLEAR(selected);
    }
    return selected;
}

static PyMethodDef methods[] = {
    {"move_positions", FASTCALL(move_positions), "move_positions(session, partitions): see FetchSession.move."},
    {"watch_results", FASTCALL(watch_results), "watch_results(session, results): see FetchSession.watch."},
    {"select_results", FASTCALL(select_results), "select_results(session, results): see FetchSession.select."},
    {"unwatch_positions", unwatch_positions, METH_O, "unwatch_positions(session): see FetchSession.close."},
    {NULL},
};

int add_fetch_sessions(PyObject *module) { return PyModule_AddFunctions(module, methods); }
