/* Prepares plain writes as `Preparer` does, against the tree and the transactions that are not applied yet.
 *
 * Plain is: setData, create, delete, and a multi of these and check, outside of `/zookeeper` and of quotas.
 * Of the errors, only NoNode, NodeExists, BadVersion and NotEmpty are. */
#include "zookeeper/prepare.h"

#include "zookeeper/acl.h"
#include "zookeeper/digest.h"
#include "zookeeper/writes.h"

enum { EPHEMERAL = 1, SEQUENTIAL = 2, SEQUENCE_DIGITS = 10, SEQUENCE_HALF = 1 << 30 };
#define CONTAINER_OWNER INT64_MIN
enum { TXN_DIGEST_BYTES = 12, DIGEST_VERSION = 2 };
enum { EXPANSION_MAX_BYTES = 2 << 20 }; /* Python decides about a longer multi: see `tree/acl.py` */

int begin_preparing(Preparing *p, PyObject *preparer) {
    p->preparer = preparer;
    p->states = SLOT(preparer, in_preparer.states);
    p->tree = SLOT(preparer, in_preparer.tree);
    if (PyDict_GET_SIZE(SLOT(p->states, in_states.before_multi))) return 0;
    p->gathered = SLOT(p->states, in_states.gathered);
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
    drop_output(&p->record);
    return set_slot(p->states, in_states.digest, PyLong_FromUnsignedLongLong(p->digest));
}

/* The coming state of a znode, and where it was found: that decides whether it may be changed in place. */

typedef enum { NOWHERE, GATHERED, UNDER_WAY, SETTLED, APPLIED } Place;

typedef struct {
    PyObject *state; /* owned; NULL if there will be no such znode */
    Place place;
} Coming;

/* A state is never part of a cycle, and thousands of them would make the collector's pauses long. */
static PyObject *new_state(void) {
    PyObject *state = new_object(in_pending.type);
    if (state) PyObject_GC_UnTrack(state);
    return state;
}

/* The state of a znode as it is applied. */
static PyObject *load(Preparing *p, PyObject *path, PyObject *node) {
    PyObject *body = SLOT(node, in_node.body), *children = SLOT(node, in_node.children);
    PyObject *state = new_state();
    if (!state) return NULL;
    const uint8_t *stat = stat_of(body);
    int64_t owner = owner_of(p->tree, path, body);
    SLOT(state, in_pending.body) = Py_NewRef(body);
    if (set_slot(state, in_pending.acl, acl_of(p->tree, node)) < 0) {
        Py_DECREF(state);
        return NULL;
    }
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

/* Returns 1 if the znode will exist, 0 if not, -1 with an exception. */
static int look(Preparing *p, PyObject *path, Coming *found) {
    found->place = GATHERED;
    PyObject *state = PyDict_GetItemWithError(p->gathered, path);
    if (!state && p->before_multi) {
        /* The multi may be rolled back, so this state must be copied, too. */
        found->place = UNDER_WAY;
        state = PyDict_GetItemWithError(p->before_multi, path);
    }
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
        return !is_gone;
    }
    found->place = APPLIED;
    found->state = NULL;
    PyObject *node = find_node(p->tree, path);
    if (!node) return 0;
    found->state = load(p, path, node);
    return found->state ? 1 : -1;
}

/* Whether a name is valid beyond doubt: printable ASCII without a dot at its beginning. */
static bool is_plain_name(const uint8_t *name, Py_ssize_t size) {
    if (size < 1 || name[0] == '.') return false;
    for (Py_ssize_t i = 0; i < size; i++)
        if (name[i] <= ' ' || name[i] > '~' || name[i] == '/') return false;
    return true;
}

static bool is_plain_path(const uint8_t *path, Py_ssize_t size) {
    while (size > 0) {
        Py_ssize_t slash = last_slash(path, size);
        if (slash < 0 || !is_plain_name(path + slash + 1, size - slash - 1)) return false;
        size = slash;
    }
    return true;
}

