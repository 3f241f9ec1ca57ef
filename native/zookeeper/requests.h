/* Requests as long as they are plain: the reads that reads.c knows, and the writes that prepare.c knows. */
#ifndef CORRAL_REQUESTS_H
#define CORRAL_REQUESTS_H

#include "common/output.h"
#include "zookeeper/forwarding.h"
#include "zookeeper/prepare.h"
#include "zookeeper/serving.h"

/* Writes that go into a pipeline together, of one client or of several. Python must not touch the pipeline before
 * `end_writing`. */
typedef struct {
    PyObject *pipeline;
    PyObject *connection; /* None if another member has the client */
    PyObject *session;
    Preparing preparing;
    Forwarding forwarding; /* instead, on a learner */
    bool is_preparing, is_forwarding;
    int64_t zxid, zxid_max, time_ms;
    PyObject *logged; /* entries for the log; owned */
} Writing;

/* How many writes the pipeline does not know yet. */
static inline Py_ssize_t count_written(const Writing *writing) {
    return (writing->logged ? PyList_GET_SIZE(writing->logged) : 0) + writing->forwarding.count;
}

/* Takes the writes of a session from now on. Returns 1, 0 if Python has to submit them, or -1 with an exception. */
int write_for(Writing *writing, PyObject *connection, PyObject *session);

/* Submits a write as `WritePipeline.submit` does. Returns 1, 0 or -1 as `prepare`. */
int submit(Writing *writing, PyObject *identities, uint32_t xid, int32_t op, const uint8_t *body, Py_ssize_t size);

/* Brings the pipeline up to date. */
int end_writing(Writing *writing);

/* The same if there is an exception, which stays. */
void end_failed_writing(Writing *writing);

/* What a connection sent at once, and how far it is served. */
typedef struct {
    const uint8_t *data;
    Py_ssize_t position, end;
    Py_ssize_t budget;   /* bytes of replies */
    int64_t limit;       /* of requests in process */
    int64_t outstanding; /* writes in process */
    bool must_wait;      /* see `Connection._must_wait` */
    Py_ssize_t longest;  /* valid frame */
    Py_ssize_t served;
    int32_t xid, op; /* of the last request served */
    Output replies;
} Requests;

/* Serves requests as long as they are plain. Returns -1 with an exception. */
int serve_requests(Requests *requests, Writing *writing, PyObject *connection);

#endif
