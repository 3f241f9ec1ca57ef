#include "broker/traffic.h"

#include "broker/fetch_codec.h"

static int count_result(PyObject *traffic, PyObject *topics, PyObject *result, bool is_follower) {
    PyObject *fetched = FIELD(result, RESULT_FETCHED);
    PyObject *partition = SLOT(FIELD(result, RESULT_POSITION), in_position.partition);
    if (partition == Py_None) return 0;
    PyObject *topic = PyDict_GetItem(topics, SLOT(partition, in_partition.topic));
    if (!topic || int_field(fetched, FETCHED_ERROR_CODE))
        return drop_result(PyObject_CallMethod(traffic, "_count_fetched", "OOi", partition, fetched, is_follower));
    if (add_to(topic, in_traffic.fetch_requests, 1) < 0) return -1;
    return add_to(topic, is_follower ? in_traffic.replication_bytes_out : in_traffic.bytes_out, fetched_bytes(fetched));
}

int count_fetched(PyObject *traffic, PyObject *results, bool is_follower) {
    PyObject *topics = PyObject_GetAttr(traffic, names.counted_topics);
    int status = topics ? 0 : -1;
    for (Py_ssize_t i = 0; !status && i < PyList_GET_SIZE(results); i++)
        status = count_result(traffic, topics, PyList_GET_ITEM(results, i), is_follower);
    Py_XDECREF(topics);
    return status;
}

static PyObject *count_for_python(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *traffic, *results;
    int is_follower;
    if (!PyArg_ParseTuple(args, "OO!p", &traffic, &PyList_Type, &results, &is_follower)) return NULL;
    return count_fetched(traffic, results, is_follower) < 0 ? NULL : Py_NewRef(Py_None);
}

static PyMethodDef methods[] = {
    {"count_fetched", count_for_python, METH_VARARGS,
     "count_fetched(traffic, results, is_follower): see Traffic.fetched."},
    {NULL},
};

int add_traffic(PyObject *module) { return PyModule_AddFunctions(module, methods); }
