#include "zookeeper/watches.h"

#include "zookeeper/acl.h"

enum { STANDARD = 1, PERSISTENT_RECURSIVE = 4 };
enum { EVENT_HEADER = REPLY_HEADER + 12, SYNC_CONNECTED = 3 };

static PyObject *watches_name, *stats_name;

static int set_mode(PyObject *watchers, PyObject *watcher, int64_t mode) {
    PyObject *number = PyLong_FromLongLong(mode);
    int result = number ? PyDict_SetItem(watchers, watcher, number) : -1;
    Py_XDECREF(number);
    return result;
}

/* The value of a key; a new, empty one of that type if there is none. Borrowed. */
static PyObject *get_or_add(PyObject *dict, PyObject *key, PyTypeObject *type) {
    PyObject *value = PyDict_GetItemWithError(dict, key);
    if (value || PyErr_Occurred()) return value;
    value = type == &PySet_Type ? PySet_New(NULL) : PyDict_New();
    int result = value ? PyDict_SetItem(dict, key, value) : -1;
    Py_XDECREF(value);
    return result < 0 ? NULL : value;
}

static int add_to_tables(PyObject *watches, Slot table, PyObject *path, PyObject *watcher) {
    PyObject *watchers = get_or_add(SLOT(SLOT(watches, table), in_watched.paths), path, &PyDict_Type);
    if (!watchers) return -1;
    PyObject *before = PyDict_GetItemWithError(watchers, watcher);
    if (set_mode(watchers, watcher, (before ? int_of(before) : 0) | STANDARD) < 0) return -1;
    PyObject *paths = get_or_add(SLOT(watches, in_watches.watchers), watcher, &PySet_Type);
    return paths ? PySet_Add(paths, path) : -1;
}

int add_watch(PyObject *connection, PyObject *path, bool is_on_children) {
    PyObject *watches = PyObject_GetAttr(SLOT(connection, in_connection.context), watches_name);
    if (!watches) return -1;
    int result = add_to_tables(watches, is_on_children ? in_watches.child : in_watches.data, path, connection);
    Py_DECREF(watches);
    return result;
}

void note_changes_if_watched(Answers *a) {
    set_slot(a->tree, in_tree.notes_changes,
             PyBool_FromLong(PyDict_GET_SIZE(SLOT(a->watches, in_watches.watchers)) > 0));
}

/* Adds the recursive watchers of the ancestors of a path, the nearest first. */
static int add_recursive(PyObject *paths, PyObject *path, PyObject *notified) {
    for (Py_ssize_t size = PyBytes_GET_SIZE(path); size > 1;) {
        size = last_slash(bytes_of(path), size);
        PyObject *ancestor =
            size > 0 ? PyBytes_FromStringAndSize(PyBytes_AS_STRING(path), size) : Py_NewRef(root_bytes);
        if (!ancestor) return -1;
        PyObject *watchers = PyDict_GetItemWithError(paths, ancestor), *watcher, *mode;
        Py_DECREF(ancestor);
        for (Py_ssize_t i = 0; watchers && PyDict_Next(watchers, &i, &watcher, &mode);)
            if (int_of(mode) & PERSISTENT_RECURSIVE && PyDict_SetItem(notified, watcher, mode) < 0) return -1;
    }
    return 0;
}

/* Removes the one-shot watches of a path. `before` is a copy of `watchers`. */
static int remove_standard(PyObject *paths, PyObject *path, PyObject *watchers, PyObject *before) {
    PyObject *watcher, *mode;
    for (Py_ssize_t i = 0; PyDict_Next(before, &i, &watcher, &mode);)
        if ((int_of(mode) == STANDARD ? PyDict_DelItem(watchers, watcher)
                                      : set_mode(watchers, watcher, int_of(mode) & ~STANDARD)) < 0)
            return -1;
    return PyDict_GET_SIZE(watchers) ? 0 : PyDict_DelItem(paths, path);
}

/* Does what `Watched.take` does, but may return None for no watchers. */
static PyObject *take(PyObject *watched, PyObject *path) {
    PyObject *paths = SLOT(watched, in_watched.paths), *watchers = PyDict_GetItemWithError(paths, path);
    bool has_recursive = number_in(watched, in_watched.recursive, 1);
    if (!watchers && !has_recursive) Py_RETURN_NONE;
    PyObject *notified = watchers ? PyDict_Copy(watchers) : PyDict_New();
    if (notified && ((watchers && remove_standard(paths, path, watchers, notified) < 0) ||
                     (has_recursive && add_recursive(paths, path, notified) < 0)))
        Py_CLEAR(notified);
    return notified;
}

typedef struct {
    PyObject *type, *path, *acl; /* borrowed */
    int64_t zxid;
} Event;

static PyObject *encode_event(const Event *e) {
    Py_ssize_t size = PyBytes_GET_SIZE(e->path);
    PyObject *frame = PyBytes_FromStringAndSize(NULL, EVENT_HEADER + size);
    if (!frame) return NULL;
    uint8_t *at = bytes_of(frame);
    put_reply_header(at, (uint32_t)EVENT_XID, e->zxid, 0, EVENT_HEADER - REPLY_HEADER + size);
    put32(at + REPLY_HEADER, (uint32_t)int_of(e->type));
    put32(at + REPLY_HEADER + 4, SYNC_CONNECTED);
    put32(at + REPLY_HEADER + 8, (uint32_t)size);
    memcpy(at + EVENT_HEADER, bytes_of(e->path), (size_t)size);
    return frame;
}

