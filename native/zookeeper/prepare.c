/* Prepares plain writes as `Preparer` does, against the tree and the transactions that are not applied yet.
 *
 * Plain is: setData, create and delete of znodes that everybody may change, outside of `/zookeeper`, while quotas are
 * not enforced. Refused requests are not plain.
 */
#include "zookeeper/prepare.h"

#include "zookeeper/digest.h"
#include "zookeeper/tree.h"

enum { EPHEMERAL = 1, SEQUENTIAL = 2, SEQUENCE_DIGITS = 10 };
#define CONTAINER_OWNER INT64_MIN
enum { TXN_HEADER_BYTES = 32, TXN_DIGEST_BYTES = 12, DIGEST_VERSION = 2 };

static struct {
    Slot states, enforce_quota, closing, new_ephemerals, tree;
} in_preparer = {{"states"}, {"enforce_quota"}, {"closing"}, {"_new_ephemerals"}, {"tree"}};

static struct {
    Slot gathered, under_way, settled, before_multi, digest, digests;
} in_states = {{"gathered"}, {"under_way"}, {"settled"}, {"before_multi"}, {"digest"}, {"digests"}};

static struct {
    Slot acl, body, child_count, crc, cversion, digest, owner, pzxid;
} in_pending = {{"acl"}, {"body"}, {"child_count"}, {"crc"}, {"cversion"}, {"digest"}, {"owner"}, {"pzxid"}};

static PyTypeObject *pending_type;
static PyObject *open_acl, *open_acl_bytes;

bool is_open_acl(PyObject *encoded) {
    Py_ssize_t size = PyBytes_GET_SIZE(open_acl_bytes);
    return PyBytes_GET_SIZE(encoded) == size && !memcmp(bytes_of(encoded), bytes_of(open_acl_bytes), (size_t)size);
}

int begin_preparing(Preparing *p, PyObject *preparer) {
    p->preparer = preparer;
    p->states = SLOT(preparer, in_preparer.states);
    p->tree = SLOT(preparer, in_preparer.tree);
    if (SLOT(preparer, in_preparer.enforce_quota) != Py_False ||
        PyDict_GET_SIZE(SLOT(p->states, in_states.before_multi)))
        return 0;
    p->has_digests = SLOT(p->states, in_states.digests) == Py_True;
    p->digest = (uint64_t)int_of(SLOT(p->states, in_states.digest));
    p->under_way = PyErr_Occurred() ? NULL : PySequence_Tuple(SLOT(p->states, in_states.under_way));
    return p->under_way ? 1 : -1;
}

int prepare_for(Preparing *p, PyObject *session_id) {
    int is_alive = PyDict_Contains(SLOT(p->tree, in_tree.sessions), session_id);
    if (is_alive <= 0) return is_alive;
    int is_closing = PySet_Contains(SLOT(p->preparer, in_preparer.closing), session_id);
    if (is_closing) return is_closing < 0 ? -1 : 0;
    p->session_id = session_id;
    p->session = int_of(session_id);
    return 1;
}

int end_preparing(Preparing *p) {
    Py_CLEAR(p->under_way);
    return set_slot(p->states, in_states.digest, PyLong_FromUnsignedLongLong(p->digest));
}

/* The coming state of a znode, and where it was found: that decides whether it may be changed in place. */

typedef enum { NOWHERE, GATHERED, UNDER_WAY, SETTLED, APPLIED } Place;

typedef struct {
    PyObject *state; /* owned; NULL if there will be no such znode */
    Place place;
} Coming;

