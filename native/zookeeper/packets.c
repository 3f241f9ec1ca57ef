/* The packets between the members of an ensemble: see `PacketReader.packets` and `Learner._check`. */
#include "zookeeper/writes.h"

enum { HEAD_BYTES = 16, BARE_BYTES = 20 };

/* Type, zxid, data and identities as a tuple. Takes the reference to `data`. */
static int add_packet(PyObject *packets, const uint8_t *head, PyObject *data, PyObject *identities) {
    if (!data) return -1;
    PyObject *fields[] = {
        [PACKET_KIND] = PyLong_FromLong((int32_t)get32(head)),
        [PACKET_ZXID] = PyLong_FromLongLong((int64_t)get64(head + 4)),
        [PACKET_DATA] = data,
        [PACKET_IDENTITIES] = Py_NewRef(identities),
    };
    PyObject *packet = take_tuple(fields, sizeof fields / sizeof *fields);
    int result = packet ? PyList_Append(packets, packet) : -1;
    Py_XDECREF(packet);
    return result;
}

static PyObject *split_packets(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *packets, *data, *sent, *identities;
    Py_ssize_t position, longest;
    if (!PyArg_ParseTuple(args, "O!SnnSO", &PyList_Type, &packets, &data, &position, &longest, &sent, &identities))
        return NULL;
    const uint8_t *start = (const uint8_t *)PyBytes_AS_STRING(data), *end = start + PyBytes_GET_SIZE(data);
    const uint8_t *at = start + position;
    const char *known = PyBytes_AS_STRING(sent);
    Py_ssize_t known_size = PyBytes_GET_SIZE(sent);
    while (end - at >= BARE_BYTES) {
        Py_ssize_t length = (int32_t)get32(at + 12);
        if (length == -1 && get32(at + HEAD_BYTES) == UINT32_MAX) {
            if (add_packet(packets, at, Py_NewRef(Py_None), Py_None) < 0) return NULL;
            at += BARE_BYTES;
            continue;
        }
        if (length <= 0 || length > longest || end - at - HEAD_BYTES - length < 4) break;
        const uint8_t *body = at + HEAD_BYTES, *tail = body + length;
        bool has_known = known_size && end - tail >= known_size && !memcmp(tail, known, (size_t)known_size);
        if (get32(tail) != UINT32_MAX && !has_known) break;
        if (add_packet(packets, at, PyBytes_FromStringAndSize((const char *)body, length),
                       has_known ? identities : Py_None) < 0)
            return NULL;
        at = tail + (has_known ? known_size : 4);
    }
    return PyLong_FromSsize_t(at - start);
}

/* Whether an entry of a log is a whole, plain write with this zxid. A negative session id may not be a valid owner. */
static bool is_whole(const uint8_t *entry, Py_ssize_t size, int64_t zxid) {
    if (size < TXN_HEADER_BYTES || (int64_t)get64(entry + 12) != zxid) return false;
    int32_t op = (int32_t)get32(entry + 28);
    if (!is_plain_write(op) || (op != SET_DATA && (int64_t)get64(entry) < 0)) return false;
    Write write;
    const uint8_t *record = entry + TXN_HEADER_BYTES, *end = entry + size;
    return op == MULTI ? outcome_of_multi(record, end) != NOT_PLAIN : decode_record(&write, op, record, end);
}

static PyObject *count_whole(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *proposals;
    Py_ssize_t index;
    long long last;
    if (!PyArg_ParseTuple(args, "O!nL", &PyList_Type, &proposals, &index, &last)) return NULL;
    for (; index < PyList_GET_SIZE(proposals); index++, last++) {
        PyObject *proposal = PyList_GET_ITEM(proposals, index), *entry = PyTuple_GET_ITEM(proposal, TRANSACTION_ENTRY);
        long long zxid = int_of(PyTuple_GET_ITEM(proposal, TRANSACTION_ZXID));
        if (zxid != last + 1 || !PyBytes_Check(entry) ||
            !is_whole((const uint8_t *)PyBytes_AS_STRING(entry), PyBytes_GET_SIZE(entry), zxid))
            break;
    }
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(index);
}

/* Whether a list consists of pairs of zxid and entry; if not, there is an exception. */
static bool are_transactions(PyObject *list) {
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(list); i++) {
        PyObject *each = PyList_GET_ITEM(list, i);
        if (PyTuple_Check(each) && PyTuple_GET_SIZE(each) == 2 &&
            PyLong_Check(PyTuple_GET_ITEM(each, TRANSACTION_ZXID)) &&
            PyBytes_Check(PyTuple_GET_ITEM(each, TRANSACTION_ENTRY)))
            continue;
        PyErr_SetString(PyExc_TypeError, "transactions are pairs of zxid and entry");
        return false;
    }
    return true;
}

