/* The last offset of each key, for compaction: what `KeyOffsets` in `corral/kafka/log/cleaner/key_offsets.py` does.
 *
 * A dictionary of Python would read five places of the memory for each record. Here the hash of a key stands beside its
 * offset. It has 128 bits and a secret, so that nobody can find two keys with the same.
 *
 * One thread at a time uses an object: runs of plain batches and large batches are read without the GIL.
 */
#include "common/checksums.h"
#include "records/records.h"
#include "records/segment_reader.h"

enum { FIRST_SLOTS = 1 << 12, SECRET_BYTES = 16, STEP_BYTES = 1 << 20 };

typedef struct {
    uint64_t hash[2]; /* the first is never 0 in a slot that is used */
    int64_t offset;
} KeyOffset;

typedef struct {
    PyObject_HEAD KeyOffset *slots;
    size_t mask, count;
    uint64_t secret[2];
} KeyOffsets;

static inline uint64_t rotate(uint64_t value, int bits) { return value << bits | value >> (64 - bits); }

static inline void mix(uint64_t v[4]) {
    v[0] += v[1];
    v[2] += v[3];
    v[1] = rotate(v[1], 13) ^ v[0];
    v[3] = rotate(v[3], 16) ^ v[2];
    v[0] = rotate(v[0], 32);
    v[2] += v[1];
    v[0] += v[3];
    v[1] = rotate(v[1], 17) ^ v[2];
    v[3] = rotate(v[3], 21) ^ v[0];
    v[2] = rotate(v[2], 32);
}

static inline uint64_t little_endian(const uint8_t *p, size_t size) {
    uint64_t value = 0;
    for (size_t i = 0; i < size; i++) value |= (uint64_t)p[i] << 8 * i;
    return value;
}

/* SipHash-2-4 with 128 bits. */
static void hash_key(const KeyOffsets *self, const uint8_t *key, size_t size, uint64_t hash[2]) {
    uint64_t v[4] = {self->secret[0] ^ 0x736f6d6570736575, self->secret[1] ^ 0x646f72616e646f6d ^ 0xee,
                     self->secret[0] ^ 0x6c7967656e657261, self->secret[1] ^ 0x7465646279746573};
    size_t left = size;
    for (; left >= 8; key += 8, left -= 8) {
        uint64_t word = little_endian(key, 8);
        v[3] ^= word;
        mix(v), mix(v);
        v[0] ^= word;
    }
    uint64_t word = little_endian(key, left) | (uint64_t)size << 56;
    v[3] ^= word;
    mix(v), mix(v);
    v[0] ^= word;
    v[2] ^= 0xee;
    mix(v), mix(v), mix(v), mix(v);
    hash[0] = (v[0] ^ v[1] ^ v[2] ^ v[3]) | 1;
    v[1] ^= 0xdd;
    mix(v), mix(v), mix(v), mix(v);
    hash[1] = v[0] ^ v[1] ^ v[2] ^ v[3];
}

/* The slot of a key, or the one that it would take. */
static KeyOffset *find_slot(const KeyOffsets *self, const uint64_t hash[2]) {
    size_t at = hash[1] & self->mask;
    while (self->slots[at].hash[0] && (self->slots[at].hash[0] != hash[0] || self->slots[at].hash[1] != hash[1]))
        at = (at + 1) & self->mask;
    return &self->slots[at];
}

/* Returns -1 without an exception if there is no memory: it may run without the GIL. */
static int grow(KeyOffsets *self) {
    KeyOffsets old = *self;
    size_t slots = self->slots ? 2 * (self->mask + 1) : FIRST_SLOTS;
    self->slots = PyMem_RawCalloc(slots, sizeof *self->slots);
    if (!self->slots) {
        self->slots = old.slots;
        return -1;
    }
    self->mask = slots - 1;
    for (size_t i = 0; old.slots && i <= old.mask; i++)
        if (old.slots[i].hash[0]) *find_slot(self, old.slots[i].hash) = old.slots[i];
    PyMem_RawFree(old.slots);
    return 0;
}