/* The state of a znode as it is applied. */
static PyObject *load(Preparing *p, PyObject *path, PyObject *node) {
    PyObject *body = SLOT(node, in_node.body), *children = SLOT(node, in_node.children);
    PyObject *state = pending_type->tp_alloc(pending_type, 0);
    if (!state) return NULL;
    const uint8_t *stat = stat_of(body);
    int64_t owner = owner_of(p->tree, path, body);
    SLOT(state, in_pending.body) = Py_NewRef(body);
    SLOT(state, in_pending.acl) = Py_NewRef(open_acl);
    SLOT(state, in_pending.owner) = PyLong_FromLongLong(owner);
    if (children == Py_None) {
        SLOT(state, in_pending.cversion) = PyLong_FromLong(0);
        SLOT(state, in_pending.child_count) = PyLong_FromLong(0);
        SLOT(state, in_pending.pzxid) = PyLong_FromLongLong((int64_t)get64(stat + PZXID));
    } else {
        SLOT(state, in_pending.cversion) = Py_NewRef(SLOT(children, in_children.cversion));
        SLOT(state, in_pending.child_count) = PyLong_FromSsize_t(PyDict_GET_SIZE(SLOT(children, in_children.paths)));
        SLOT(state, in_pending.pzxid) = Py_NewRef(SLOT(children, in_children.pzxid));
    }
    if (!p->has_digests) {
        SLOT(state, in_pending.crc) = PyLong_FromLong(0);
        SLOT(state, in_pending.digest) = PyLong_FromLong(0);
        return state;
    }
    if (SLOT(node, in_node.crc) == Py_None) {
        uint32_t crc;
        if (content_crc(path, bytes_of(body) + 4, data_bytes(body), &crc) < 0 ||
            set_slot(node, in_node.crc, PyLong_FromUnsignedLong(crc)) < 0) {
            Py_DECREF(state);
            return NULL;
        }
        set_slot(node, in_node.digest, Py_NewRef(Py_None));
    }
    SLOT(state, in_pending.crc) = Py_NewRef(SLOT(node, in_node.crc));
    PyObject *digest = SLOT(node, in_node.digest);
    if (digest == Py_None)
        digest = PyLong_FromUnsignedLong(digest_of(stat, number_in(state, in_pending.cversion, 0),
                                                   number_in(state, in_pending.pzxid, 0), owner,
                                                   (uint32_t)number_in(state, in_pending.crc, 0)));
    else
        Py_INCREF(digest);
    SLOT(state, in_pending.digest) = digest;
    return state;
}

/* Returns 1 if the state of a path is known here, 0 if Python has to find it, -1 with an exception. */
static int look(Preparing *p, PyObject *path, Coming *found) {
    found->place = GATHERED;
    PyObject *state = PyDict_GetItemWithError(SLOT(p->states, in_states.gathered), path);
    for (Py_ssize_t i = 0; !state && i < PyTuple_GET_SIZE(p->under_way); i++) {
        found->place = UNDER_WAY;
        state = PyDict_GetItemWithError(PyTuple_GET_ITEM(p->under_way, i), path);
    }
    if (!state) {
        found->place = SETTLED;
        state = PyDict_GetItemWithError(SLOT(p->states, in_states.settled), path);
    }
    if (state) {
        bool is_gone = SLOT(state, in_pending.body) == Py_None;
        found->state = is_gone ? NULL : Py_NewRef(state);
        return is_gone || SLOT(state, in_pending.acl) == open_acl;
    }
    found->place = APPLIED;
    found->state = NULL;
    PyObject *node = PyDict_GetItemWithError(SLOT(p->tree, in_tree.nodes), path);
    if (!node) return PyErr_Occurred() ? -1 : 1;
    if (number_in(node, in_node.acl, 0) != OPEN_ACL_ID) return 0;
    found->state = load(p, path, node);
    return found->state ? 1 : -1;
}

/* Makes sure that the state may be changed, and that it is in the gathered generation. */
static int own(Preparing *p, PyObject *path, Coming *found) {
    if (found->place == GATHERED) return 0;
    if (found->place == UNDER_WAY) {
        PyObject *old = found->state, *state = pending_type->tp_alloc(pending_type, 0);
        if (!state) return -1;
        for (size_t i = 0; i < sizeof in_pending / sizeof(Slot); i++) {
            Slot slot = ((Slot *)&in_pending)[i];
            SLOT(state, slot) = Py_XNewRef(SLOT(old, slot));
        }
        found->state = state;
        Py_DECREF(old);
    } else if (found->place == SETTLED && PyDict_DelItem(SLOT(p->states, in_states.settled), path) < 0) {
        return -1;
    }
    found->place = GATHERED;
    return PyDict_SetItem(SLOT(p->states, in_states.gathered), path, found->state);
}

