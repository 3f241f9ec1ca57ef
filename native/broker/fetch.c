#include "broker/fetch.h"

#include "broker/authorization.h"
#include "broker/connection.h"
#include "broker/fetch_codec.h"
#include "broker/fetch_reader.h"
#include "broker/fetch_sessions.h"
#include "broker/quotas.h"
#include "broker/request_metrics.h"
#include "broker/timeouts.h"
#include "broker/traffic.h"
#include "threads/data_threads.h"

enum { API_KEY = 1, DEBUGGER = -2, TURN_PARTITIONS = 500, PARTITIONS_PER_MS = 32 };

/* The functions have the names of the methods of `Fetch`. Those that return an int return -1 with an exception. */

static int call_python(PyObject *fetch, const char *method) {
    return drop_result(PyObject_CallMethod(fetch, method, NULL));
}

static PyObject *connection_of(PyObject *fetch) { return SLOT(SLOT(fetch, in_fetch.answer), in_response.connection); }

static PyObject *results_of(PyObject *fetch) { return SLOT(SLOT(fetch, in_fetch.reader), in_fetch_reader.results); }

static int begin(PyObject *fetch) {
    return set_slot(fetch, in_fetch.reader,
                    new_fetch_reader(SLOT(fetch, in_fetch.context), connection_of(fetch), SLOT(fetch, in_fetch.request),
                                     SLOT(fetch, in_fetch.version)));
}

/* See `read_positions`. Takes the reference to the list, which is NULL after an exception. */
static int read_list(PyObject *fetch, PyObject *positions) {
    if (!positions) return -1;
    PyObject *reader = Py_NewRef(SLOT(fetch, in_fetch.reader));
    int status = read_positions(reader, positions);
    Py_DECREF(reader);
    Py_DECREF(positions);
    return status;
}

/* Reads the positions in a dictionary, apart from those in `excluded`, which may be NULL. */
static int read_keys(PyObject *fetch, PyObject *dict, PyObject *excluded) {
    PyObject *positions = PyList_New(0), *position;
    for (Py_ssize_t at = 0; positions && PyDict_Next(dict, &at, &position, NULL);)
        if (!(excluded && PyDict_Contains(excluded, position)) && PyList_Append(positions, position) < 0)
            Py_CLEAR(positions);
    return read_list(fetch, positions);
}

static bool has_enough(PyObject *fetch) {
    PyObject *reader = SLOT(fetch, in_fetch.reader);
    return is_set(reader, in_fetch_reader.is_complete) ||
           int_in(reader, in_fetch_reader.size) >= int_in(reader, in_fetch_reader.needed) ||
           !PyDict_GET_SIZE(SLOT(SLOT(fetch, in_fetch.session), in_fetch_session.positions));
}

static int stop(PyObject *fetch) {
    PyObject *session = SLOT(fetch, in_fetch.session);
    if (SLOT(session, in_fetch_session.request) != fetch) return 0;
    set_slot(session, in_fetch_session.request, Py_NewRef(Py_None));
    if (remove_timeout(SLOT(fetch, in_fetch.timeouts), fetch, SLOT(fetch, in_fetch.wait_ms)) < 0) return -1;
    return int_in(session, in_fetch_session.session_id) ? 0 : unwatch_positions(session);
}

/* What the client gets: with a session, only what is new to it. */
static PyObject *select_partitions(PyObject *session, PyObject *results) {
    if (int_in(session, in_fetch_session.session_id)) return select_results(session, results);
    PyObject *partitions = PyList_New(PyList_GET_SIZE(results));
    for (Py_ssize_t i = 0; partitions && i < PyList_GET_SIZE(results); i++)
        PyList_SET_ITEM(partitions, i, Py_NewRef(FIELD(PyList_GET_ITEM(results, i), RESULT_FETCHED)));
    return partitions;
}

