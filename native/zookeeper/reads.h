/* getData, exists, getChildren and getChildren2: see `corral/zookeeper/server/reads.py`. */
#ifndef CORRAL_READS_H
#define CORRAL_READS_H

#include "zookeeper/answers.h"

/* Whether a request is one of these, with just a path and a watch flag. */
static inline bool is_plain_read(int64_t op, const uint8_t *body, Py_ssize_t size) {
    return (op == GET_DATA || op == EXISTS || op == GET_CHILDREN || op == GET_CHILDREN2) && size >= 5 &&
           (int32_t)get32(body) == size - 5;
}

/* Adds the response to a plain read. Returns 1, 0 if Python has to, or -1 with an exception. */
int serve_read(Output *replies, PyObject *connection, uint32_t xid, int32_t op, const uint8_t *body, Py_ssize_t size);

#endif
