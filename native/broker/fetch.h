/* A Fetch request from its frame to its response; see `corral/kafka/server/fetch/handler.py`.
 *
 * Python takes over a request that times out, loses its connection, or has too many partitions for one turn.
 */
#ifndef CORRAL_FETCH_H
#define CORRAL_FETCH_H

#include "broker/broker_objects.h"

/* `WaitingRequest.wake`. Returns -1 with an exception. */
int wake_fetch(PyObject *fetch);

#endif
