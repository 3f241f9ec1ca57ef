/* Reads the partitions of a Fetch request; see `corral/kafka/server/fetch/reader.py`.
 *
 * It takes consumers and in-sync followers that read the tail of a log, or have nothing to read. For each other
 * partition it calls `FetchReader.read_partition`.
 */
#ifndef CORRAL_FETCH_READER_H
#define CORRAL_FETCH_READER_H

#include "broker/broker_objects.h"

/* `FetchReader(context, connection, request, version)` */
PyObject *new_fetch_reader(PyObject *context, PyObject *connection, PyObject *request, PyObject *version);

/* `FetchReader.read`, for a list that nothing else changes. Returns 1 if it has stopped at a partition that is not
 * in the page cache, and -1 with an exception. */
int read_positions(PyObject *reader, PyObject *positions);

#endif
