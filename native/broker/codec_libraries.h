/* Calls the libraries of gzip and zstd for a small batch, without the Python code around them; see
 * `corral/kafka/records/compression.py`. */
#ifndef CORRAL_CODEC_LIBRARIES_H
#define CORRAL_CODEC_LIBRARIES_H

#include "broker/broker_objects.h"

/* The records of a body, as bytes or a bytearray. NULL without an exception if Python has to decide: the body is
 * damaged or unusual, or it expands to more than `capacity`, which is positive. */
PyObject *decompress_gzip(const uint8_t *data, Py_ssize_t size, Py_ssize_t capacity);
PyObject *decompress_zstd(const uint8_t *data, Py_ssize_t size, Py_ssize_t capacity);

#endif
