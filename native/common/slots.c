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
