/* A hash table with chains that grows by one bucket at a time (linear hashing, Litwin 1980). A doubly linked list
 * keeps the order of insertion, so a removal leaves no hole that would have to be compacted. */
#include "zookeeper/znode_table.h"

#include <string.h>

enum { UNPACKED_MAX = 8192, PACKING_TRIES = 2 * BORROWED_MAX, FIRST_CAPACITY = 16, IS_PACKED = 1 };

/* Of an entry. Entry 0 holds no znode: it ends chains, and is both ends of the list. */
typedef uint32_t Index;

typedef struct {
    PyObject *path;  /* NULL if the entry is free */
    uintptr_t value; /* a `Znode`, or a `Packed` plus IS_PACKED */
    uint32_t hash;
    Index chain; /* the next one in the bucket, or the next free one */
    Index previous, next;
} Entry;

typedef struct Cursor Cursor;

typedef struct {
    PyObject_HEAD Entry *entries;
    Index *buckets;
    Index used, capacity; /* of both arrays: there are as many buckets as entries */
    uint32_t mask;        /* the fewest bits that can number the buckets */
    Index count, free;
    Cursor *cursors;
    /* Two rings. An entry in them may have been reused, which only changes when its znode is packed. */
    uint32_t borrowed_count, unpacked_count;
    Index borrowed[BORROWED_MAX], unpacked[UNPACKED_MAX];
} Table;

/* Iterates over the paths that the table had at the start and has kept since. */
struct Cursor {
    PyObject_HEAD Table *table;
    Cursor *other;    /* of the same table */
    Index next, last; /* `next` is 0 at the end */
    Index size;       /* of `passed`, in bits */
    uint8_t *passed;  /* a bit for each entry that was returned already, or was added after the start */
};

static void mark_passed(Cursor *c, Index index) {
    if (index < c->size) c->passed[index / 8] |= (uint8_t)(1 << index % 8);
}

static Packed *packed_in(const Entry *e) { return e->value & IS_PACKED ? (Packed *)(e->value - IS_PACKED) : NULL; }

static PyObject *node_in(const Entry *e) { return e->value & IS_PACKED ? NULL : (PyObject *)e->value; }

static void replace_value(Entry *e, uintptr_t value) {
    PyMem_Free(packed_in(e));
    Py_XDECREF(node_in(e));
    e->value = value;
}

static uint32_t hash_of(PyObject *path) { return (uint32_t)PyBytes_Type.tp_hash(path); }

static Index *bucket_of(const Table *t, uint32_t hash) {
    Index bucket = hash & t->mask;
    return &t->buckets[bucket < t->used ? bucket : hash & t->mask >> 1];
}

static bool is_same(PyObject *path, PyObject *other) {
    Py_ssize_t size = PyBytes_GET_SIZE(path);
    return size == PyBytes_GET_SIZE(other) && !memcmp(PyBytes_AS_STRING(path), PyBytes_AS_STRING(other), (size_t)size);
}

/* The link that holds the index of a path's entry, or else the 0 at the end of its chain. */
static Index *link_to(const Table *t, PyObject *path) {
    uint32_t hash = hash_of(path);
    Index *link = bucket_of(t, hash);
    while (*link && !(t->entries[*link].hash == hash && is_same(path, t->entries[*link].path)))
        link = &t->entries[*link].chain;
    return link;
}

static void add_to_bucket(Table *t, Index index) {
    Index *bucket = bucket_of(t, t->entries[index].hash);
    t->entries[index].chain = *bucket;
    *bucket = index;
}

/* The system moves large blocks without a copy, and gives them memory only where they are used. */
static int set_capacity(Table *t, uint64_t capacity) {
    bool fits = capacity <= UINT32_MAX && capacity <= PY_SSIZE_T_MAX / sizeof(Entry);
    Entry *entries = fits ? PyMem_Realloc(t->entries, (size_t)capacity * sizeof(Entry)) : NULL;
    if (entries) t->entries = entries;
    Index *buckets = entries ? PyMem_Realloc(t->buckets, (size_t)capacity * sizeof(Index)) : NULL;
    if (!buckets) {
        PyErr_NoMemory();
        return -1;
    }
    t->buckets = buckets;
    t->capacity = (Index)capacity;
    return 0;
}

