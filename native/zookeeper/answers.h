/* Answering writes. */
#ifndef CORRAL_ANSWERS_H
#define CORRAL_ANSWERS_H

#include "common/output.h"
#include "zookeeper/serving.h"

/* Queues the replies behind those that the connection has already. */
int hand_over(Output *replies, PyObject *out);

/* Whether the replies of a connection can be queued without calling it. */
bool takes_answers(PyObject *connection);

/* Replies to writes that were applied together. Those to one connection mostly stand together. */
typedef struct {
    PyObject *tree, *watches, *dirty; /* borrowed */
    PyObject *connection;             /* owned; NULL before the first */
    Output replies;
    int64_t writes, latency_ms;
} Answers;

/* Adds the reply to the write at the head of `waiting`, and the replies to the reads behind it. */
int answer(Answers *answers, PyObject *connection, uint32_t xid, int64_t zxid, PyObject *body, int64_t latency_ms);

/* Queues the replies, before Python looks at the connections, and returns `index`. A negative `result` stands for an
 * exception: then it drops them and returns NULL. */
PyObject *finish_answers(Answers *answers, int result, Py_ssize_t index);

#endif
