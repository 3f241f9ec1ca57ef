/* Produce responses that wait for replicas; see `corral/kafka/server/produce/acknowledgement.py`. */
#ifndef CORRAL_ACKNOWLEDGEMENT_H
#define CORRAL_ACKNOWLEDGEMENT_H

#include "broker/broker_objects.h"

enum { ALL_REPLICAS = -1 }; /* a value of `acks` */

/* `DelayedResponse(...)`, for an `Unacknowledged` request with `acks=all` whose partitions all have to replicate. */
Outcome delay_response(PyObject *context, PyObject *answer, int version, PyObject *request);

/* Calls a `PartitionWait` without an error. Returns -1 with an exception. */
int end_partition_wait(PyObject *wait);

#endif