static PyObject *pack_bare(PyObject *module, PyObject *args) {
    (void)module;
    int kind;
    PyObject *zxids;
    if (!PyArg_ParseTuple(args, "iO!", &kind, &PyList_Type, &zxids)) return NULL;
    Py_ssize_t count = PyList_GET_SIZE(zxids);
    PyObject *packets = PyBytes_FromStringAndSize(NULL, BARE_BYTES * count);
    if (!packets) return NULL;
    uint8_t *at = (uint8_t *)PyBytes_AS_STRING(packets);
    for (Py_ssize_t i = 0; i < count; i++, at += BARE_BYTES) {
        put32(at, (uint32_t)kind);
        put64(at + 4, (uint64_t)int_of(PyList_GET_ITEM(zxids, i)));
        put64(at + 12, UINT64_MAX);
    }
    if (PyErr_Occurred()) Py_CLEAR(packets);
    return packets;
}

static PyObject *pack_transactions(PyObject *module, PyObject *args) {
    (void)module;
    int kind;
    PyObject *transactions;
    if (!PyArg_ParseTuple(args, "iO!", &kind, &PyList_Type, &transactions) || !are_transactions(transactions))
        return NULL;
    Py_ssize_t count = PyList_GET_SIZE(transactions), size = BARE_BYTES * count;
    for (Py_ssize_t i = 0; i < count; i++)
        size += PyBytes_GET_SIZE(PyTuple_GET_ITEM(PyList_GET_ITEM(transactions, i), TRANSACTION_ENTRY));
    PyObject *packets = PyBytes_FromStringAndSize(NULL, size);
    if (!packets) return NULL;
    uint8_t *at = (uint8_t *)PyBytes_AS_STRING(packets);
    for (Py_ssize_t i = 0; i < count; i++) {
        PyObject *transaction = PyList_GET_ITEM(transactions, i),
                 *entry = PyTuple_GET_ITEM(transaction, TRANSACTION_ENTRY);
        Py_ssize_t length = PyBytes_GET_SIZE(entry);
        put32(at, (uint32_t)kind);
        put64(at + 4, (uint64_t)int_of(PyTuple_GET_ITEM(transaction, TRANSACTION_ZXID)));
        put32(at + 12, (uint32_t)length);
        memcpy(at + HEAD_BYTES, PyBytes_AS_STRING(entry), (size_t)length);
        at += HEAD_BYTES + length;
        put32(at, UINT32_MAX);
        at += 4;
    }
    return packets;
}

/* Sorts what a leader sends all the time: proposals, commits, and both together for observers. */
static PyObject *sort_packets(PyObject *module, PyObject *args) {
    (void)module;
    enum { PROPOSAL = 2, COMMIT = 4, INFORM = 8 };
    PyObject *packets, *proposals, *commits;
    Py_ssize_t index;
    if (!PyArg_ParseTuple(args, "O!nO!O!", &PyList_Type, &packets, &index, &PyList_Type, &proposals, &PyList_Type,
                          &commits))
        return NULL;
    for (; index < PyList_GET_SIZE(packets); index++) {
        PyObject *packet = PyList_GET_ITEM(packets, index), *zxid = PyTuple_GET_ITEM(packet, PACKET_ZXID);
        long kind = PyLong_AsLong(PyTuple_GET_ITEM(packet, PACKET_KIND));
        if (kind != COMMIT) {
            PyObject *data = PyTuple_GET_ITEM(packet, PACKET_DATA);
            if ((kind != PROPOSAL && kind != INFORM) || data == Py_None) break;
            PyObject *proposal = PyTuple_Pack(2, zxid, data);
            int result = proposal ? PyList_Append(proposals, proposal) : -1;
            Py_XDECREF(proposal);
            if (result < 0) return NULL;
        }
        if (kind != PROPOSAL && PyList_Append(commits, zxid) < 0) return NULL;
    }
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(index);
}

static PyMethodDef methods[] = {
    {"pack_bare", pack_bare, METH_VARARGS, "Packets of one type that contain only zxids."},
    {"pack_transactions", pack_transactions, METH_VARARGS, "Packets of one type that have one transaction each."},
    {"sort_packets", sort_packets, METH_VARARGS,
     "Add the proposals and the committed zxids in packets of a leader to two lists. Returns the index of the first "
     "other packet."},
    {"split_packets", split_packets, METH_VARARGS,
     "Add to a list the packets that are complete, up to the first with other identities than those given. Returns its "
     "position."},
    {"count_whole", count_whole, METH_VARARGS,
     "The index of the first proposal, from an index on, that is not a whole plain write which follows the one "
     "before."},
    {NULL},
};

int add_packets(PyObject *module) { return PyModule_AddFunctions(module, methods); }