/* Notes the digest that a changed state has now. */
static int change_digest(Preparing *p, PyObject *state, uint32_t digest) {
    p->digest += digest - (uint64_t)number_in(state, in_pending.digest, 0);
    return set_slot(state, in_pending.digest, PyLong_FromUnsignedLong(digest));
}

/* The entry for the log: header, the pieces of the record, and the digest. */
static PyObject *make_entry(Preparing *p, const Head *head, const uint8_t *record, Py_ssize_t record_size,
                            const uint8_t *tail, Py_ssize_t tail_size) {
    Py_ssize_t size = TXN_HEADER_BYTES + record_size + tail_size + (p->has_digests ? TXN_DIGEST_BYTES : 0);
    PyObject *entry = PyBytes_FromStringAndSize(NULL, size);
    if (!entry) return NULL;
    uint8_t *at = bytes_of(entry);
    put64(at, (uint64_t)p->session);
    put32(at + 8, (uint32_t)head->xid);
    put64(at + 12, (uint64_t)head->zxid);
    put64(at + 20, (uint64_t)head->time_ms);
    put32(at + 28, (uint32_t)head->op);
    at += TXN_HEADER_BYTES;
    memcpy(at, record, (size_t)record_size);
    memcpy(at + record_size, tail, (size_t)tail_size);
    at += record_size + tail_size;
    if (p->has_digests) {
        put32(at, DIGEST_VERSION);
        put64(at + 4, p->digest);
    }
    return entry;
}

/* Returns 1 if there are both, else -1 and neither. */
static int finish(PyObject **entry, PyObject **effect) {
    if (*entry && *effect) return 1;
    Py_CLEAR(*entry);
    Py_CLEAR(*effect);
    return -1;
}

static int set_data(Preparing *p, const Head *head, const uint8_t *body, Py_ssize_t size, PyObject **effect,
                    PyObject **entry) {
    int64_t path_size = (int32_t)get32(body);
    if (path_size < 2 || path_size > size - 12 || is_special(body + 4, path_size)) return 0;
    Py_ssize_t at = 4 + (Py_ssize_t)path_size;
    int64_t length = (int32_t)get32(body + at), data_size = length > 0 ? length : 0;
    if (length < -1 || size != at + 8 + data_size) return 0;
    int32_t expected = (int32_t)get32(body + size - 4);

    PyObject *path = PyBytes_FromStringAndSize((const char *)body + 4, (Py_ssize_t)path_size);
    if (!path) return -1;
    Coming coming = {NULL, NOWHERE};
    PyObject *new = NULL;
    int result = look(p, path, &coming);
    if (result <= 0) goto end;
    result = 0;
    if (!coming.state) goto end;
    const uint8_t *old = stat_of(SLOT(coming.state, in_pending.body));
    int32_t version = (int32_t)get32(old + VERSION_AT);
    if (version < 0 || version == INT32_MAX || (expected != -1 && expected != version)) goto end;

    result = -1;
    new = PyBytes_FromStringAndSize(NULL, 4 + (Py_ssize_t)data_size + STAT_BYTES);
    if (!new) goto end;
    memcpy(bytes_of(new), body + at, 4 + (size_t)data_size);
    uint8_t *stat = stat_of(new), next[4];
    memcpy(stat, old, STAT_BYTES);
    put64(stat + MZXID, (uint64_t)head->zxid);
    put64(stat + MTIME_AT, (uint64_t)head->time_ms);
    put32(next, (uint32_t)version + 1);
    memcpy(stat + VERSION_AT, next, 4);
    put32(stat + DATA_LENGTH, (uint32_t)data_size);
    if (own(p, path, &coming) < 0) goto end;
    PyObject *state = coming.state;
    if (p->has_digests) {
        uint32_t crc;
        if (content_crc(path, body + at + 4, (Py_ssize_t)data_size, &crc) < 0) goto end;
        uint32_t digest = digest_of(stat, number_in(state, in_pending.cversion, 0),
                                    number_in(state, in_pending.pzxid, 0), number_in(state, in_pending.owner, 0), crc);
        if (change_digest(p, state, digest) < 0 || set_slot(state, in_pending.crc, PyLong_FromUnsignedLong(crc)) < 0)
            goto end;
    }
    set_slot(state, in_pending.body, Py_NewRef(new));
    *entry = make_entry(p, head, body, size - 4, next, 4);
    *effect = PyTuple_Pack(2, path, new);
    result = finish(entry, effect);
end:
    Py_XDECREF(new);
    Py_XDECREF(coming.state);
    Py_DECREF(path);
    return result;
}

