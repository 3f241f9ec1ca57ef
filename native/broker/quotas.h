/* Client quotas (KIP-13); see `corral/kafka/quotas/throttling.py`. */
#ifndef CORRAL_QUOTAS_H
#define CORRAL_QUOTAS_H

#include "broker/broker_objects.h"

/* `context.throttling.charge` for a connection's client, if there are quotas. Returns the throttle time in
 * milliseconds; -1 with an exception. */
int64_t charge_quota(PyObject *context, PyObject *connection, PyObject *key, double amount);

/* Lowers `*bytes_max` to `Throttling.fetch_bytes_max`. Returns -1 with an exception. */
int limit_fetch(PyObject *context, PyObject *connection, int64_t *bytes_max);

/* `Throttling.admit_fetch`, for a client that stays below its quota or has none. */
Outcome admit_fetch(PyObject *context, PyObject *connection, double size);

/* Charges the time since a reading of the timer, and that which threads have spent on the client's batches (KIP-124).
 * Mutes a client that is over its quota. Returns -1 with an exception. */
int charge_handling_time(PyObject *context, PyObject *connection, PyObject *begun_ns);

#endif