static int set_offset(KeyOffsets *self, const uint8_t *key, size_t size, int64_t offset) {
    if ((!self->slots || self->count > self->mask / 4 * 3) && grow(self) < 0) return -1;
    uint64_t hash[2];
    hash_key(self, key, size, hash);
    KeyOffset *slot = find_slot(self, hash);
    if (!slot->hash[0]) self->count++;
    *slot = (KeyOffset){{hash[0], hash[1]}, offset};
    return 0;
}

/* The offset of a key; the smallest number if there is none. */
static int64_t last_offset(const KeyOffsets *self, const uint8_t *key, size_t size) {
    if (!self->count) return INT64_MIN;
    uint64_t hash[2];
    hash_key(self, key, size, hash);
    const KeyOffset *slot = find_slot(self, hash);
    return slot->hash[0] ? slot->offset : INT64_MIN;
}

/* Damaged records may have any number. */
static int64_t offset_of(const Record *record, int64_t base_offset) {
    return (int64_t)((uint64_t)base_offset + (uint64_t)record->offset_delta);
}

/* Returns 1 if the records are well-formed, 0 if not, and -1 without an exception if there is no memory. */
static int note_records(KeyOffsets *self, const uint8_t *p, const uint8_t *end, int64_t count, int64_t base_offset) {
    for (Record record; count > 0 && read_record(p, end, &record); count--, p = record.end)
        if (record.key_size >= 0 &&
            set_offset(self, record.key, (size_t)record.key_size, offset_of(&record, base_offset)) < 0)
            return -1;
    return !count && p == end;
}

static PyObject *note(KeyOffsets *self, PyObject *args) {
    Py_buffer data;
    long long count, base_offset;
    if (!PyArg_ParseTuple(args, "y*LL", &data, &count, &base_offset)) return NULL;
    const uint8_t *p = data.buf;
    PyThreadState *thread = begin_parse(data.len);
    int result = note_records(self, p, p + data.len, count, base_offset);
    end_parse(thread);
    PyBuffer_Release(&data);
    return result < 0 ? PyErr_NoMemory() : PyBool_FromLong(result);
}

/* The records that stay of a batch. Set the first three fields, and zero the others. */
typedef struct {
    uint8_t *body;
    long long end_offset;
    int drops_tombstones;
    Py_ssize_t size;
    long long count, newest;
    bool has_tombstone;
} Kept;

/* Returns whether the records are well-formed. */
static bool keep_records(const KeyOffsets *self, const uint8_t *p, const uint8_t *end, int64_t count,
                         int64_t base_offset, Kept *kept) {
    kept->newest = INT64_MIN;
    for (Record record; count > 0 && read_record(p, end, &record); count--, p = record.end) {
        int64_t offset = offset_of(&record, base_offset);
        if (offset < kept->end_offset && (record.key_size < 0 || (kept->drops_tombstones && record.value_size < 0) ||
                                          offset < last_offset(self, record.key, (size_t)record.key_size)))
            continue;
        memcpy(kept->body + kept->size, record.start, (size_t)(record.end - record.start));
        kept->size += record.end - record.start;
        kept->count++;
        kept->has_tombstone |= record.value_size < 0;
        if (record.timestamp_delta > kept->newest) kept->newest = record.timestamp_delta;
    }
    return !count && p == end;
}