/* Whether a name is valid beyond doubt: printable ASCII without a dot at its beginning. */
static bool is_plain_name(const uint8_t *name, Py_ssize_t size) {
    if (size < 1 || name[0] == '.') return false;
    for (Py_ssize_t i = 0; i < size; i++)
        if (name[i] <= ' ' || name[i] > '~' || name[i] == '/') return false;
    return true;
}

/* Notes a child more or less in the state of a parent. */
static int change_parent(Preparing *p, const Head *head, PyObject *path, Coming *parent, int difference,
                         int64_t cversion) {
    if (own(p, path, parent) < 0) return -1;
    PyObject *state = parent->state;
    if (set_number(state, in_pending.child_count, number_in(state, in_pending.child_count, 0) + difference) < 0 ||
        set_number(state, in_pending.cversion, cversion) < 0 || set_number(state, in_pending.pzxid, head->zxid) < 0)
        return -1;
    if (!p->has_digests) return 0;
    return change_digest(
        p, state,
        digest_of(stat_of(SLOT(state, in_pending.body)), cversion, head->zxid, number_in(state, in_pending.owner, 0),
                  (uint32_t)number_in(state, in_pending.crc, 0)));
}

/* The state of a new znode, with all that follows from its body. */
static int add_state(Preparing *p, PyObject *path, PyObject *body, int64_t owner, int64_t zxid) {
    PyObject *state = pending_type->tp_alloc(pending_type, 0);
    if (!state) return -1;
    uint32_t crc = 0, digest = 0;
    int result = 0;
    if (p->has_digests) {
        result = content_crc(path, bytes_of(body) + 4, data_bytes(body), &crc);
        digest = digest_of(stat_of(body), 0, zxid, owner, crc);
        p->digest += digest;
    }
    SLOT(state, in_pending.body) = Py_NewRef(body);
    SLOT(state, in_pending.acl) = Py_NewRef(open_acl);
    SLOT(state, in_pending.owner) = PyLong_FromLongLong(owner);
    SLOT(state, in_pending.cversion) = PyLong_FromLong(0);
    SLOT(state, in_pending.child_count) = PyLong_FromLong(0);
    SLOT(state, in_pending.pzxid) = PyLong_FromLongLong(zxid);
    SLOT(state, in_pending.crc) = PyLong_FromUnsignedLong(crc);
    SLOT(state, in_pending.digest) = PyLong_FromUnsignedLong(digest);
    if (result == 0) result = PyDict_SetItem(SLOT(p->states, in_states.gathered), path, state);
    Py_DECREF(state);
    return result;
}

static int note_ephemeral(Preparing *p, PyObject *path) {
    PyObject *all = SLOT(p->preparer, in_preparer.new_ephemerals);
    PyObject *own = PyDict_GetItemWithError(all, p->session_id);
    if (own) return PyDict_SetItem(own, path, Py_None);
    if (PyErr_Occurred() || !(own = PyDict_New())) return -1;
    int result = PyDict_SetItem(own, path, Py_None) < 0 ? -1 : PyDict_SetItem(all, p->session_id, own);
    Py_DECREF(own);
    return result;
}

