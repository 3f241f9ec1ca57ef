/* Numbers and durations of requests; see `corral/kafka/server/metrics/requests.py`.
 *
 * Functions that return an int return -1 with an exception.
 */
#ifndef CORRAL_REQUEST_METRICS_H
#define CORRAL_REQUEST_METRICS_H

#include "broker/broker_objects.h"

/* `time.perf_counter_ns` */
static inline PyObject *read_timer(void) { return PyObject_CallNoArgs(broker.perf_counter_ns); }

/* The nanoseconds since a reading of the timer. */
int64_t elapsed_ns(PyObject *begun_ns);

/* `context.request_times[name]`, a new reference. */
PyObject *find_request_times(PyObject *context, PyObject *name);

/* Counts requests that have arrived. */
int count_requests(PyObject *times, int version, int64_t count);

/* Notes the durations of requests that have got their responses. */
int note_durations(PyObject *times, int64_t local_ns, int64_t remote_ns, int64_t count);

#endif
