#include "zookeeper/digest.h"

#include "common/checksums.h"
#include "zookeeper/tree.h"

enum { FOR_DIGEST_BYTES = 60 };

uint32_t digest_of(const uint8_t *stat, int64_t cversion, int64_t pzxid, int64_t owner, uint32_t crc) {
    uint8_t text[FOR_DIGEST_BYTES];
    memcpy(text, stat + CZXID, 16); /* czxid, mzxid */
    put64(text + 16, (uint64_t)pzxid);
    memcpy(text + 24, stat + CTIME_AT, 20); /* ctime, mtime, version */
    put32(text + 44, (uint32_t)cversion);
    memcpy(text + 48, stat + AVERSION, 4);
    put64(text + 52, (uint64_t)owner);
    extend_crc32(text, sizeof text, &crc); /* cannot fail, because it is short */
    return crc;
}

int content_crc(PyObject *path, const uint8_t *data, Py_ssize_t size, uint32_t *crc) {
    *crc = 0;
    if (extend_crc32(bytes_of(path), (size_t)PyBytes_GET_SIZE(path), crc) < 0) return -1;
    return size > 0 ? extend_crc32(data, (size_t)size, crc) : 0;
}

int digest_of_node(PyObject *tree, PyObject *path, PyObject *node, uint32_t *digest) {
    PyObject *known = SLOT(node, in_node.digest), *body = SLOT(node, in_node.body);
    if (known != Py_None) {
        *digest = (uint32_t)PyLong_AsUnsignedLong(known);
        return 0;
    }
    uint32_t crc;
    if (SLOT(node, in_node.crc) != Py_None) {
        crc = (uint32_t)PyLong_AsUnsignedLong(SLOT(node, in_node.crc));
    } else if (content_crc(path, bytes_of(body) + 4, data_bytes(body), &crc) < 0 ||
               set_slot(node, in_node.crc, PyLong_FromUnsignedLong(crc)) < 0) {
        return -1;
    }
    const uint8_t *stat = stat_of(body);
    int64_t owner = owner_of(tree, path, body), cversion = 0, pzxid = (int64_t)get64(stat + PZXID);
    PyObject *children = SLOT(node, in_node.children);
    if (children != Py_None) {
        cversion = number_in(children, in_children.cversion, 0);
        pzxid = number_in(children, in_children.pzxid, 0);
    }
    *digest = digest_of(stat, cversion, pzxid, owner, crc);
    return set_slot(node, in_node.digest, PyLong_FromUnsignedLong(*digest));
}
