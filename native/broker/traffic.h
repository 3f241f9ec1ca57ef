/* Counts what Fetch requests read; see `Traffic.fetched` in `corral/kafka/server/metrics/traffic.py`. */
#ifndef CORRAL_TRAFFIC_H
#define CORRAL_TRAFFIC_H

#include "broker/broker_objects.h"

/* Returns -1 with an exception. */
int count_fetched(PyObject *traffic, PyObject *results, bool is_follower);

#endif