static int count_traffic(PyObject *fetch) {
    PyObject *context = SLOT(fetch, in_fetch.context), *traffic = PyObject_GetAttr(context, names.traffic);
    bool is_follower = is_set(SLOT(fetch, in_fetch.session), in_fetch_session.is_follower);
    int status = traffic ? count_fetched(traffic, results_of(fetch), is_follower) : -1;
    Py_XDECREF(traffic);
    return status;
}

/* DECLINED if a quota may hold the response back, or Python has to count it. */
static Outcome charge_quotas(PyObject *fetch) {
    PyObject *context = SLOT(fetch, in_fetch.context), *reader = SLOT(fetch, in_fetch.reader);
    int64_t replica_id = int_field(SLOT(fetch, in_fetch.request), FETCH_DATA_REPLICA_ID);
    if (replica_id == DEBUGGER) return DECLINED; /* see `reads_as_broker` */
    if (replica_id < 0) return admit_fetch(context, connection_of(fetch), (double)int_in(reader, in_fetch_reader.size));
    PyObject *quotas = PyObject_GetAttr(context, names.replication_quotas);
    int is_limited = quotas ? is_true_at(quotas, names.leader, names.is_limited) : -1;
    Py_XDECREF(quotas);
    return is_limited < 0 ? RAISED : is_limited ? DECLINED : HANDLED;
}

static bool is_paced(PyObject *session) {
    return !int_in(session, in_fetch_session.session_id) && !is_set(session, in_fetch_session.is_follower) &&
           PyDict_GET_SIZE(SLOT(session, in_fetch_session.positions)) >= PARTITIONS_PER_MS;
}

static void release(PyObject *fetch) {
    PyObject *session = SLOT(fetch, in_fetch.session);
    set_slot(SLOT(fetch, in_fetch.answer), in_response.on_lost, Py_NewRef(Py_None));
    if (!int_in(session, in_fetch_session.session_id)) discard_positions(session);
}

/* See `make_fetch_response`. -1 with an exception. */
static int64_t find_kept_descriptors(PyObject *fetch) {
    PyObject *connection = connection_of(fetch);
    if (!PyObject_TypeCheck(connection, in_kafka_connection.type) ||
        !wants_bytes(SLOT(connection, in_kafka_connection.threads),
                     int_in(SLOT(fetch, in_fetch.reader), in_fetch_reader.size)))
        return 0;
    PyObject *limit = PyObject_CallNoArgs(broker.keepable_descriptors);
    int64_t number = limit ? int_of(limit) : -1;
    Py_XDECREF(limit);
    return number;
}

static int send_results(PyObject *fetch) {
    Outcome outcome = charge_quotas(fetch);
    if (outcome != HANDLED) return outcome == RAISED ? -1 : call_python(fetch, "_send");
    PyObject *session = SLOT(fetch, in_fetch.session), *parts = NULL;
    if (is_paced(session) && call_python(fetch, "_plan_pause") < 0) return -1;
    int64_t kept_descriptors = find_kept_descriptors(fetch);
    if (kept_descriptors < 0) return -1;
    PyDict_Clear(SLOT(session, in_fetch_session.woken));
    PyObject *partitions = select_partitions(session, results_of(fetch));
    if (partitions && count_traffic(fetch) >= 0)
        parts = make_fetch_response(SLOT(fetch, in_fetch.head), partitions, (int)int_in(fetch, in_fetch.version), 0, 0,
                                    (int32_t)int_in(session, in_fetch_session.session_id), kept_descriptors);
    if (parts) release(fetch);
    int status = parts ? send_response(SLOT(fetch, in_fetch.answer), parts, 0) : -1;
    Py_XDECREF(partitions);
    Py_XDECREF(parts);
    return status;
}

int wake_fetch(PyObject *fetch) {
    if (!Py_IS_TYPE(fetch, in_fetch.type)) return drop_result(PyObject_CallMethodNoArgs(fetch, names.wake));
    PyObject *session = SLOT(fetch, in_fetch.session);
    if (is_set(session, in_fetch_session.is_woken)) return 0;
    set_flag(session, in_fetch_session.is_woken, true);
    PyObject *loop = PyObject_GetAttr(SLOT(fetch, in_fetch.context), names.loop);
    int status =
        loop ? drop_result(PyObject_CallMethodObjArgs(loop, names.call_soon, broker.look_again, fetch, NULL)) : -1;
    Py_XDECREF(loop);
    return status;
}