static int create(Preparing *p, const Head *head, const uint8_t *body, Py_ssize_t size, PyObject **effect,
                  PyObject **entry) {
    int64_t given_size = (int32_t)get32(body);
    Py_ssize_t acl_size = PyBytes_GET_SIZE(open_acl_bytes);
    if (given_size < 2 || given_size > size - 12 - acl_size || is_special(body + 4, given_size)) return 0;
    Py_ssize_t at = 4 + (Py_ssize_t)given_size;
    int64_t length = (int32_t)get32(body + at), data_size = length > 0 ? length : 0;
    if (length < -1 || size != at + 8 + data_size + acl_size) return 0;
    if (memcmp(body + size - 4 - acl_size, bytes_of(open_acl_bytes), (size_t)acl_size)) return 0;
    uint32_t flags = get32(body + size - 4);
    if (flags > (EPHEMERAL | SEQUENTIAL)) return 0;
    const uint8_t *given = body + 4;
    Py_ssize_t slash = last_slash(given, given_size);
    if (slash < 0 || slash == 1 || !is_ascii(given, slash)) return 0;
    bool is_sequential = flags & SEQUENTIAL;
    if (!is_plain_name(given + slash + 1, given_size - slash - 1) && !(is_sequential && slash == given_size - 1))
        return 0;

    int result = -1;
    Coming parent = {NULL, NOWHERE}, existing = {NULL, NOWHERE};
    PyObject *path = NULL, *new = NULL;
    PyObject *parent_path = PyBytes_FromStringAndSize((const char *)given, slash);
    if (!parent_path || (result = look(p, parent_path, &parent)) <= 0) goto end;
    result = 0;
    if (!parent.state) goto end;
    int64_t parent_owner = number_in(parent.state, in_pending.owner, -1);
    if (parent_owner && parent_owner != CONTAINER_OWNER) goto end;
    int64_t cversion = number_in(parent.state, in_pending.cversion, -1) + 1;
    if (cversion < 1 || cversion > INT32_MAX) goto end;

    result = -1;
    path = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)given_size + (is_sequential ? SEQUENCE_DIGITS : 0));
    if (!path) goto end;
    memcpy(bytes_of(path), given, (size_t)given_size);
    if (is_sequential) {
        int64_t number = cversion - 1;
        uint8_t *digits = bytes_of(path) + given_size;
        for (int i = SEQUENCE_DIGITS - 1; i >= 0; i--, number /= 10) digits[i] = (uint8_t)('0' + number % 10);
    }
    if ((result = look(p, path, &existing)) <= 0) goto end;
    result = 0;
    if (existing.state) goto end;

    result = -1;
    int64_t owner = flags & EPHEMERAL ? p->session : 0;
    new = PyBytes_FromStringAndSize(NULL, 4 + (Py_ssize_t)data_size + STAT_BYTES);
    if (!new) goto end;
    memcpy(bytes_of(new), body + at, 4 + (size_t)data_size);
    make_stat(stat_of(new), head->zxid, head->time_ms, owner, (uint32_t)data_size);
    if (change_parent(p, head, parent_path, &parent, 1, cversion) < 0 ||
        add_state(p, path, new, owner, head->zxid) < 0 || (owner && note_ephemeral(p, path) < 0))
        goto end;

    uint8_t tail[5] = {owner != 0};
    put32(tail + 1, (uint32_t)cversion);
    if (is_sequential) {
        /* The record has the path with its number. */
        Py_ssize_t path_size = PyBytes_GET_SIZE(path), rest = size - 4 - at;
        uint8_t *record = PyMem_Malloc((size_t)(4 + path_size + rest));
        if (!record) {
            PyErr_NoMemory();
            goto end;
        }
        put32(record, (uint32_t)path_size);
        memcpy(record + 4, bytes_of(path), (size_t)path_size);
        memcpy(record + 4 + path_size, body + at, (size_t)rest);
        *entry = make_entry(p, head, record, 4 + path_size + rest, tail, sizeof tail);
        PyMem_Free(record);
    } else {
        *entry = make_entry(p, head, body, size - 4, tail, sizeof tail);
    }
    PyObject *fields[] = {Py_NewRef(path),
                          Py_NewRef(parent_path),
                          Py_NewRef(new),
                          Py_NewRef(open_acl_bytes),
                          PyLong_FromLongLong(owner),
                          PyLong_FromLongLong(cversion),
                          PyLong_FromLongLong(head->zxid)};
    *effect = take_tuple(fields, sizeof fields / sizeof *fields);
    result = finish(entry, effect);
