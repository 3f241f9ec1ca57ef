/* What threads find out about the batches of Produce requests, before the event loop handles the requests.
 *
 * It depends only on the bytes, and refuses nothing: the event loop checks a batch itself unless it was found valid.
 */
#ifndef CORRAL_INSPECTION_H
#define CORRAL_INSPECTION_H

#include "records/record_batch.h"
#include "records/records.h"

#include <stdatomic.h>

typedef struct {
    uint8_t *data;
    int64_t size;
    bool is_valid; /* The checksum is right, and the records are well-formed. */
    uint8_t header[BATCH_HEADER_BYTES];
    Summary summary;
} Inspection;

typedef struct {
    int count;
    int64_t compressed_bytes;
    _Atomic int64_t uncharged_ns; /* for the client's quota of handling time */
    Inspection batches[];         /* in the order of their addresses */
} Inspections;

/* The batches of some complete frames, in memory of `malloc`. NULL if there are none. */
Inspections *find_batches(uint8_t *frames, uint8_t *end);

void inspect_batch(Inspections *inspections, int index);

/* The other functions are for the event loop. */

/* An object that owns them; None for NULL. */
PyObject *wrap_inspections(Inspections *inspections);

/* Of the requests that a connection is handling; NULL if there are none. */
Inspections *inspections_of(PyObject *connection);

/* Another core has received the batches. Parsing would miss the cache at one after the other. It accepts NULL. */
void prefetch_headers(const Inspections *inspections);

/* NULL unless a thread has found this batch valid. `inspections` may be NULL. */
const Summary *find_summary(const Inspections *inspections, const RecordBatch *batch);

#endif
