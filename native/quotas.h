/* Client quotas (KIP-13); see `corral/kafka/quotas/throttling.py`. */
#ifndef CORRAL_QUOTAS_H
#define CORRAL_QUOTAS_H

#include "broker_objects.h"

/* `Throttling.charge`. Returns the throttle time in milliseconds; -1 with an exception. */
int64_t charge_quota(PyObject *throttling, PyObject *key, PyObject *principal, PyObject *client_id, double amount);

#endif
