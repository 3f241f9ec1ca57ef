#include "zookeeper/writes.h"

/* Skips a buffer or a string, which may be null. Returns NULL if it is malformed. */
static const uint8_t *skip_buffer(const uint8_t *at, const uint8_t *end) {
    if (end - at < 4) return NULL;
    Py_ssize_t length = (int32_t)get32(at);
    if (length < -1 || length > end - at - 4) return NULL;
    return at + 4 + (length > 0 ? length : 0);
}

/* Other text than ASCII has several encodings, of which Python picks one. */
static const uint8_t *skip_ascii(const uint8_t *at, const uint8_t *end) {
    const uint8_t *next = skip_buffer(at, end);
    return next && is_ascii(at + 4, next - at - 4) ? next : NULL;
}

static const uint8_t *skip_acl(const uint8_t *at, const uint8_t *end) {
    int32_t count = end - at < 4 ? 0 : (int32_t)get32(at);
    if (count < 1) return NULL;
    for (at += 4; at && count > 0; count--) {
        at = end - at < 4 ? NULL : skip_ascii(at + 4, end);
        at = at ? skip_ascii(at, end) : NULL;
    }
    return at;
}

static bool decode(Write *w, int32_t op, const uint8_t *at, const uint8_t *end, Py_ssize_t tail_size) {
    if (op != SET_DATA && !is_create(op) && op != DELETE && op != CHECK) return false;
    const uint8_t *next = skip_buffer(at, end);
    if (!next) return false;
    *w = (Write){.op = op, .path = at + 4, .path_size = next - at - 4};
    if (w->path_size < 2 || w->path[0] != '/' || w->path[1] == '/' || is_special(w->path, w->path_size)) return false;
    if (op == SET_DATA || is_create(op)) {
        if (!(next = skip_buffer(at = next, end))) return false;
        w->data = at + 4;
        w->data_size = next - w->data;
    }
    if (is_create(op)) {
        if (!(next = skip_acl(w->acl = next, end))) return false;
        w->acl_size = next - w->acl;
    }
    w->tail = next;
    return end - next >= tail_size;
}

bool decode_request(Write *w, int32_t op, const uint8_t *at, const uint8_t *end) {
    return decode(w, op, at, end, REQUEST_TAIL_BYTES);
}

bool decode_record(Write *w, int32_t op, const uint8_t *at, const uint8_t *end) {
    /* A create ends with whether it is ephemeral and the parent's cversion; setData and check end with the version. */
    return decode(w, op, at, end, is_create(op) ? 5 : op == DELETE ? 0 : 4);
}

const uint8_t *decode_part(Write *w, const uint8_t *at, const uint8_t *end) {
    const uint8_t *next = end - at < 4 ? NULL : skip_buffer(at + 4, end);
    if (!next) return NULL;
    *w = (Write){.op = (int32_t)get32(at), .tail = at + PART_HEADER_BYTES};
    bool is_plain = w->op == ERROR ? next - w->tail == 4 : decode_record(w, w->op, w->tail, next);
    return is_plain ? next : NULL;
}

Outcome outcome_of_multi(const uint8_t *at, const uint8_t *end) {
    int32_t count = end - at < 4 ? 0 : (int32_t)get32(at);
    if (count < 1) return NOT_PLAIN;
    Outcome outcome = SUCCEEDED;
    for (at += 4; count > 0; count--) {
        Write part;
        if (!(at = decode_part(&part, at, end))) return NOT_PLAIN;
        if (part.op == ERROR) outcome = FAILED;
    }
    return outcome;
}

PyObject *result_of(int32_t op, PyObject *path, PyObject *body) {
    Py_ssize_t path_bytes = is_create(op) ? 4 + PyBytes_GET_SIZE(path) : 0;
    bool has_stat = op == SET_DATA || op == CREATE2;
    PyObject *result = PyBytes_FromStringAndSize(NULL, path_bytes + (has_stat ? STAT_BYTES : 0));
    if (result && path_bytes) {
        put32(bytes_of(result), (uint32_t)(path_bytes - 4));
        memcpy(bytes_of(result) + 4, bytes_of(path), (size_t)path_bytes - 4);
    }
    if (result && has_stat) memcpy(bytes_of(result) + path_bytes, stat_of(body), STAT_BYTES);
    return result;
}