/* Does what `ServerStats.event_sent` does. */
static int count_event(PyObject *connection, PyObject *frame) {
    PyObject *stats = PyObject_GetAttr(SLOT(connection, in_connection.context), stats_name);
    bool failed = !stats || increase(stats, in_stats.packets_sent, 1) < 0 ||
                  increase(stats, in_stats.watch_events, 1) < 0 ||
                  increase(stats, in_stats.watch_bytes, PyBytes_GET_SIZE(frame) - 4) < 0;
    Py_XDECREF(stats);
    return failed ? -1 : 0;
}

/* Does what `Connection.deliver` does. */
static int deliver(Answers *a, PyObject *watcher, const Event *e, PyObject *frame) {
    /* Responses that were made before the event leave before it. */
    if (watcher == a->connection && hand_over(&a->replies, SLOT(watcher, in_connection.out)) < 0) return -1;
    if (!takes_answers(watcher)) {
        PyObject *done = PyObject_CallMethod(watcher, "deliver", "OOLO", e->type, e->path, (long long)e->zxid, e->acl);
        Py_XDECREF(done);
        return done ? 0 : -1;
    }
    int is_permitted = may_read(watcher, e->acl);
    if (is_permitted <= 0) return is_permitted;
    if (PyList_Append(SLOT(watcher, in_connection.out), frame) < 0 || increase(watcher, in_connection.sent, 1) < 0 ||
        count_event(watcher, frame) < 0)
        return -1;
    return PyDict_SetItem(a->dirty, watcher, Py_None);
}

static bool is_watching(PyObject *watched, PyObject *path, PyObject *watcher) {
    PyObject *watchers = PyDict_GetItemWithError(SLOT(watched, in_watched.paths), path);
    return watchers && PyDict_Contains(watchers, watcher);
}

/* Does what `WatchTables._forget_if_gone` does. */
static int forget_if_gone(PyObject *watches, PyObject *watcher, PyObject *path) {
    if (is_watching(SLOT(watches, in_watches.data), path, watcher) ||
        is_watching(SLOT(watches, in_watches.child), path, watcher))
        return 0;
    PyObject *all = SLOT(watches, in_watches.watchers), *paths = PyDict_GetItemWithError(all, watcher);
    if (!paths) return 0;
    if (PySet_Discard(paths, path) < 0) return -1;
    return PySet_GET_SIZE(paths) ? 0 : PyDict_DelItem(all, watcher);
}

static int count_notified(PyObject *watches, PyObject *type, Py_ssize_t count) {
    PyObject *call = SLOT(watches, in_watches.on_notified);
    if (call == Py_None) return 0;
    PyObject *done = PyObject_CallFunction(call, "On", type, count);
    Py_XDECREF(done);
    return done ? 0 : -1;
}

/* Takes the watchers of an event from a table, and notifies those that are not in `except`. Returns them, as `take`
 * does. */
static PyObject *notify(Answers *a, Slot table, const Event *e, PyObject *except) {
    PyObject *notified = take(SLOT(a->watches, table), e->path), *watcher;
    if (!notified || notified == Py_None || !PyDict_GET_SIZE(notified)) return notified;
    PyObject *frame = encode_event(e);
    int result = frame ? 0 : -1;
    for (Py_ssize_t i = 0; result == 0 && PyDict_Next(notified, &i, &watcher, NULL);) {
        if (except == Py_None || !PyDict_Contains(except, watcher)) result = deliver(a, watcher, e, frame);
        if (result == 0) result = forget_if_gone(a->watches, watcher, e->path);
    }
    Py_XDECREF(frame);
    if (result < 0 || count_notified(a->watches, e->type, PyDict_GET_SIZE(notified)) < 0) Py_CLEAR(notified);
    return notified;
}

static int trigger(Answers *a, PyObject *change, int64_t zxid) {
    Event event = {PyTuple_GET_ITEM(change, CHANGE_EVENT), PyTuple_GET_ITEM(change, CHANGE_PATH),
                   PyTuple_GET_ITEM(change, CHANGE_ACL), zxid};
    Event of_parent = {event_types[NODE_CHILDREN_CHANGED], PyTuple_GET_ITEM(change, CHANGE_PARENT_PATH),
                       PyTuple_GET_ITEM(change, CHANGE_PARENT_ACL), zxid};
    PyObject *notified = notify(a, in_watches.data, &event, Py_None);
    if (notified && event.type == event_types[NODE_DELETED])
        Py_SETREF(notified, notify(a, in_watches.child, &event, notified));
    if (notified && event.type != event_types[NODE_DATA_CHANGED])
        Py_SETREF(notified, notify(a, in_watches.child, &of_parent, Py_None));
    int result = notified ? 0 : -1;
    Py_XDECREF(notified);
    return result;
}

int trigger_watches(Answers *a, int64_t zxid) {
    PyObject *changes = SLOT(a->tree, in_tree.changes);
    Py_ssize_t count = PyList_GET_SIZE(changes);
    for (Py_ssize_t i = 0; i < count; i++)
        if (trigger(a, PyList_GET_ITEM(changes, i), zxid) < 0) return -1;
    return count ? PyList_SetSlice(changes, 0, count, NULL) : 0;
}

int add_watches(PyObject *module) {
    (void)module;
    watches_name = PyUnicode_InternFromString("watches");
    stats_name = PyUnicode_InternFromString("stats");
    return watches_name && stats_name ? 0 : -1;
}