/* An entry to fill in; 0 with an exception. A new one brings a bucket, which takes its share of an older bucket. */
static Index take_entry(Table *t) {
    Index index = t->free;
    if (index) {
        t->free = t->entries[index].chain;
        return index;
    }
    if (t->used == t->capacity && set_capacity(t, 2 * (uint64_t)t->capacity) < 0) return 0;
    index = t->used++;
    t->mask |= index;
    Index *older = &t->buckets[index & t->mask >> 1], moved = *older;
    *older = t->buckets[index] = 0;
    while (moved) {
        Index following = t->entries[moved].chain;
        add_to_bucket(t, moved);
        moved = following;
    }
    return index;
}

/* Packs a znode if it is suitable. Returns false if it is in use, because its user may still change the object. */
static bool retire(Table *t, Index index) {
    PyObject *node = node_in(&t->entries[index]);
    if (!node) return true;
    if (Py_REFCNT(node) > 1) return false;
    for (int i = 0; i < BORROWED_MAX; i++)
        if (t->borrowed[i] == index) return false;
    Packed *packed = pack_znode(node);
    if (packed) replace_value(&t->entries[index], (uintptr_t)packed + IS_PACKED);
    return true;
}

/* Puts an object into an entry and takes the reference. In return, the oldest object is packed. */
static void set_node(Table *t, Index index, PyObject *node) {
    for (int i = 0; t->count > UNPACKED_MAX && i < PACKING_TRIES; i++, t->unpacked_count++)
        if (retire(t, t->unpacked[t->unpacked_count % UNPACKED_MAX])) break;
    t->unpacked[t->unpacked_count++ % UNPACKED_MAX] = index;
    PyObject_GC_UnTrack(node); /* a znode is never part of a cycle */
    replace_value(&t->entries[index], (uintptr_t)node);
}

/* Borrowed; NULL with an exception. */
static PyObject *node_at(Table *t, Index index) {
    PyObject *node = node_in(&t->entries[index]);
    if (!node && (node = unpack_znode(packed_in(&t->entries[index])))) set_node(t, index, node);
    return node;
}

PyObject *borrow_znode(PyObject *table, PyObject *path) {
    Table *t = (Table *)table;
    Index index = *link_to(t, path);
    if (!index) return NULL;
    t->borrowed[t->borrowed_count++ % BORROWED_MAX] = index;
    PyObject *node = node_at(t, index);
    /* The caller would take the znode for missing, and might log a wrong transaction. */
    if (!node) Py_FatalError("no memory is left for a znode");
    return node;
}

Stored peek_znode(PyObject *table, PyObject *path) {
    const Table *t = (Table *)table;
    const Entry *e = &t->entries[*link_to(t, path)];
    return (Stored){node_in(e), packed_in(e)};
}

int store_znode(PyObject *table, PyObject *path, PyObject *node) {
    Table *t = (Table *)table;
    Index index = *link_to(t, path);
    if (!index) {
        if (!(index = take_entry(t))) return -1;
        Index last = t->entries[0].previous;
        t->entries[index] = (Entry){.path = Py_NewRef(path), .hash = hash_of(path), .previous = last};
        t->entries[last].next = t->entries[0].previous = index;
        add_to_bucket(t, index);
        t->count++;
        for (Cursor *c = t->cursors; c; c = c->other) mark_passed(c, index);
    }
    set_node(t, index, Py_NewRef(node));
    return 0;
}

static void advance(Cursor *c) { c->next = c->next == c->last ? 0 : c->table->entries[c->next].next; }

int discard_znode(PyObject *table, PyObject *path) {
    Table *t = (Table *)table;
    Index *link = link_to(t, path), index = *link;
    if (!index) {
        PyErr_SetObject(PyExc_KeyError, path);
        return -1;
    }
    Entry *e = &t->entries[index];
    for (Cursor *c = t->cursors; c; c = c->other) {
        if (c->next == index) advance(c);
        if (c->last == index) c->last = e->previous;
    }
    t->entries[e->previous].next = e->next;
    t->entries[e->next].previous = e->previous;
    *link = e->chain;
    e->chain = t->free;
    t->free = index;
    t->count--;
    replace_value(e, 0);
    Py_CLEAR(e->path);
    return 0;
}

/* For Python. */

static PyObject *next_path(Cursor *c) {
    PyObject *path = c->table->entries[c->next].path;
    if (!path) return NULL;
    mark_passed(c, c->next);
    advance(c);
    return Py_NewRef(path);
}

static Index index_of(Table *t, PyObject *key) { return PyBytes_Check(key) ? *link_to(t, key) : 0; }

