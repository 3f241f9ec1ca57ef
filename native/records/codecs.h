/* Decompresses the records of a batch without the GIL. As in `decompression.h`, Python decides all that is unusual. */
#ifndef CORRAL_CODECS_H
#define CORRAL_CODECS_H

#include "native.h"

/* Looks for the libraries of zstd and gzip, once. It needs the GIL, and must precede their use in any thread. */
void load_codecs(void);

/* Returns the size of `*records`, which the thread's next call overwrites; -1 if it has not decompressed them. */
Py_ssize_t decompress_records(int codec, const uint8_t *data, Py_ssize_t size, int64_t limit, const uint8_t **records);

#endif
