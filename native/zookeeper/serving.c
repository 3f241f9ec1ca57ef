#include "zookeeper/serving.h"

struct ConnectionSlots in_connection = {
    {"server"},
    {"tree"},
    {"session"},
    {"transport"},
    {"out"},
    {"waiting"},
    {"closed"},
    {"close_after_flush"},
    {"_read_paused"},
    {"_write_paused"},
    {"_chunks"},
    {"received"},
    {"sent"},
    {"last_op"},
    {"last_cxid"},
    {"last_zxid"},
    {"last_response_ms"},
    {"last_latency_ms"},
    {"latency"},
    {"writes_answered"},
    {"reads_behind_answered"},
    {"write_latency_ms"},
    {"_answered_at_once"},
    {"_waiting_bytes"},
    {"identities"},
};
struct SessionSlots in_session = {{"id"}, {"local"}, {"owner"}, {"timeout_ms"}, {"bucket_ms"}};
struct PipelineSlots in_pipeline = {{"zxid"},      {"preparer"},      {"tree"},       {"clock"},
                                    {"dirty"},     {"outstanding"},   {"watches"},    {"_commitment"},
                                    {"_gathered"}, {"_transactions"}, {"_batch_min"}, {"_is_commit_due"}};
struct StatsSlots in_stats = {{"packets_received"}, {"packets_sent"}, {"bytes_received"}, {"bytes_sent"},
                              {"latency"},          {"read_latency"}, {"reply_sizes"},    {"answered_at_once"},
                              {"watch_events"},     {"watch_bytes"}};

PyTypeObject *connection_type, *pipeline_type, *stats_type, *tracker_type;

static PyObject *use_serving_classes(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *connection, *pipeline, *session, *stats, *tracker;
    if (!PyArg_ParseTuple(args, "OOOOO", &connection, &pipeline, &session, &stats, &tracker)) return NULL;
    if (FIND_SLOTS(connection, in_connection) || FIND_SLOTS(pipeline, in_pipeline) || FIND_SLOTS(session, in_session) ||
        FIND_SLOTS(stats, in_stats))
        return NULL;
    connection_type = (PyTypeObject *)Py_NewRef(connection);
    pipeline_type = (PyTypeObject *)Py_NewRef(pipeline);
    stats_type = (PyTypeObject *)Py_NewRef(stats);
    tracker_type = (PyTypeObject *)Py_NewRef(tracker);
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"use_serving_classes", use_serving_classes, METH_VARARGS, "Tell the module the classes that serve clients."},
    {NULL},
};

int add_serving(PyObject *module) { return PyModule_AddFunctions(module, methods); }