/* As `look`, for a znode that a write needs. Python checks a doubtful path before it says that there is none. */
static int look_needed(Preparing *p, PyObject *path, Coming *found) {
    int result = look(p, path, found);
    if (result == 0 && is_plain_path(bytes_of(path), PyBytes_GET_SIZE(path))) p->error = NO_NODE;
    return result;
}

/* The same, but 0 also if the znode's ACL refuses the permission. */
static int look_permitted(Preparing *p, const Head *head, PyObject *path, int wanted, Coming *found) {
    int result = look_needed(p, path, found);
    if (result <= 0) return result;
    return permits(SLOT(p->preparer, in_preparer.access), SLOT(found->state, in_pending.acl), wanted, head->identities);
}

/* Makes sure that the state may be changed, and that it is in the gathered generation. */
static int own(Preparing *p, PyObject *path, Coming *found) {
    if (found->place == GATHERED) return 0;
    if (found->place == UNDER_WAY) {
        PyObject *old = found->state, *state = new_state();
        if (!state) return -1;
#define COPY_SLOT(member, name, types) SLOT(state, in_pending.member) = Py_XNewRef(SLOT(old, in_pending.member));
        SLOTS_in_pending(COPY_SLOT);
        found->state = state;
        Py_DECREF(old);
    } else if (found->place == SETTLED && PyDict_DelItem(SLOT(p->states, in_states.settled), path) < 0) {
        return -1;
    }
    found->place = GATHERED;
    return PyDict_SetItem(p->gathered, path, found->state);
}

/* Notes the digest that a changed state has now. */
static int change_digest(Preparing *p, PyObject *state, uint32_t digest) {
    p->digest += digest - (uint64_t)number_in(state, in_pending.digest, 0);
    return set_slot(state, in_pending.digest, PyLong_FromUnsignedLong(digest));
}

/* These add to the record of the transaction. */

static int add_bytes(Preparing *p, const uint8_t *bytes, Py_ssize_t size) {
    uint8_t *at = reserve(&p->record, size);
    if (at) memcpy(at, bytes, (size_t)size);
    return at ? 0 : -1;
}

static int add_int(Preparing *p, int64_t value) {
    uint8_t *at = reserve(&p->record, 4);
    if (at) put32(at, (uint32_t)value);
    return at ? 0 : -1;
}

/* The request without its tail. */
static int add_request(Preparing *p, const Write *w) { return add_bytes(p, w->path - 4, w->tail - w->path + 4); }

/* The entry for the log: header, record and digest. */
static PyObject *make_entry(Preparing *p, const Head *head) {
    bool has_digest = p->has_digests && head->op != ERROR;
    PyObject *entry =
        PyBytes_FromStringAndSize(NULL, TXN_HEADER_BYTES + p->record.size + (has_digest ? TXN_DIGEST_BYTES : 0));
    if (!entry) return NULL;
    uint8_t *at = bytes_of(entry);
    put64(at, (uint64_t)p->session);
    put32(at + 8, (uint32_t)head->xid);
    put64(at + 12, (uint64_t)head->zxid);
    put64(at + 20, (uint64_t)head->time_ms);
    put32(at + 28, (uint32_t)head->op);
    at += TXN_HEADER_BYTES;
    memcpy(at, p->record.data, (size_t)p->record.size);
    at += p->record.size;
    if (has_digest) {
        put32(at, DIGEST_VERSION);
        put64(at + 4, p->digest);
    }
    return entry;
}

/* The version after a write; 0 if it expects another one, or if versions wrap around. */
static int32_t next_version(Preparing *p, const Write *w, PyObject *state) {
    int32_t expected = (int32_t)get32(w->tail),
            version = (int32_t)get32(stat_of(SLOT(state, in_pending.body)) + VERSION_AT);
    if (expected != -1 && expected != version) p->error = BAD_VERSION;
    return !p->error && version >= 0 && version < INT32_MAX ? version + 1 : 0;
}

static PyObject *path_of(const Write *w, Py_ssize_t size) {
    return PyBytes_FromStringAndSize((const char *)w->path, size);
}

