#include "common/output.h"

enum { OUTPUT_BYTES = 64 << 10, SPARE_BYTES = 1 << 20 };

/* The memory of the last output, for the next one: growing costs more than all the rest. */
static Output spare;

int grow_output(Output *output, Py_ssize_t size) {
    if (!output->data && spare.data) {
        *output = spare;
        spare = (Output){NULL, 0, 0};
        if (size <= output->capacity) return 0;
    }
    Py_ssize_t capacity = 2 * output->capacity + size;
    if (capacity < OUTPUT_BYTES) capacity = OUTPUT_BYTES;
    uint8_t *data = PyMem_Realloc(output->data, (size_t)capacity);
    if (!data) {
        PyErr_NoMemory();
        return -1;
    }
    output->data = data;
    output->capacity = capacity;
    return 0;
}

void drop_output(Output *output) {
    if (!spare.data && output->capacity <= SPARE_BYTES) {
        output->size = 0;
        spare = *output;
    } else {
        PyMem_Free(output->data);
    }
    *output = (Output){NULL, 0, 0};
}

PyObject *take_output(Output *output) {
    PyObject *messages = PyBytes_FromStringAndSize((const char *)output->data, output->size);
    drop_output(output);
    return messages;
}
