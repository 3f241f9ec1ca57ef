#include "broker/quotas.h"

#include "broker/request_metrics.h"
#include "threads/inspection.h"

enum { FETCH_STEP_MS = 100 };

/* `Rate.add`, for a client that stays below its limit, while no window begins or ends. */
static Outcome add_to_window(PyObject *rate, double amount, double limit, int64_t now_ms) {
    PyObject *sums = SLOT(rate, in_rate.sums);
    Py_ssize_t count = PyObject_Size(sums);
    if (count <= 0) return count < 0 ? RAISED : DECLINED;
    PyObject *ends = TUPLE(PySequence_GetItem(sums, 0), PySequence_GetItem(sums, count - 1));
    if (!ends) return RAISED;
    PyObject *oldest = FIELD(ends, 0), *newest = FIELD(ends, 1);
    int64_t window_ms = int_in(rate, in_rate.window_ms), windows = int_in(rate, in_rate.windows);
    int64_t age_ms = now_ms - int_field(oldest, WINDOW_START);
    double total = PyFloat_AsDouble(SLOT(rate, in_rate.total)) + amount;
    double allowed = limit * Py_MAX((double)age_ms, (double)(windows - 1) * (double)window_ms) / 1000;
    Outcome outcome = DECLINED;
    if (now_ms - int_field(newest, WINDOW_START) < window_ms && age_ms / window_ms < windows && total <= allowed) {
        double sum = PyFloat_AsDouble(FIELD(newest, WINDOW_SUM)) + amount;
        PyObject *window = TUPLE(Py_NewRef(FIELD(newest, WINDOW_START)), PyFloat_FromDouble(sum));
        bool has_failed = !window || PySequence_SetItem(sums, count - 1, window) < 0 ||
                          set_slot(rate, in_rate.total, PyFloat_FromDouble(total)) < 0;
        Py_XDECREF(window);
        outcome = has_failed ? RAISED : HANDLED;
    }
    Py_DECREF(ends);
    return outcome;
}

/* HANDLED if the client has no such quota, or stays below it. */
static Outcome charge_below_limit(PyObject *throttling, PyObject *client, double amount) {
    PyObject *rates = PyObject_GetAttr(throttling, names.rates);
    PyObject *quota = rates ? PyDict_GetItemWithError(rates, client) : NULL;
    Py_XDECREF(rates);
    if (!quota) return PyErr_Occurred() ? RAISED : DECLINED;
    if (quota == Py_None) return HANDLED;
    if (!Py_IS_TYPE(FIELD(quota, QUOTA_RATE), in_rate.type)) return DECLINED;
    int64_t now_ms;
    if (read_monotonic_ms(throttling, &now_ms) < 0) return RAISED;
    return add_to_window(FIELD(quota, QUOTA_RATE), amount, PyFloat_AsDouble(FIELD(quota, QUOTA_LIMIT)), now_ms);
}

static int64_t charge_client(PyObject *throttling, PyObject *connection, PyObject *key, double amount) {
    PyObject *principal = SLOT(connection, in_kafka_connection.principal),
             *client_id = SLOT(connection, in_kafka_connection.client_id);
    PyObject *client = PyTuple_Pack(3, key, principal, client_id);
    Outcome outcome = client ? charge_below_limit(throttling, client, amount) : RAISED;
    Py_XDECREF(client);
    if (outcome != DECLINED) return outcome == HANDLED ? 0 : -1;
    PyObject *throttle_ms = PyObject_CallMethod(throttling, "charge", "OOOd", key, principal, client_id, amount);
    int64_t result = throttle_ms ? PyLong_AsLongLong(throttle_ms) : -1;
    Py_XDECREF(throttle_ms);
    return result;
}

int64_t charge_quota(PyObject *context, PyObject *connection, PyObject *key, double amount) {
    int has_quotas = is_true_at(context, names.throttling, names.is_active);
    if (has_quotas <= 0) return has_quotas;
    PyObject *throttling = PyObject_GetAttr(context, names.throttling);
    int64_t throttle_ms = throttling ? charge_client(throttling, connection, key, amount) : -1;
    Py_XDECREF(throttling);
    return throttle_ms;
}

/* The key of a connection's consumer quota in `Throttling._rates`. */
static PyObject *consumer_of(PyObject *connection) {
    return PyTuple_Pack(3, broker.fetched_bytes, SLOT(connection, in_kafka_connection.principal),
                        SLOT(connection, in_kafka_connection.client_id));
}