static int send_or_wait(PyObject *fetch) {
    PyObject *session = SLOT(fetch, in_fetch.session), *results = results_of(fetch);
    PyObject *wait_ms = FIELD(SLOT(fetch, in_fetch.request), FETCH_DATA_MAX_WAIT_MS);
    if (has_enough(fetch) || int_of(wait_ms) <= 0) return send_results(fetch);
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(results); i++)
        if (is_set(FIELD(PyList_GET_ITEM(results, i), RESULT_POSITION), in_position.reads_store))
            return call_python(fetch, "_send_or_wait");
    set_slot(session, in_fetch_session.request, Py_NewRef(fetch));
    set_slot(fetch, in_fetch.wait_ms, Py_NewRef(wait_ms));
    if (add_timeout(SLOT(fetch, in_fetch.timeouts), fetch, wait_ms) < 0) return -1;
    if (set_slot(SLOT(fetch, in_fetch.answer), in_response.on_lost, PyObject_GetAttr(fetch, names.lose)) < 0) return -1;
    if (!int_in(session, in_fetch_session.session_id) && !is_set(session, in_fetch_session.is_follower))
        set_slot(fetch, in_fetch.first_results, Py_NewRef(results));
    if (watch_results(session, results) < 0) return -1;
    return PyDict_GET_SIZE(SLOT(session, in_fetch_session.woken)) ? wake_fetch(fetch) : 0;
}

static int start(PyObject *fetch) {
    PyObject *due = SLOT(SLOT(fetch, in_fetch.session), in_fetch_session.due);
    if (PyDict_GET_SIZE(due) > TURN_PARTITIONS) return call_python(fetch, "start");
    if (is_paced(SLOT(fetch, in_fetch.session))) {
        PyObject *pauses = PyObject_CallMethod(fetch, "_pause", NULL);
        bool starts_now = pauses == Py_False;
        if (drop_result(pauses) < 0) return -1;
        if (!starts_now) return 0;
    }
    int status = begin(fetch) < 0 ? -1 : read_keys(fetch, due, NULL);
    if (status < 0) return -1;
    /* A partition is not in the page cache, or more partitions have become due. */
    if (status || PyList_GET_SIZE(results_of(fetch)) < PyDict_GET_SIZE(due))
        return drop_result(PyObject_CallMethod(fetch, "_continue_start", "O", status ? Py_True : Py_False));
    return send_or_wait(fetch);
}

static int read_woken(PyObject *fetch, PyObject *woken) {
    PyObject *first_results = SLOT(fetch, in_fetch.first_results);
    if (begin(fetch) < 0) return -1;
    if (first_results == Py_None) return read_keys(fetch, woken, NULL);
    PyObject *positions = PyList_New(0);
    for (Py_ssize_t i = 0; positions && i < PyList_GET_SIZE(first_results); i++) {
        PyObject *position = FIELD(PyList_GET_ITEM(first_results, i), RESULT_POSITION);
        if (PyDict_Contains(woken, position) && PyList_Append(positions, position) < 0) Py_CLEAR(positions);
    }
    return read_list(fetch, positions);
}

