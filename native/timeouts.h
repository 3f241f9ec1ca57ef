/* The deadlines of waiting requests; see `corral/kafka/server/timeouts.py`. Both return -1 with an exception. */
#ifndef CORRAL_TIMEOUTS_H
#define CORRAL_TIMEOUTS_H

#include "broker_objects.h"

/* `context.timeouts.add` */
int add_timeout(PyObject *context, PyObject *request, PyObject *timeout_ms);

/* `context.timeouts.remove` */
int remove_timeout(PyObject *context, PyObject *request, PyObject *timeout_ms);

#endif