/* `Throttling.fetch_bytes_max`, for a known client, while no window ends. */
static Outcome limit_to_unused(PyObject *throttling, PyObject *client, int64_t *bytes_max) {
    PyObject *rates = PyObject_GetAttr(throttling, names.rates);
    PyObject *quota = rates ? PyDict_GetItemWithError(rates, client) : NULL;
    Py_XDECREF(rates);
    if (!quota) return PyErr_Occurred() ? RAISED : DECLINED;
    if (quota == Py_None) return HANDLED;
    PyObject *rate = FIELD(quota, QUOTA_RATE);
    if (!Py_IS_TYPE(rate, in_rate.type) || PyObject_Size(SLOT(rate, in_rate.sums)) <= 0) return DECLINED;
    int64_t window_ms = int_in(rate, in_rate.window_ms), windows = int_in(rate, in_rate.windows), now_ms;
    double limit = PyFloat_AsDouble(FIELD(quota, QUOTA_LIMIT)), total = PyFloat_AsDouble(SLOT(rate, in_rate.total));
    double burst_ms = (double)(windows - 1) * (double)window_ms, burst = limit * burst_ms / 1000;
    if (burst - total >= (double)*bytes_max) return HANDLED;
    if (read_monotonic_ms(throttling, &now_ms) < 0) return RAISED;
    PyObject *oldest = PySequence_GetItem(SLOT(rate, in_rate.sums), 0);
    if (!oldest) return RAISED;
    int64_t age_ms = now_ms - int_field(oldest, WINDOW_START);
    Py_DECREF(oldest);
    if (age_ms / window_ms >= windows) return DECLINED;
    double unused = Py_MIN(limit * Py_MAX((double)age_ms, burst_ms) / 1000 - total, burst);
    double allowed = Py_MAX(unused, limit * FETCH_STEP_MS / 1000);
    if (allowed < (double)*bytes_max) *bytes_max = (int64_t)allowed;
    return HANDLED;
}

int limit_fetch(PyObject *context, PyObject *connection, int64_t *bytes_max) {
    int has_quotas = is_true_at(context, names.throttling, names.is_active);
    if (has_quotas <= 0) return has_quotas;
    PyObject *throttling = PyObject_GetAttr(context, names.throttling);
    PyObject *client = throttling ? consumer_of(connection) : NULL;
    Outcome outcome = client ? limit_to_unused(throttling, client, bytes_max) : RAISED;
    if (outcome == DECLINED) {
        PyObject *allowed = PyObject_CallMethod(throttling, "fetch_bytes_max", "OOL", FIELD(client, CLIENT_PRINCIPAL),
                                                FIELD(client, CLIENT_ID), (long long)*bytes_max);
        if (allowed) *bytes_max = int_of(allowed);
        if (drop_result(allowed) < 0) outcome = RAISED;
    }
    Py_XDECREF(client);
    Py_XDECREF(throttling);
    return outcome == RAISED ? -1 : 0;
}

Outcome admit_fetch(PyObject *context, PyObject *connection, double size) {
    int has_quotas = is_true_at(context, names.throttling, names.is_active);
    if (has_quotas <= 0) return has_quotas ? RAISED : HANDLED;
    PyObject *throttling = PyObject_GetAttr(context, names.throttling);
    PyObject *client = throttling ? consumer_of(connection) : NULL;
    Outcome outcome = client ? charge_below_limit(throttling, client, size) : RAISED;
    Py_XDECREF(client);
    Py_XDECREF(throttling);
    return outcome;
}

int charge_handling_time(PyObject *context, PyObject *connection, PyObject *begun_ns) {
    int has_quotas = is_true_at(context, names.throttling, names.is_active);
    if (has_quotas <= 0) return has_quotas;
    int64_t duration_ns = elapsed_ns(begun_ns);
    Inspections *inspections = inspections_of(connection);
    double percent_s = (double)(duration_ns + (inspections ? atomic_exchange(&inspections->uncharged_ns, 0) : 0)) / 1e7;
    int64_t throttle_ms = duration_ns < 0 ? -1 : charge_quota(context, connection, broker.handling_time, percent_s);
    if (throttle_ms <= 0) return (int)throttle_ms;
    return drop_result(PyObject_CallMethod(connection, "mute_for", "L", (long long)throttle_ms));
}

static PyObject *charge(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (!has_arguments("charge_below_limit", count, 5)) return NULL;
    double amount = PyFloat_AsDouble(args[4]);
    PyObject *client = PyErr_Occurred() ? NULL : PyTuple_Pack(3, args[1], args[2], args[3]);
    Outcome outcome = client ? charge_below_limit(args[0], client, amount) : RAISED;
    Py_XDECREF(client);
    return outcome == RAISED ? NULL : PyBool_FromLong(outcome == HANDLED);
}

static PyMethodDef methods[] = {
    {"charge_below_limit", FASTCALL(charge),
     "charge_below_limit(throttling, key, principal, client_id, amount): False if Python has to count the amount."},
    {NULL},
};

int add_quotas(PyObject *module) { return PyModule_AddFunctions(module, methods); }
