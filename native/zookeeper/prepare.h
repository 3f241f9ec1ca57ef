/* From a request to a transaction, for plain writes. */
#ifndef CORRAL_PREPARE_H
#define CORRAL_PREPARE_H

#include "common/output.h"

/* What writes that are prepared together share. All objects are borrowed from the pipeline, which lives longer. */
typedef struct {
    PyObject *preparer, *states, *tree;
    PyObject *under_way;    /* the generations of `PendingStates`, as a tuple; owned */
    PyObject *gathered;     /* the generation that takes changes */
    PyObject *before_multi; /* the gathered one while a multi has its own */
    Output record;          /* of the latest transaction */
    int32_t error;          /* why the latest write was refused; 0 if it was not */
    PyObject *session_id;
    int64_t session;
    bool has_digests;
    uint64_t digest;
} Preparing;

/* Fields of the header of a transaction, and who asks for it. */
typedef struct {
    int64_t zxid, time_ms;
    int32_t xid, op;
    PyObject *identities;
} Head;

/* Returns 1 if plain writes can be prepared here, 0 if Python has to, -1 with an exception. */
int begin_preparing(Preparing *preparing, PyObject *preparer);

/* The same for a session, whose writes follow. */
int prepare_for(Preparing *preparing, PyObject *session_id);

/* Stores the digest that the tree will have. */
int end_preparing(Preparing *preparing);

/* Does what `Preparer.prepare` does. Returns 1 with the effect and the entry for the log, as new references; 0 if
 * Python has to prepare the request, and nothing was changed; -1 with an exception. `body` is the request after its
 * header. If it is refused, the `op` of `head` becomes ERROR. */
int prepare(Preparing *preparing, Head *head, const uint8_t *body, Py_ssize_t size, PyObject **effect,
            PyObject **entry);

#endif