/* Returns what `read_positions` returns. */
static int add_unchanged(PyObject *fetch, PyObject *woken) {
    PyObject *first_results = SLOT(fetch, in_fetch.first_results), *changed = results_of(fetch);
    if (first_results == Py_None) {
        PyObject *due = SLOT(SLOT(fetch, in_fetch.session), in_fetch_session.due);
        if (int_field(SLOT(fetch, in_fetch.request), FETCH_DATA_SESSION_EPOCH) <= 0 && PyDict_GET_SIZE(due) > 1)
            return begin(fetch) < 0 ? -1 : read_keys(fetch, due, NULL);
        return PyDict_GET_SIZE(due) > PyList_GET_SIZE(changed) ? read_keys(fetch, due, woken) : 0;
    }
    /* Both lists have the order of the request. */
    for (Py_ssize_t i = 0, next = 0; i < PyList_GET_SIZE(first_results) && next < PyList_GET_SIZE(changed); i++) {
        PyObject *result = PyList_GET_ITEM(changed, next);
        if (FIELD(result, RESULT_POSITION) != FIELD(PyList_GET_ITEM(first_results, i), RESULT_POSITION)) continue;
        PyList_SetItem(first_results, i, Py_NewRef(result));
        next++;
    }
    return set_slot(SLOT(fetch, in_fetch.reader), in_fetch_reader.results, Py_NewRef(first_results));
}

static int wait_for_more(PyObject *fetch) {
    if (int_in(SLOT(fetch, in_fetch.reader), in_fetch_reader.size)) return call_python(fetch, "_wait_for_more");
    set_slot(fetch, in_fetch.first_results, Py_NewRef(Py_None));
    return rewatch_results(results_of(fetch));
}

static int look_at(PyObject *fetch, PyObject *woken) {
    int status = read_woken(fetch, woken);
    if (!status && !has_enough(fetch)) return wait_for_more(fetch);
    if (!status) status = PyDict_GET_SIZE(SLOT(SLOT(fetch, in_fetch.session), in_fetch_session.due)) > TURN_PARTITIONS;
    if (!status) status = stop(fetch) < 0 ? -1 : add_unchanged(fetch, woken);
    return status < 0 ? -1 : status ? call_python(fetch, "_finish") : send_results(fetch);
}

static PyObject *look_again(PyObject *module, PyObject *fetch) {
    (void)module;
    PyObject *session = SLOT(fetch, in_fetch.session), *woken = SLOT(session, in_fetch_session.woken);
    set_flag(session, in_fetch_session.is_woken, false);
    if (SLOT(session, in_fetch_session.request) != fetch || SLOT(fetch, in_fetch.turn) != Py_None) Py_RETURN_NONE;
    if (SLOT(fetch, in_fetch.gathered) != Py_None || PyDict_GET_SIZE(woken) > TURN_PARTITIONS)
        return PyObject_CallMethod(fetch, "_gather", NULL);
    Py_INCREF(woken);
    int status = set_slot(session, in_fetch_session.woken, PyDict_New()) < 0 ? -1 : look_at(fetch, woken);
    Py_DECREF(woken);
    return status < 0 ? NULL : Py_NewRef(Py_None);
}

/* A request that has arrived. The references are borrowed. */
typedef struct {
    PyObject *context, *connection, *request, *begun_ns;
    RequestHeader header;
} Arrival;

static PyObject *make_head(const RequestHeader *header) {
    uint8_t head[5] = {0}; /* the correlation id, and no tagged fields */
    put32(head, (uint32_t)header->correlation_id);
    return span_to_bytes((Span){head, header->version >= FETCH_FLEXIBLE_SINCE ? 5 : 4});
}

static PyObject *new_fetch(const Arrival *arrival, PyObject *response, PyObject *head, PyObject *session) {
    PyObject *fetch = new_object(in_fetch.type);
    if (!fetch) return NULL;
    set_slot(fetch, in_fetch.context, Py_NewRef(arrival->context));
    set_slot(fetch, in_fetch.answer, Py_NewRef(response));
    set_slot(fetch, in_fetch.head, Py_NewRef(head));
    set_slot(fetch, in_fetch.request, Py_NewRef(arrival->request));
    set_slot(fetch, in_fetch.session, Py_NewRef(session));
    set_slot(fetch, in_fetch.first_results, Py_NewRef(Py_None));
    set_slot(fetch, in_fetch.gathered, Py_NewRef(Py_None));
    set_slot(fetch, in_fetch.turn, Py_NewRef(Py_None));
    set_number(fetch, in_fetch.version, arrival->header.version);
    set_number(fetch, in_fetch.wait_ms, 0);
    set_flag(session, in_fetch_session.is_woken, false);
    if (set_slot(fetch, in_fetch.timeouts, PyObject_GetAttr(arrival->context, names.timeouts)) < 0) Py_CLEAR(fetch);
    return fetch;
}