static PyObject *keep(KeyOffsets *self, PyObject *args) {
    Py_buffer data;
    long long count, base_offset;
    Kept kept = {0};
    if (!PyArg_ParseTuple(args, "y*LLLp", &data, &count, &base_offset, &kept.end_offset, &kept.drops_tombstones))
        return NULL;
    PyObject *body = PyBytes_FromStringAndSize(NULL, data.len), *found = NULL;
    bool are_good = false;
    if (body) {
        const uint8_t *p = data.buf;
        kept.body = (uint8_t *)PyBytes_AS_STRING(body);
        PyThreadState *thread = begin_parse(data.len);
        are_good = keep_records(self, p, p + data.len, count, base_offset, &kept);
        end_parse(thread);
    }
    PyBuffer_Release(&data);
    if (are_good && _PyBytes_Resize(&body, kept.size) == 0)
        found = Py_BuildValue("LOLO", kept.count, kept.has_tombstone ? Py_True : Py_False, kept.newest, body);
    Py_XDECREF(body);
    if (found || PyErr_Occurred()) return found;
    Py_RETURN_NONE;
}

/* The next batch, if compaction needs nothing but its records to decide on it. */
static bool read_plain_batch(SegmentReader *reader, StoredBatch *batch, int32_t *count) {
    if (!read_stored_batch(reader, batch)) return false;
    *count = (int32_t)get32(batch->data + BATCH_RECORD_COUNT_AT);
    return !(batch->attributes & (BATCH_CODEC_MASK | BATCH_TRANSACTIONAL | BATCH_CONTROL | BATCH_DELETE_HORIZON));
}

static PyObject *note_batches(KeyOffsets *self, PyObject *args) {
    SegmentReader reader = {0};
    long long first_dirty, key_limit, end_offset = 0;
    if (!PyArg_ParseTuple(args, "iLLLL", &reader.descriptor, &reader.position, &reader.end, &first_dirty, &key_limit))
        return NULL;
    Py_BEGIN_ALLOW_THREADS;
    StoredBatch batch;
    int32_t count;
    for (int64_t done = 0; done < STEP_BYTES && read_plain_batch(&reader, &batch, &count);
         done += batch.size, reader.position += batch.size) {
        if (batch.last_offset >= first_dirty && ((long long)self->count + count > key_limit ||
                                                 note_records(self, batch.data + BATCH_HEADER_BYTES,
                                                              batch.data + batch.size, count, batch.base_offset) != 1))
            break;
        if (batch.last_offset >= end_offset) end_offset = batch.last_offset + 1;
    }
    close_reader(&reader);
    Py_END_ALLOW_THREADS;
    return Py_BuildValue("LL", reader.position, end_offset);
}

/* Writes the header before the records that stay. False if their largest timestamp does not fit into it. */
static bool pack_header(const StoredBatch *batch, const Kept *kept) {
    uint8_t *header = kept->body - BATCH_HEADER_BYTES;
    int64_t largest = batch->max_timestamp, base = (int64_t)get64(batch->data + BATCH_BASE_TIMESTAMP_AT);
    if (!(batch->attributes & BATCH_LOG_APPEND_TIME) && __builtin_add_overflow(base, kept->newest, &largest))
        return false;
    memcpy(header, batch->data, BATCH_HEADER_BYTES);
    put32(header + BATCH_LENGTH_AT, (uint32_t)(BATCH_HEADER_BYTES - BATCH_LEADER_EPOCH_AT + kept->size));
    put64(header + BATCH_MAX_TIMESTAMP_AT, (uint64_t)largest);
    put32(header + BATCH_RECORD_COUNT_AT, (uint32_t)kept->count);
    put32(header + BATCH_CRC_AT,
          crc32c(header + BATCH_ATTRIBUTES_AT, (size_t)(BATCH_HEADER_BYTES - BATCH_ATTRIBUTES_AT + kept->size)));
    return true;
}

