/* Fetch as a follower writes and reads it; see `corral/kafka/replication/fetch_messages.py`. */
#ifndef CORRAL_FETCHER_CODEC_H
#define CORRAL_FETCHER_CODEC_H

#include "broker/fetch_codec.h"

/* One partition of a response. */
typedef struct {
    PyObject *topic; /* a tuple that begins with its name and its id */
    int32_t index, error_code;
    int64_t high_watermark, start_offset;
    Span records;
    bool has_diverged;
    int64_t diverging_epoch, diverging_end_offset;
    PyObject *owner;     /* borrowed: the object whose buffer has the records */
    Py_ssize_t position; /* of the records in that buffer */
} Fetched;

/* The partitions of a response. It owns their `topic`. */
typedef struct {
    Output memory;
    Py_ssize_t count;
} FetchedList;

static inline Fetched *fetched_at(const FetchedList *list, Py_ssize_t index) {
    return (Fetched *)list->memory.data + index;
}

/* Reads the topics of a response in `data`. DECLINED if Python has to read them. */
Outcome read_fetched_list(WireReader *reader, int version, const Py_buffer *data, FetchedList *list);

/* Fills the list from one of `FetchedRecords`, which must outlive it. Returns -1 with an exception. */
int unpack_fetched_list(PyObject *tuples, FetchedList *list);

/* Also needed if filling it has failed. */
void release_fetched_list(FetchedList *list);

/* As `FetchedRecords`. */
PyObject *pack_fetched(const Fetched *fetched);

/* The body of a request with topic ids that forgets nothing. `replica` is the id and the epoch of this broker. */
void write_incremental_body(WireWriter *writer, PyObject *fetcher, int version, PyObject *replica);

#endif