static int is_ahead(Cursor *c, PyObject *key) {
    Index index = index_of(c->table, key);
    return index && index < c->size && !(c->passed[index / 8] >> index % 8 & 1);
}

static PySequenceMethods cursor_as_sequence = {.sq_contains = (objobjproc)is_ahead};

static void destroy_cursor(Cursor *c) {
    Cursor **link = &c->table->cursors;
    while (*link != c) link = &(*link)->other;
    *link = c->other;
    Py_DECREF(c->table);
    PyMem_Free(c->passed);
    PyObject_Free(c);
}

static PyTypeObject cursor_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "corral._native.ZnodeCursor",
    .tp_basicsize = sizeof(Cursor),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_dealloc = (destructor)destroy_cursor,
    .tp_as_sequence = &cursor_as_sequence,
    .tp_iter = PyObject_SelfIter,
    .tp_iternext = (iternextfunc)next_path,
};

static PyObject *iterate(Table *t) {
    uint8_t *passed = PyMem_Calloc(t->used / 8 + 1, 1);
    if (!passed) return PyErr_NoMemory();
    Cursor *c = PyObject_New(Cursor, &cursor_type);
    if (!c) {
        PyMem_Free(passed);
        return NULL;
    }
    c->passed = passed;
    c->size = t->used;
    c->table = (Table *)Py_NewRef(t);
    c->next = t->entries[0].next;
    c->last = t->entries[0].previous;
    c->other = t->cursors;
    t->cursors = c;
    return (PyObject *)c;
}

static int contains(Table *t, PyObject *key) { return index_of(t, key) != 0; }

static Py_ssize_t length(Table *t) { return t->count; }

static PyObject *get_item(Table *t, PyObject *key) {
    Index index = index_of(t, key);
    if (index) return Py_XNewRef(node_at(t, index));
    PyErr_SetObject(PyExc_KeyError, key);
    return NULL;
}

static PyObject *get(Table *t, PyObject *const *args, Py_ssize_t count) {
    if (count != 1 && count != 2) return PyErr_Format(PyExc_TypeError, "get needs a path, and may have a default");
    Index index = index_of(t, args[0]);
    return Py_XNewRef(index ? node_at(t, index) : count == 2 ? args[1] : Py_None);
}

static int set_item(PyObject *table, PyObject *key, PyObject *node) {
    if (PyBytes_CheckExact(key) && (!node || Py_IS_TYPE(node, in_node.type)))
        return node ? store_znode(table, key, node) : discard_znode(table, key);
    PyErr_SetString(PyExc_TypeError, "the table maps bytes to Znode");
    return -1;
}

static void destroy(Table *t) {
    for (Index i = 1; i < t->used; i++) {
        replace_value(&t->entries[i], 0);
        Py_XDECREF(t->entries[i].path);
    }
    PyMem_Free(t->entries);
    PyMem_Free(t->buckets);
    Py_TYPE(t)->tp_free(t);
}

static PyObject *create(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    (void)keywords;
    Table *t = PyArg_ParseTuple(args, "") ? (Table *)new_object(type) : NULL;
    if (!t || set_capacity(t, FIRST_CAPACITY) < 0) {
        Py_XDECREF(t);
        return NULL;
    }
    t->entries[0] = (Entry){0};
    t->buckets[0] = 0;
    t->used = 1;
    return (PyObject *)t;
}

static PyMethodDef table_methods[] = {
    {"get", (PyCFunction)(void (*)(void))get, METH_FASTCALL, "The znode of a path, or the default."},
    {NULL},
};

static PyMappingMethods as_mapping = {(lenfunc)length, (binaryfunc)get_item, set_item};
static PySequenceMethods as_sequence = {.sq_contains = (objobjproc)contains};

static PyTypeObject table_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "corral._native.ZnodeTable",
    .tp_doc = "Znodes by path, in the order of their insertion.",
    .tp_basicsize = sizeof(Table),
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_BASETYPE,
    .tp_new = create,
    .tp_dealloc = (destructor)destroy,
    .tp_iter = (getiterfunc)iterate,
    .tp_as_mapping = &as_mapping,
    .tp_as_sequence = &as_sequence,
    .tp_methods = table_methods,
};

int add_znode_table(PyObject *module) {
    return PyType_Ready(&cursor_type) < 0 ? -1 : PyModule_AddType(module, &table_type);
}