static PyObject *keep_batches(KeyOffsets *self, PyObject *args) {
    SegmentReader reader = {0};
    long long end_offset, stop_offset;
    if (!PyArg_ParseTuple(args, "iLLLL", &reader.descriptor, &reader.position, &reader.end, &end_offset, &stop_offset))
        return NULL;
    uint8_t *out = NULL;
    int64_t size = 0, capacity = 0;
    Py_BEGIN_ALLOW_THREADS;
    StoredBatch batch;
    int32_t count;
    for (int64_t done = 0; done < STEP_BYTES && read_plain_batch(&reader, &batch, &count);
         done += batch.size, reader.position += batch.size) {
        if (batch.last_offset >= stop_offset) break;
        if (size + batch.size > capacity) {
            uint8_t *larger = PyMem_RawRealloc(out, (size_t)(capacity = 2 * size + batch.size));
            if (!larger) break;
            out = larger;
        }
        Kept kept = {.body = out + size + BATCH_HEADER_BYTES, .end_offset = end_offset};
        if (!keep_records(self, batch.data + BATCH_HEADER_BYTES, batch.data + batch.size, count, batch.base_offset,
                          &kept))
            break;
        if (!kept.count) continue;
        if (kept.has_tombstone || !pack_header(&batch, &kept)) break;
        size += BATCH_HEADER_BYTES + kept.size;
    }
    close_reader(&reader);
    Py_END_ALLOW_THREADS;
    PyObject *result = Py_BuildValue("Ly#", reader.position, out ? (char *)out : "", (Py_ssize_t)size);
    PyMem_RawFree(out);
    return result;
}

static PyObject *set(KeyOffsets *self, PyObject *args) {
    const char *key;
    Py_ssize_t size;
    long long offset;
    if (!PyArg_ParseTuple(args, "y#L", &key, &size, &offset)) return NULL;
    if (set_offset(self, (const uint8_t *)key, (size_t)size, offset) < 0) return PyErr_NoMemory();
    Py_RETURN_NONE;
}

static PyObject *is_older(KeyOffsets *self, PyObject *args) {
    const char *key;
    Py_ssize_t size;
    long long offset;
    if (!PyArg_ParseTuple(args, "y#L", &key, &size, &offset)) return NULL;
    return PyBool_FromLong(offset < last_offset(self, (const uint8_t *)key, (size_t)size));
}

static Py_ssize_t length(KeyOffsets *self) { return (Py_ssize_t)self->count; }

static void destroy(KeyOffsets *self) {
    PyMem_RawFree(self->slots);
    Py_TYPE(self)->tp_free((PyObject *)self);
}

static PyObject *create(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    (void)keywords;
    const char *secret;
    Py_ssize_t size;
    if (!PyArg_ParseTuple(args, "y#", &secret, &size)) return NULL;
    if (size != SECRET_BYTES) {
        PyErr_SetString(PyExc_ValueError, "the secret must have 16 bytes");
        return NULL;
    }
    KeyOffsets *self = (KeyOffsets *)type->tp_alloc(type, 0);
    if (self) memcpy(self->secret, secret, SECRET_BYTES);
    return (PyObject *)self;
}

static PyMethodDef methods[] = {
    {"note", (PyCFunction)note, METH_VARARGS,
     "Remember the offsets of the keys in a batch. False if the records are not well-formed."},
    {"keep", (PyCFunction)keep, METH_VARARGS,
     "What stays of a batch: number of records, whether one has no value, the largest timestamp delta, and the "
     "records. "
     "None if the records are not well-formed."},
    {"note_batches", (PyCFunction)note_batches, METH_VARARGS, "As `note`, for the plain batches from a position on."},
    {"keep_batches", (PyCFunction)keep_batches, METH_VARARGS, "As `keep`, for the plain batches from a position on."},
    {"set", (PyCFunction)set, METH_VARARGS, "Remember the offset of a key."},
    {"is_older", (PyCFunction)is_older, METH_VARARGS, "Whether a later offset of the key is known."},
    {NULL},
};

static PySequenceMethods as_sequence = {.sq_length = (lenfunc)length};

static PyTypeObject key_offsets_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "corral._native.KeyOffsets",
    .tp_doc = "The last offset of each key.",
    .tp_basicsize = sizeof(KeyOffsets),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = create,
    .tp_dealloc = (destructor)destroy,
    .tp_methods = methods,
    .tp_as_sequence = &as_sequence,
};

int add_key_offsets(PyObject *module) { return PyModule_AddType(module, &key_offsets_type); }
