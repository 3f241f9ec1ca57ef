/* Znodes in memory: the classes of `corral/zookeeper/tree`, and the layout of what they hold. */
#ifndef CORRAL_TREE_H
#define CORRAL_TREE_H

#include <string.h>

#include "zookeeper/znode_table.h"

/* Codes of operations, in requests and in transactions. */
enum {
    ERROR = -1,
    CREATE = 1,
    DELETE = 2,
    EXISTS = 3,
    GET_DATA = 4,
    SET_DATA = 5,
    GET_CHILDREN = 8,
    GET_CHILDREN2 = 12,
    CHECK = 13,
    MULTI = 14,
    CREATE2 = 15,
};

enum { RUNTIME_INCONSISTENCY = -2, NO_NODE = -101, BAD_VERSION = -103, NODE_EXISTS = -110, NOT_EMPTY = -111 };

/* Watch events, and the members of `EventType` by these codes. */
enum { NODE_CREATED = 1, NODE_DELETED, NODE_DATA_CHANGED, NODE_CHILDREN_CHANGED };
extern PyObject *event_types[NODE_CHILDREN_CHANGED + 1];

/* The body of a znode: length of the data, data, stat. Positions in the stat: */
enum {
    CZXID = 0,
    MZXID = 8,
    CTIME_AT = 16,
    MTIME_AT = 24,
    VERSION_AT = 32,
    CVERSION = 36,
    AVERSION = 40,
    OWNER = 44,
    DATA_LENGTH = 52,
    CHILD_COUNT = 56,
    PZXID = 60,
    STAT_BYTES = 68,
};

enum { OPEN_ACL_ID = -1 };

static inline uint8_t *bytes_of(PyObject *bytes) { return (uint8_t *)PyBytes_AS_STRING(bytes); }

/* The stat at the end of a body. */
static inline uint8_t *stat_of(PyObject *body) { return bytes_of(body) + PyBytes_GET_SIZE(body) - STAT_BYTES; }

static inline Py_ssize_t data_bytes(PyObject *body) { return PyBytes_GET_SIZE(body) - 4 - STAT_BYTES; }

/* NULL if there is no such znode. See `borrow_znode` for how long the reference lasts. */
static inline PyObject *find_node(PyObject *tree, PyObject *path) {
    return borrow_znode(SLOT(tree, in_tree.nodes), path);
}

/* A new `Znode`, which takes the reference to its ACL's number. NULL with an exception, also if that is NULL. */
PyObject *make_node(PyObject *body, PyObject *acl);

/* A body with data that follows its length. The stat is not filled in. */
PyObject *make_body(const uint8_t *data, Py_ssize_t size);

/* What `Znode.refreshed` returns, as a borrowed reference. NULL with an exception. */
PyObject *refreshed(PyObject *node);

/* Whether Python does everything about a znode, because it may be one of the configuration or of a quota. */
static inline bool is_special(const uint8_t *path, Py_ssize_t size) {
    return size >= 10 && !memcmp(path, "/zookeeper", 10);
}

static inline bool is_ascii(const uint8_t *text, Py_ssize_t size) {
    for (Py_ssize_t i = 0; i < size; i++)
        if (text[i] >= 0x80) return false;
    return true;
}

/* The length of a path before its last slash; -1 if it has none. */
static inline Py_ssize_t last_slash(const uint8_t *path, Py_ssize_t size) {
    while (--size >= 0 && path[size] != '/');
    return size;
}

/* Counts an access to a znode, as `count_bytes` in `tree/traffic.py` does; nothing if `traffic` is None. */
int count_bytes(PyObject *traffic, const uint8_t *path, Py_ssize_t path_size, int64_t size);

/* Fills in the stat of a new znode. */
void make_stat(uint8_t *stat, int64_t zxid, int64_t time_ms, int64_t owner, uint32_t data_size);

/* Fills in the stat of a body that a setData puts in the place of `old`. */
void update_stat(PyObject *body, PyObject *old, int64_t zxid, int64_t time_ms, uint32_t version);

/* The stored owner of a znode, which also marks containers; see `DataTree.raw_owner`. */
int64_t owner_of(PyObject *tree, PyObject *path, PyObject *body);

/* Does what `DataTree._keep_old` does; call it before a znode changes. Returns -1 with an exception. */
int keep_old_znode(PyObject *tree, PyObject *path);

bool is_tree(PyObject *object);

extern PyObject *empty_bytes, *root_bytes;

/* These do what the methods `put`, `add` and `remove` of `DataTree` do. The znode must not be special. To be removed,
 * it must neither be a container nor have a time to live. */
int put_node(PyObject *tree, PyObject *path, PyObject *node, PyObject *body);
int add_node(PyObject *tree, PyObject *effect);
int remove_node(PyObject *tree, PyObject *effect);

#endif
