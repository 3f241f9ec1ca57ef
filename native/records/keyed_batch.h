#ifndef CORRAL_KEYED_BATCH_H
#define CORRAL_KEYED_BATCH_H

#include "native.h"

/* A bytearray; None unless `pairs` is a list of pairs of bytes or None. NULL with an exception. */
PyObject *build_keyed_batch(PyObject *pairs, int64_t timestamp, int attributes, int64_t producer_id, int epoch,
                            int sequence);

#endif