static int open_and_start(const Arrival *arrival, PyObject *response, PyObject *head) {
    PyObject *session;
    Outcome outcome = begin_without_session(arrival->request, &session);
    if (outcome == DECLINED) outcome = continue_session(arrival->context, arrival->request, &session);
    if (outcome == DECLINED)
        session = PyObject_CallFunction(broker.open_session, "OOOiO", arrival->context, response, arrival->request,
                                        arrival->header.version, head);
    if (outcome == RAISED || !session) return -1;
    if (session == Py_None) return drop_result(session);
    PyObject *fetch = new_fetch(arrival, response, head, session);
    int status = fetch ? start(fetch) : -1;
    Py_XDECREF(fetch);
    Py_DECREF(session);
    return status;
}

static Outcome handle_request(const Arrival *arrival) {
    PyObject *context = arrival->context, *connection = arrival->connection;
    bool is_follower = int_field(arrival->request, FETCH_DATA_REPLICA_ID) >= 0;
    Outcome outcome = is_follower ? authorize(context, connection, CLUSTER_ACTION, broker.cluster_name) : HANDLED;
    if (outcome != HANDLED) return outcome;
    PyObject *times = find_request_times(context, is_follower ? broker.follower : broker.consumer);
    PyObject *head = times ? make_head(&arrival->header) : NULL;
    PyObject *response = head ? expect_response(connection, false, times, arrival->begun_ns) : NULL;
    /* Quotas for all clients must not slow replication down. */
    bool has_failed = !response || count_requests(times, arrival->header.version, 1) < 0 ||
                      open_and_start(arrival, response, head) < 0 || note_handled(response) < 0 ||
                      (!is_follower && charge_handling_time(context, connection, arrival->begun_ns) < 0);
    Py_XDECREF(times);
    Py_XDECREF(head);
    Py_XDECREF(response);
    return has_failed ? RAISED : HANDLED;
}

static Outcome handle_frame(Arrival *arrival, WireReader *reader) {
    arrival->header = read_request_header(reader);
    if (arrival->header.api_key != API_KEY || !has_known_client_id(arrival->connection, &arrival->header))
        return DECLINED;
    reader->is_flexible = arrival->header.version >= FETCH_FLEXIBLE_SINCE;
    skip_tags(reader);
    if (!(arrival->request = parse_fetch_request(reader, arrival->header.version))) return RAISED;
    Outcome outcome = arrival->request == Py_None ? DECLINED : handle_request(arrival);
    Py_DECREF(arrival->request);
    return outcome;
}

static PyObject *handle_fetch(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    Py_ssize_t first, end;
    Py_buffer data;
    if (!has_arguments("fetch", count, 5) || get_received(args + 2, PyBUF_SIMPLE, &data, &first, &end) < 0) return NULL;
    WireReader reader = {(uint8_t *)data.buf + first, (uint8_t *)data.buf + end, FETCH_ELEMENTS_MAX};
    Arrival arrival = {.context = args[0], .connection = args[1], .begun_ns = read_timer()};
    Outcome outcome = arrival.begun_ns ? handle_frame(&arrival, &reader) : RAISED;
    Py_XDECREF(arrival.begun_ns);
    PyBuffer_Release(&data);
    return outcome == RAISED ? NULL : PyBool_FromLong(outcome == HANDLED);
}

static PyMethodDef methods[] = {
    {"fetch", FASTCALL(handle_fetch), "fetch(context, connection, data, start, end): see Service.try_fetch."},
    {"look_again", look_again, METH_O, "look_again(fetch): see Fetch._look_again."},
    {NULL},
};

int add_fetch(PyObject *module) { return PyModule_AddFunctions(module, methods); }
