#include "broker/journal.h"

#include "broker/append.h"
#include "broker/partition.h"
#include "records/keyed_batch.h"

Outcome append_to_journal(PyObject *replica, PyObject *records, int64_t now_ms, int64_t *end_offset) {
    if (!is_leader(replica) || !has_enough_replicas(replica)) return DECLINED;
    PyObject *data = build_keyed_batch(records, now_ms, 0, -1, -1, -1);
    if (!data) return RAISED;
    RecordBatch batch;
    Appended appended;
    Outcome outcome = DECLINED;
    if (data != Py_None && read_batch((uint8_t *)PyByteArray_AS_STRING(data), Py_SIZE(data), &batch))
        outcome = append_for_coordinator(SLOT(replica, in_partition.log), batch,
                                         int_in(replica, in_partition.leader_epoch), false, &appended);
    Py_DECREF(data);
    if (outcome != HANDLED) return outcome;
    *end_offset = appended.base_offset + batch.record_count;
    return note_appended(replica) < 0 ? RAISED : HANDLED;
}

static PyObject *append_records(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    (void)module;
    if (!has_arguments("append_records", count, 3)) return NULL;
    int64_t now_ms = PyLong_AsLongLong(args[2]), end_offset = 0;
    return PyErr_Occurred() || append_to_journal(args[0], args[1], now_ms, &end_offset) == RAISED ? NULL
                                                                                                  : INT(end_offset);
}

static PyMethodDef methods[] = {
    {"append_records", FASTCALL(append_records),
     "append_records(replica, records, now_ms): the offset after them; 0 if Python has to append them."},
    {NULL},
};

int add_journal(PyObject *module) { return PyModule_AddFunctions(module, methods); }
