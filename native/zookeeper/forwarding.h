/* The writes of a learner's clients on their way to the leader, and back as transactions; see `ForwardedWrites`. */
#ifndef CORRAL_FORWARDING_H
#define CORRAL_FORWARDING_H

#include "zookeeper/answers.h"

/* Requests that leave together. */
typedef struct {
    PyObject *writes, *connection; /* borrowed */
    PyObject *session_id;          /* borrowed */
    int64_t session;
    PyObject *queue, *identities; /* of this session; owned */
    PyObject *since_ms;           /* owned */
    Output packets;
    Py_ssize_t count;
} Forwarding;

/* Whether writes are sent to a leader. */
bool is_forwarding(PyObject *pipeline);

void begin_forwarding(Forwarding *forwarding, PyObject *writes);

/* Takes the requests of a session from now on. Returns 1, or -1 with an exception. */
int forward_for(Forwarding *forwarding, PyObject *connection, PyObject *session_id);

/* Adds a request to those that leave together. Returns 1, or -1 with an exception. */
int forward_request(Forwarding *forwarding, uint32_t xid, int32_t op, const uint8_t *body, Py_ssize_t size);

/* Sends the requests. */
int end_forwarding(Forwarding *forwarding);

/* Whether a client of this member waits for a transaction of a session, and can be answered by `answer_awaited`.
 * Returns 0 if none waits, 1 if it can, 2 if Python has to do it, -1 with an exception. */
int find_awaited(PyObject *writes, PyObject *session_id, uint32_t xid, int32_t op);

int answer_awaited(Answers *answers, PyObject *writes, PyObject *session_id, int64_t zxid, PyObject *reply);

/* The connections that have replies to send. Borrowed. */
PyObject *dirty_connections(PyObject *writes);

#endif
