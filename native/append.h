#ifndef CORRAL_APPEND_H
#define CORRAL_APPEND_H

#include "native.h"

/* Appends a batch. Returns 1 if it was written, with its first offset; 0 if Python has to do it, and nothing was
 * changed; -1 with an exception. The first bytes of the batch are overwritten with what the leader assigns. */
int append_batch(PyObject *log, uint8_t *batch, Py_ssize_t size, int64_t leader_epoch, PyObject *budget,
                 int64_t *first_offset);

#endif
