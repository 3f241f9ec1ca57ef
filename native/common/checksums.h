#ifndef CORRAL_CHECKSUMS_H
#define CORRAL_CHECKSUMS_H

#include "native.h"

uint32_t crc32c(const uint8_t *data, size_t size);

/* Goes on with `crc`. Returns -1 with an exception. */
int extend_crc32(const uint8_t *data, size_t size, uint32_t *crc);

/* Of bytes. Returns -1 with an exception. */
int adler32_of(PyObject *data, uint32_t *checksum);

/* To be called once, before the others. */
int prepare_checksums(void);

#endif
