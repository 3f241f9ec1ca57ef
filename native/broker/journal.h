/* Writes the records of coordinators; see `corral/kafka/replication/journal.py`. */
#ifndef CORRAL_JOURNAL_H
#define CORRAL_JOURNAL_H

#include "broker/broker_objects.h"

/* Appends a list of keys and values as one batch, if the replica leads and has enough others in sync. */
Outcome append_to_journal(PyObject *replica, PyObject *records, int64_t now_ms, int64_t *end_offset);

#endif
