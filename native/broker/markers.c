/* Appends a transaction's commit marker to its partitions; see `corral/kafka/server/handlers/markers.py`. */
#include "broker/append.h"
#include "broker/partition.h"

typedef struct {
    PyObject *topics, *wait; /* borrowed */
    RecordBatch batch;
    int must_raise_epoch;
} Marker;

static Outcome append_to_replica(const Marker *marker, PyObject *key, PyObject *partition) {
    if (!is_leader(partition) || !has_enough_replicas(partition)) return DECLINED;
    Appended appended;
    int64_t leader_epoch = int_in(partition, in_partition.leader_epoch);
    Outcome outcome = append_for_coordinator(SLOT(partition, in_partition.log), marker->batch, leader_epoch,
                                             marker->must_raise_epoch, &appended);
    if (outcome != HANDLED) return outcome;
    if (note_appended(partition) < 0) return RAISED;
    long long end_offset = appended.base_offset + 1;
    if (int_in(SLOT(partition, in_partition.log), in_log.high_watermark) >= end_offset) return HANDLED;
    return drop_result(PyObject_CallFunction(marker->wait, "OOL", key, partition, end_offset)) < 0 ? RAISED : HANDLED;
}

static Outcome append_marker(const Marker *marker, PyObject *key) {
    if (!PyTuple_Check(key) || PyTuple_GET_SIZE(key) != 2) return DECLINED;
    /* The group coordinator has to learn of a marker in its topic. */
    int is_internal = PySequence_Contains(broker.internal_topics, FIELD(key, KEY_TOPIC));
    if (is_internal) return is_internal < 0 ? RAISED : DECLINED;
    PyObject *partitions = PyDict_GetItemWithError(marker->topics, FIELD(key, KEY_TOPIC));
    PyObject *partition = partitions ? Py_XNewRef(PyDict_GetItemWithError(partitions, FIELD(key, KEY_INDEX))) : NULL;
    if (!partition) return PyErr_Occurred() ? RAISED : DECLINED;
    Outcome outcome = append_to_replica(marker, key, partition);
    Py_DECREF(partition);
    return outcome;
}

static PyObject *append_markers(PyObject *module, PyObject *args) {
    (void)module;
    Marker marker;
    PyObject *keys;
    Py_buffer data;
    if (!PyArg_ParseTuple(args, "O!O!w*pO", &PyDict_Type, &marker.topics, &PyList_Type, &keys, &data,
                          &marker.must_raise_epoch, &marker.wait))
        return NULL;
    bool is_batch = read_batch(data.buf, data.len, &marker.batch);
    PyObject *declined = PyList_New(0);
    for (Py_ssize_t i = 0; declined && i < PyList_GET_SIZE(keys); i++) {
        PyObject *key = Py_NewRef(PyList_GET_ITEM(keys, i));
        Outcome outcome = is_batch ? append_marker(&marker, key) : DECLINED;
        if (outcome == RAISED || (outcome == DECLINED && PyList_Append(declined, key) < 0)) Py_CLEAR(declined);
        Py_DECREF(key);
    }
    PyBuffer_Release(&data);
    return declined;
}

static PyMethodDef methods[] = {
    {"append_markers", append_markers, METH_VARARGS,
     "append_markers(topics, keys, batch, must_raise_epoch, wait): calls wait(key, partition, end_offset) for each "
     "marker that is not replicated at once. Returns the keys that are left to Python."},
    {NULL},
};

int add_markers(PyObject *module) { return PyModule_AddFunctions(module, methods); }
