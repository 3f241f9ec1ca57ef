#include "native.h"

#include <structmember.h>

int find_slots(PyObject *type, Slot *slots, size_t count) {
    for (size_t i = 0; i < count; i++) {
        PyObject *descriptor = PyObject_GetAttrString(type, slots[i].name);
        if (!descriptor) return -1;
        if (!Py_IS_TYPE(descriptor, &PyMemberDescr_Type)) {
            PyErr_Format(PyExc_TypeError, "%R has no slot %s", type, slots[i].name);
            Py_DECREF(descriptor);
            return -1;
        }
        slots[i].offset = ((PyMemberDescrObject *)descriptor)->d_member->offset;
        Py_DECREF(descriptor);
    }
    return 0;
}

PyObject *take_tuple(PyObject **items, Py_ssize_t count) {
    PyObject *tuple = PyTuple_New(count);
    for (Py_ssize_t i = 0; i < count; i++) {
        if (!tuple || !items[i]) {
            Py_XDECREF(items[i]);
            Py_CLEAR(tuple);
        } else {
            PyTuple_SET_ITEM(tuple, i, items[i]);
        }
    }
    return tuple;
}

PyObject *take_named_tuple(PyTypeObject *type, PyObject **items, Py_ssize_t count) {
    if (type == &PyTuple_Type) return take_tuple(items, count);
    PyObject *tuple = type->tp_alloc(type, count);
    bool is_whole = tuple;
    for (Py_ssize_t i = 0; i < count; i++) {
        is_whole &= items[i] != NULL;
        if (tuple)
            PyTuple_SET_ITEM(tuple, i, items[i]);
        else
            Py_XDECREF(items[i]);
    }
    if (!is_whole) {
        Py_XDECREF(tuple);
        return NULL;
    }
#if PY_VERSION_HEX >= 0x030E0000
    ((PyTupleObject *)tuple)->ob_hash = -1; /* not computed yet */
#endif
    return tuple;
}
