/* Messages that leave together, in one object. */
#ifndef CORRAL_OUTPUT_H
#define CORRAL_OUTPUT_H

#include "native.h"

typedef struct {
    uint8_t *data;
    Py_ssize_t size, capacity;
} Output;

/* Makes room for `size` bytes more in the memory. Returns -1 with an exception. */
int grow_output(Output *output, Py_ssize_t size);

/* Room for `size` bytes more. NULL with an exception. */
static inline uint8_t *reserve(Output *output, Py_ssize_t size) {
    if (output->size + size > output->capacity && grow_output(output, size) < 0) return NULL;
    uint8_t *at = output->data + output->size;
    output->size += size;
    return at;
}

/* The messages, which are no longer in the output. NULL with an exception. */
PyObject *take_output(Output *output);

void drop_output(Output *output);

#endif