end:
    Py_XDECREF(new);
    Py_XDECREF(existing.state);
    Py_XDECREF(path);
    Py_XDECREF(parent.state);
    Py_XDECREF(parent_path);
    return result;
}

static int delete(Preparing *p, const Head *head, const uint8_t *body, Py_ssize_t size, PyObject **effect,
                  PyObject **entry) {
    int64_t path_size = (int32_t)get32(body);
    if (path_size < 2 || path_size != size - 8 || is_special(body + 4, path_size)) return 0;
    const uint8_t *name = body + 4;
    Py_ssize_t slash = last_slash(name, path_size);
    if (slash < 0 || slash == 1 || !is_ascii(name, path_size) || memchr(name, 0, (size_t)path_size)) return 0;
    int32_t expected = (int32_t)get32(body + size - 4);

    int result = -1;
    Coming parent = {NULL, NOWHERE}, coming = {NULL, NOWHERE};
    PyObject *path = PyBytes_FromStringAndSize((const char *)name, (Py_ssize_t)path_size), *gone = NULL;
    PyObject *parent_path = PyBytes_FromStringAndSize((const char *)name, slash);
    if (!path || !parent_path || (result = look(p, parent_path, &parent)) <= 0) goto end;
    if ((result = look(p, path, &coming)) <= 0) goto end;
    result = 0;
    if (!parent.state || !coming.state || number_in(coming.state, in_pending.child_count, 1)) goto end;
    if (expected != -1 && expected != (int32_t)get32(stat_of(SLOT(coming.state, in_pending.body)) + VERSION_AT))
        goto end;

    result = -1;
    gone = pending_type->tp_alloc(pending_type, 0);
    if (!gone || change_parent(p, head, parent_path, &parent, -1, number_in(parent.state, in_pending.cversion, 0)) < 0)
        goto end;
    p->digest -= (uint64_t)number_in(coming.state, in_pending.digest, 0);
    SLOT(gone, in_pending.body) = Py_NewRef(Py_None);
    SLOT(gone, in_pending.crc) = PyLong_FromLong(0);
    SLOT(gone, in_pending.digest) = PyLong_FromLong(0);
    if (PyDict_SetItem(SLOT(p->states, in_states.gathered), path, gone) < 0) goto end;
    *entry = make_entry(p, head, body, size - 4, body, 0);
    PyObject *fields[] = {Py_NewRef(path), Py_NewRef(parent_path), PyLong_FromLongLong(head->zxid)};
    *effect = take_tuple(fields, sizeof fields / sizeof *fields);
    result = finish(entry, effect);
end:
    Py_XDECREF(gone);
    Py_XDECREF(coming.state);
    Py_XDECREF(parent.state);
    Py_XDECREF(parent_path);
    Py_XDECREF(path);
    return result;
}

int prepare(Preparing *p, const Head *head, const uint8_t *body, Py_ssize_t size, PyObject **effect, PyObject **entry) {
    if (size < 8) return 0;
    switch (head->op) {
    case SET_DATA: return set_data(p, head, body, size, effect, entry);
    case CREATE:
    case CREATE2: return create(p, head, body, size, effect, entry);
    case DELETE: return delete(p, head, body, size, effect, entry);
    default: return 0;
    }
}

static PyObject *use_preparing_classes(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *preparer, *states, *pending, *acl, *acl_bytes;
    if (!PyArg_ParseTuple(args, "OOOOS", &preparer, &states, &pending, &acl, &acl_bytes)) return NULL;
    if (FIND_SLOTS(preparer, in_preparer) || FIND_SLOTS(states, in_states) || FIND_SLOTS(pending, in_pending))
        return NULL;
    pending_type = (PyTypeObject *)Py_NewRef(pending);
    open_acl = Py_NewRef(acl);
    open_acl_bytes = Py_NewRef(acl_bytes);
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"use_preparing_classes", use_preparing_classes, METH_VARARGS,
     "Tell the module the classes that prepare transactions, and the open ACL."},
    {NULL},
};

int add_prepare(PyObject *module) { return PyModule_AddFunctions(module, methods); }
