/* Counts what Fetch requests read; see `Traffic.fetched` in `corral/kafka/server/metrics/traffic.py`. */
#include "fetch_codec.h"

static PyObject *count_fetched(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (!has_arguments("count_fetched", count, 3) || PyList_Size(args[1]) < 0) return NULL;
    PyObject *topics = args[0], *results = args[1], *others = PyList_New(0);
    Slot bytes_out = args[2] == Py_True ? in_traffic.replication_bytes_out : in_traffic.bytes_out;
    for (Py_ssize_t i = 0; others && i < PyList_GET_SIZE(results); i++) {
        PyObject *result = PyList_GET_ITEM(results, i), *fetched = FIELD(result, RESULT_FETCHED);
        PyObject *partition = SLOT(FIELD(result, RESULT_POSITION), in_position.partition);
        PyObject *topic = partition == Py_None ? NULL : PyDict_GetItem(topics, SLOT(partition, in_partition.topic));
        bool has_failed;
        if (!topic || int_field(fetched, FETCHED_ERROR_CODE))
            has_failed = PyList_Append(others, result) < 0;
        else
            has_failed =
                add_to(topic, in_traffic.fetch_requests, 1) < 0 || add_to(topic, bytes_out, fetched_bytes(fetched)) < 0;
        if (has_failed) Py_CLEAR(others);
    }
    return others;
}

static PyMethodDef methods[] = {
    {"count_fetched", FASTCALL(count_fetched),
     "count_fetched(topics, results, is_follower): count results. Returns those with an error or of a new topic."},
    {NULL},
};

int add_traffic(PyObject *module) { return PyModule_AddFunctions(module, methods); }