/* Loads a state into the processor's cache while new data is copied. The old data is likely to be as long.
 * GCC would drop a call of a function that only prefetches. */
__attribute__((always_inline)) static inline void prefetch_state(PyObject *state, Py_ssize_t data_size) {
#define PREFETCH_SLOT(member, name, types) __builtin_prefetch(SLOT(state, in_pending.member));
    SLOTS_in_pending(PREFETCH_SLOT);
    uintptr_t stat = (uintptr_t)bytes_of(SLOT(state, in_pending.body)) + 4 + (size_t)data_size;
    __builtin_prefetch((void *)stat);
    __builtin_prefetch((void *)(stat + STAT_BYTES - 1));
}

/* Each operation adds its record and returns its effect; NULL without an exception if it is refused with `error`, or
 * else if Python has to prepare it. */

static PyObject *set_data(Preparing *p, const Head *head, const Write *w) {
    Coming coming = {NULL, NOWHERE};
    PyObject *path = path_of(w, w->path_size), *new = NULL, *effect = NULL;
    if (!path || look_permitted(p, head, path, MAY_WRITE, &coming) <= 0) goto end;
    prefetch_state(coming.state, w->data_size);
    uint32_t crc = 0;
    if (!(new = make_body(w->data, w->data_size)) ||
        (p->has_digests && content_crc(path, w->data, w->data_size, &crc) < 0))
        goto end;
    int32_t version = next_version(p, w, coming.state);
    if (!version || own(p, path, &coming) < 0) goto end;
    PyObject *state = coming.state;
    update_stat(new, SLOT(state, in_pending.body), head->zxid, head->time_ms, (uint32_t)version);
    if (p->has_digests) {
        uint32_t digest = digest_of(stat_of(new), number_in(state, in_pending.cversion, 0),
                                    number_in(state, in_pending.pzxid, 0), number_in(state, in_pending.owner, 0), crc);
        if (change_digest(p, state, digest) < 0 || set_slot(state, in_pending.crc, PyLong_FromUnsignedLong(crc)) < 0)
            goto end;
    }
    set_slot(state, in_pending.body, Py_NewRef(new));
    if (add_request(p, w) == 0 && add_int(p, version) == 0) effect = PyTuple_Pack(2, path, new);
end:
    Py_XDECREF(new);
    Py_XDECREF(coming.state);
    Py_XDECREF(path);
    return effect;
}

