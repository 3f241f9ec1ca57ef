/* The encoded form of writes. A request and its transaction differ only in the tail, which follows path, data and ACL.
 */
#ifndef CORRAL_WRITES_H
#define CORRAL_WRITES_H

#include "zookeeper/tree.h"

enum {
    TXN_HEADER_BYTES = 32,
    REQUEST_TAIL_BYTES = 4, /* a version, or the flags of a create */
    MULTI_HEADER_BYTES = 9, /* type, done, error */
    PART_HEADER_BYTES = 8,  /* in a multi's transaction: type, length */
};

typedef struct {
    int32_t op;
    const uint8_t *path, *data, *acl, *tail; /* `data` follows its length */
    Py_ssize_t path_size, data_size, acl_size;
} Write;

static inline bool is_create(int32_t op) { return op == CREATE || op == CREATE2; }

/* Whether an operation is a write that the module knows. */
static inline bool is_plain_write(int32_t op) { return op == SET_DATA || is_create(op) || op == DELETE || op == MULTI; }

/* These decode a setData, create, delete or check. They return false if Python has to: it is another operation,
 * malformed, or about a special znode. */
bool decode_request(Write *write, int32_t op, const uint8_t *at, const uint8_t *end);
bool decode_record(Write *write, int32_t op, const uint8_t *at, const uint8_t *end);

/* Decodes the part of a multi's transaction that begins at `at`. Returns where the next one begins, or NULL. The tail
 * of an error is its code. */
const uint8_t *decode_part(Write *write, const uint8_t *at, const uint8_t *end);

/* The outcome in a multi's transaction. It is not plain unless it has parts, and all can be decoded. */
typedef enum { NOT_PLAIN, SUCCEEDED, FAILED } Outcome;
Outcome outcome_of_multi(const uint8_t *record, const uint8_t *end);

/* The body of the response to a write. `body` is that of the znode after it. */
PyObject *result_of(int32_t op, PyObject *path, PyObject *body);

#endif
