/* The digest of the tree: see `corral/zookeeper/tree/digest.py`. */
#ifndef CORRAL_DIGEST_H
#define CORRAL_DIGEST_H

#include "native.h"

/* The share of a znode whose path and data have the checksum `crc`. */
uint32_t digest_of(const uint8_t *stat, int64_t cversion, int64_t pzxid, int64_t owner, uint32_t crc);

/* CRC-32 of path and data. Returns -1 with an exception. */
int content_crc(PyObject *path, const uint8_t *data, Py_ssize_t size, uint32_t *crc);

/* The share of a znode in the tree, which keeps it for the next time. Returns -1 with an exception. */
int digest_of_node(PyObject *tree, PyObject *path, PyObject *node, uint32_t *digest);

#endif