/* A check has no effect: None. */
static PyObject *check(Preparing *p, const Head *head, const Write *w) {
    if (!is_plain_path(w->path, w->path_size)) return NULL;
    Coming coming = {NULL, NOWHERE};
    PyObject *path = path_of(w, w->path_size);
    int32_t version =
        path && look_permitted(p, head, path, MAY_READ, &coming) > 0 ? next_version(p, w, coming.state) : 0;
    Py_XDECREF(coming.state);
    Py_XDECREF(path);
    return version && add_request(p, w) == 0 && add_int(p, version) == 0 ? Py_NewRef(Py_None) : NULL;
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
static int add_state(Preparing *p, PyObject *path, PyObject *body, PyObject *acl, int64_t owner, int64_t zxid) {
    PyObject *state = new_state();
    if (!state) return -1;
    uint32_t crc = 0, digest = 0;
    int result = 0;
    if (p->has_digests) {
        result = content_crc(path, bytes_of(body) + 4, data_bytes(body), &crc);
        digest = digest_of(stat_of(body), 0, zxid, owner, crc);
        p->digest += digest;
    }
    SLOT(state, in_pending.body) = Py_NewRef(body);
    SLOT(state, in_pending.acl) = Py_NewRef(acl);
    SLOT(state, in_pending.owner) = PyLong_FromLongLong(owner);
    SLOT(state, in_pending.cversion) = PyLong_FromLong(0);
    SLOT(state, in_pending.child_count) = PyLong_FromLong(0);
    SLOT(state, in_pending.pzxid) = PyLong_FromLongLong(zxid);
    SLOT(state, in_pending.crc) = PyLong_FromUnsignedLong(crc);
    SLOT(state, in_pending.digest) = PyLong_FromUnsignedLong(digest);
    if (result == 0) result = PyDict_SetItem(p->gathered, path, state);
    Py_DECREF(state);
    return result;
}

/* Remembers the znode that an effect creates, if it is ephemeral. */
static int note_ephemeral(Preparing *p, PyObject *effect) {
    if (!int_of(PyTuple_GET_ITEM(effect, ADD_OWNER))) return 0;
    PyObject *path = PyTuple_GET_ITEM(effect, ADD_PATH);
    PyObject *all = SLOT(p->preparer, in_preparer.new_ephemerals);
    PyObject *own = PyDict_GetItemWithError(all, p->session_id);
    if (own) return PyDict_SetItem(own, path, Py_None);
    if (PyErr_Occurred() || !(own = PyDict_New())) return -1;
    int result = PyDict_SetItem(own, path, Py_None) < 0 ? -1 : PyDict_SetItem(all, p->session_id, own);
    Py_DECREF(own);
    return result;
}

/* The path of a sequential znode. */
static PyObject *numbered_path(const Write *w, int64_t number) {
    PyObject *path = PyBytes_FromStringAndSize(NULL, w->path_size + SEQUENCE_DIGITS);
    if (!path) return NULL;
    memcpy(bytes_of(path), w->path, (size_t)w->path_size);
    uint8_t *digits = bytes_of(path) + w->path_size;
    for (int i = SEQUENCE_DIGITS - 1; i >= 0; i--, number /= 10) digits[i] = (uint8_t)('0' + number % 10);
    return path;
}

static PyObject *create(Preparing *p, const Head *head, const Write *w) {
    uint32_t flags = get32(w->tail);
    Py_ssize_t slash = last_slash(w->path, w->path_size), name_size = w->path_size - slash - 1;
    if (!is_ascii(w->path, slash)) return NULL;
    if (!is_plain_name(w->path + slash + 1, name_size) && !(flags & SEQUENTIAL && !name_size)) return NULL;

    Coming parent = {NULL, NOWHERE}, existing = {NULL, NOWHERE};
    PyObject *parent_path = path_of(w, slash), *path = NULL, *acl = NULL, *new = NULL, *effect = NULL;
    if (parent_path) acl = complete_acl(SLOT(p->preparer, in_preparer.access), w->acl, w->acl_size, head->identities);
    if (!acl || acl == Py_None || look_permitted(p, head, parent_path, MAY_CREATE, &parent) <= 0) goto end;
    int64_t parent_owner = number_in(parent.state, in_pending.owner, -1);
    int64_t cversion = number_in(parent.state, in_pending.cversion, -1) + 1;
    if ((parent_owner && parent_owner != CONTAINER_OWNER) || cversion < 1 || cversion > INT32_MAX) goto end;
    if (flags & SEQUENTIAL && cversion > SEQUENCE_HALF) {
        PyObject *done = PyObject_CallMethod(p->preparer, "warn_of_sequence", "Oi", parent_path, (int)(cversion - 1));
        if (!done) goto end;
        Py_DECREF(done);
    }
    path = flags & SEQUENTIAL ? numbered_path(w, cversion - 1) : path_of(w, w->path_size);
    int exists = path ? look(p, path, &existing) : -1;
    if (exists > 0) p->error = NODE_EXISTS;
    if (exists || !(new = make_body(w->data, w->data_size))) goto end;

    int64_t owner = flags & EPHEMERAL ? p->session : 0;
    make_stat(stat_of(new), head->zxid, head->time_ms, owner, (uint32_t)w->data_size);
    if (change_parent(p, head, parent_path, &parent, 1, cversion) < 0 ||
        add_state(p, path, new, PyTuple_GET_ITEM(acl, COMPLETED_ACL), owner, head->zxid) < 0)
        goto end;
    PyObject *encoded_acl = PyTuple_GET_ITEM(acl, COMPLETED_ENCODED);
    uint8_t is_ephemeral = owner != 0;
    if (add_int(p, PyBytes_GET_SIZE(path)) < 0 || add_bytes(p, bytes_of(path), PyBytes_GET_SIZE(path)) < 0 ||
        add_bytes(p, w->data - 4, 4 + w->data_size) < 0 ||
        add_bytes(p, bytes_of(encoded_acl), PyBytes_GET_SIZE(encoded_acl)) < 0 || add_bytes(p, &is_ephemeral, 1) < 0 ||
        add_int(p, cversion) < 0)
        goto end;
    PyObject *fields[] = {
        [ADD_PATH] = Py_NewRef(path),
        [ADD_PARENT_PATH] = Py_NewRef(parent_path),
        [ADD_BODY] = Py_NewRef(new),
        [ADD_ACL] = Py_NewRef(encoded_acl),
        [ADD_OWNER] = PyLong_FromLongLong(owner),
        [ADD_PARENT_CVERSION] = PyLong_FromLongLong(cversion),
        [ADD_ZXID] = PyLong_FromLongLong(head->zxid),
    };
    effect = take_tuple(fields, sizeof fields / sizeof *fields);
end:
    Py_XDECREF(new);
    Py_XDECREF(acl);
    Py_XDECREF(existing.state);
    Py_XDECREF(path);
    Py_XDECREF(parent.state);
    Py_XDECREF(parent_path);
    return effect;
}

static PyObject *delete(Preparing *p, const Head *head, const Write *w) {
    if (!is_ascii(w->path, w->path_size) || memchr(w->path, 0, (size_t)w->path_size)) return NULL;
    Coming parent = {NULL, NOWHERE}, coming = {NULL, NOWHERE};
    PyObject *path = path_of(w, w->path_size), *gone = NULL, *effect = NULL;
    PyObject *parent_path = path_of(w, last_slash(w->path, w->path_size));
    if (!path || !parent_path || look_permitted(p, head, parent_path, MAY_DELETE, &parent) <= 0 ||
        look_needed(p, path, &coming) <= 0 || !next_version(p, w, coming.state))
        goto end;
    if (number_in(coming.state, in_pending.child_count, 1)) {
        p->error = NOT_EMPTY;
        goto end;
    }

    gone = new_state();
    if (!gone || change_parent(p, head, parent_path, &parent, -1, number_in(parent.state, in_pending.cversion, 0)) < 0)
        goto end;
    p->digest -= (uint64_t)number_in(coming.state, in_pending.digest, 0);
    SLOT(gone, in_pending.body) = Py_NewRef(Py_None);
    SLOT(gone, in_pending.crc) = PyLong_FromLong(0);
    SLOT(gone, in_pending.digest) = PyLong_FromLong(0);
    if (PyDict_SetItem(p->gathered, path, gone) < 0 || add_request(p, w) < 0) goto end;
    PyObject *fields[] = {
        [REMOVE_PATH] = Py_NewRef(path),
        [REMOVE_PARENT_PATH] = Py_NewRef(parent_path),
        [REMOVE_ZXID] = PyLong_FromLongLong(head->zxid),
    };
    effect = take_tuple(fields, sizeof fields / sizeof *fields);
end:
    Py_XDECREF(gone);
    Py_XDECREF(coming.state);
    Py_XDECREF(parent.state);
    Py_XDECREF(parent_path);
    Py_XDECREF(path);
    return effect;
}

static PyObject *prepare_write(Preparing *p, const Head *head, const Write *w) {
    if (SLOT(p->tree, in_tree.has_quotas) != Py_False) {
        PyObject *has_quota = PyObject_CallMethod(p->preparer, "has_quota", "y#", (const char *)w->path, w->path_size);
        bool is_plain = has_quota == Py_False;
        Py_XDECREF(has_quota);
        if (!is_plain) return NULL;
    }
    return w->op == SET_DATA ? set_data(p, head, w)
           : w->op == DELETE ? delete(p, head, w)
           : w->op == CHECK  ? check(p, head, w)
                             : create(p, head, w);
}

static bool decode_plain(Write *w, int32_t op, const uint8_t *at, const uint8_t *end) {
    return decode_request(w, op, at, end) && (!is_create(op) || get32(w->tail) <= (EPHEMERAL | SEQUENTIAL));
}

static PyObject *single(Preparing *p, Head *head, const uint8_t *at, const uint8_t *end) {
    Write write;
    if (!decode_plain(&write, head->op, at, end)) return NULL;
    PyObject *effect = prepare_write(p, head, &write);
    if (p->error) {
        head->op = ERROR;
        return add_int(p, p->error) < 0 ? NULL : Py_NewRef(Py_None);
    }
    if (effect && is_create(write.op) && note_ephemeral(p, effect) < 0) Py_CLEAR(effect);
    return effect;
}

/* Adds an operation of a multi to its record. Those after a refused one are not tried. */
static bool prepare_part(Preparing *p, const Head *head, const Write *w, PyObject *creates) {
    if (!reserve(&p->record, PART_HEADER_BYTES)) return false;
    Py_ssize_t start = p->record.size;
    bool is_tried = !p->error;
    PyObject *effect = is_tried ? prepare_write(p, head, w) : NULL;
    bool is_done = p->error ? add_int(p, is_tried ? p->error : RUNTIME_INCONSISTENCY) == 0
                            : effect && (!is_create(w->op) || PyList_Append(creates, effect) == 0);
    Py_XDECREF(effect);
    put32(p->record.data + start - PART_HEADER_BYTES, (uint32_t)(p->error ? ERROR : w->op));
    put32(p->record.data + start - 4, (uint32_t)(p->record.size - start));
    return is_done;
}

/* Makes the record of a multi, and lists the effects of its creates. Returns false if Python has to. */
static bool prepare_parts(Preparing *p, const Head *head, const uint8_t *at, const uint8_t *end, PyObject *creates) {
    if (add_int(p, 0) < 0) return false;
    for (uint32_t count = 0; end - at >= MULTI_HEADER_BYTES; count++) {
        if (at[4]) {
            put32(p->record.data, count);
            return true;
        }
        Write write;
        if (!decode_plain(&write, (int32_t)get32(at), at + MULTI_HEADER_BYTES, end) ||
            !prepare_part(p, head, &write, creates) || p->record.size > EXPANSION_MAX_BYTES)
            return false;
        at = write.tail + REQUEST_TAIL_BYTES;
    }
    return false;
}

/* The changes go into a generation of their own, which is dropped unless all operations succeed. The effect is
 * None: the record is applied. */
static PyObject *multi(Preparing *p, Head *head, const uint8_t *at, const uint8_t *end) {
    PyObject *changed = PyDict_New(), *creates = changed ? PyList_New(0) : NULL;
    uint64_t digest_before = p->digest;
    p->before_multi = p->gathered;
    p->gathered = changed;
    bool is_done = creates && prepare_parts(p, head, at, end, creates);
    p->gathered = p->before_multi;
    p->before_multi = NULL;
    for (Py_ssize_t i = 0; is_done && i < PyList_GET_SIZE(creates); i++)
        is_done = note_ephemeral(p, PyList_GET_ITEM(creates, i)) == 0;
    if (is_done && !p->error) is_done = PyDict_Update(p->gathered, changed) == 0;
    if (!is_done || p->error) p->digest = digest_before;
    Py_XDECREF(changed);
    Py_XDECREF(creates);
    return is_done ? Py_NewRef(Py_None) : NULL;
}

int prepare(Preparing *p, Head *head, const uint8_t *body, Py_ssize_t size, PyObject **effect, PyObject **entry) {
    p->record.size = 0;
    p->error = 0;
    *effect = (head->op == MULTI ? multi : single)(p, head, body, body + size);
    if (!*effect) return PyErr_Occurred() ? -1 : 0;
    if ((*entry = make_entry(p, head))) return 1;
    Py_CLEAR(*effect);
    return -1;
}
