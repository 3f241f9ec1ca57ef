/* Answering writes. */
#ifndef CORRAL_ANSWERS_H
#define CORRAL_ANSWERS_H

#include "common/output.h"
#include "zookeeper/serving.h"

enum { LONG_BODY = 16 << 10 }; /* Python sends the body of a longer znode without a copy */

int add_reply(Output *replies, uint32_t xid, int64_t zxid, const uint8_t *body, Py_ssize_t size);

/* Queues the replies behind those that the connection has already. */
int hand_over(Output *replies, PyObject *out);

/* The znode that a getData asks for, if it is plain: it sets no watch, and everybody may read. Borrowed. */
PyObject *node_to_read(PyObject *nodes, const uint8_t *body, Py_ssize_t size);

/* Whether the replies of a connection can be queued without calling it. */
bool takes_answers(PyObject *connection);

/* Replies to writes that were applied together. Those to one connection mostly stand together. */
typedef struct {
    PyObject *tree, *dirty; /* borrowed */
    PyObject *connection;   /* owned; NULL before the first */
    Output replies;
    int64_t writes, latency_ms;
} Answers;

/* Adds the reply to the write at the head of `waiting`, and the replies to the reads behind it. */
int answer(Answers *answers, PyObject *connection, uint32_t xid, int64_t zxid, const uint8_t *body, Py_ssize_t size,
           int64_t latency_ms);

/* Queues the replies. To be called before Python looks at the connections. */
int end_answers(Answers *answers);

/* The same after an exception. */
void drop_answers(Answers *answers);

#endif
