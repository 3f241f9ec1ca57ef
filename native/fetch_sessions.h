/* The partitions of a fetch session (KIP-227); see `corral/kafka/server/fetch/sessions.py`. */
#ifndef CORRAL_FETCH_SESSIONS_H
#define CORRAL_FETCH_SESSIONS_H

#include "broker_objects.h"

/* `Position.partition_changed`. Returns -1 with an exception. */
int wake_position(PyObject *position);

#endif
