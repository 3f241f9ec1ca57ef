/* The partitions of a fetch session (KIP-227); see `corral/kafka/server/fetch/sessions.py`. */
#ifndef CORRAL_FETCH_SESSIONS_H
#define CORRAL_FETCH_SESSIONS_H

#include "broker/broker_objects.h"

/* Functions that return an int return -1 with an exception. `results` is `FetchReader.results`. */

/* `FetchSessions.open`, for the next request of a session that keeps its partitions. `*session` is a new reference. */
Outcome continue_session(PyObject *context, PyObject *request, PyObject **session);

/* `Position.partition_changed` */
int wake_position(PyObject *position);

/* `FetchSession.watch` */
int watch_results(PyObject *session, PyObject *results);

/* `Position.watch` for each result. */
int rewatch_results(PyObject *results);

/* `FetchSession.select` */
PyObject *select_results(PyObject *session, PyObject *results);

/* `FetchSession.close` */
int unwatch_positions(PyObject *session);

/* `FetchSessions.open` for a consumer that wants no session, as librdkafka does. `*session` is a new reference. */
Outcome begin_without_session(PyObject *request, PyObject **session);

/* `FetchSession.discard` */
void discard_positions(PyObject *session);

#endif
