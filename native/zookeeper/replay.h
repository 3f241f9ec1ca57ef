/* Applies transactions from their encoded records. */
#ifndef CORRAL_REPLAY_H
#define CORRAL_REPLAY_H

#include "native.h"

typedef struct {
    PyObject *tree;
    int64_t session, zxid, time_ms;
} Transaction;

/* Does what `DataTree.apply` does. Returns the body of the response; NULL without an exception if Python has to do it,
 * and nothing was changed. */
PyObject *apply_record(const Transaction *transaction, int32_t op, const uint8_t *record, const uint8_t *end);

#endif
