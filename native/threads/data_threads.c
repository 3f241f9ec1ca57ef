#include "threads/data_threads.h"

enum {
    SAMPLE_NS = 100000000,
    LONG_WRITE_BYTES = 64 << 10, /* For less, releasing the GIL takes longer than the write. */
    BULKS_PER_THREAD = 4,       /* The event loop waits while a thread wakes up, so appends need more to be worth it. */
    WRITE_CALL_BYTES = 4 << 10, /* A call of `pwrite` takes about as long as writing this much. */
    CONNECTIONS_MIN = 6,        /* For fewer, waking two threads takes about as long as the event loop would save. */
    CONNECTIONS_PER_THREAD = 8,
};

/* The share of a core from which the event loop counts as nearly full, and below which it no longer does. */
static const double FULL_FROM = 0.85, FULL_UNTIL = 0.7;

static unsigned forks; /* between the first process and this one */

static void note_fork(void) { forks++; }

/* The child of a fork has no threads, and their locks may be held for ever. */
static bool is_usable(DataThreads *threads) { return !threads->is_closed && threads->forks == forks; }

/* The time of all threads counts: that of the event loop alone would fall as soon as they help. */
static bool is_busy(DataThreads *threads) {
    int64_t now_ns = monotonic_ns(), elapsed_ns = now_ns - threads->sampled_ns;
    if (elapsed_ns < SAMPLE_NS) return threads->is_busy;
    int64_t cpu_ns = read_clock_ns(CLOCK_PROCESS_CPUTIME_ID);
    double cores = (double)(cpu_ns - threads->sampled_cpu_ns) / (double)elapsed_ns;
    threads->sampled_ns = now_ns;
    threads->sampled_cpu_ns = cpu_ns;
    return threads->is_busy = cores >= threads->busy_cores / (threads->is_busy ? 2 : 1);
}

bool wants_bytes(PyObject *object, int64_t bytes) {
    if (object == Py_None) return false;
    DataThreads *threads = (DataThreads *)object;
    return bytes >= threads->bulk_bytes && threads->network_limit && is_usable(threads) && is_busy(threads);
}

void run_appends(DataThreads *threads, Job *job, int64_t bytes) {
    job->shares = (bytes + job->count * WRITE_CALL_BYTES) / (BULKS_PER_THREAD * threads->bulk_bytes);
    /* For a single write, waiting for a thread gains nothing. */
    if (job->count < 2 || !is_usable(threads)) job->shares = 0;
    PyThreadState *thread = job->shares || bytes >= LONG_WRITE_BYTES ? PyEval_SaveThread() : NULL;
    int64_t waited_ns = run_job(&threads->io, job);
    if (thread) PyEval_RestoreThread(thread);
    threads->waited_ns += waited_ns;
    if (waited_ns) threads->appends += job->count;
}

/* What threads do in its place counts as the event loop's time. */
static bool is_loop_full(DataThreads *threads) {
    int64_t now_ns = monotonic_ns(), elapsed_ns = now_ns - threads->loop_sampled_ns;
    if (elapsed_ns < SAMPLE_NS) return threads->is_loop_full;
    int64_t cpu_ns = read_clock_ns(CLOCK_THREAD_CPUTIME_ID) + threads->connections_ns;
    double share = (double)(cpu_ns - threads->loop_sampled_cpu_ns) / (double)elapsed_ns;
    threads->loop_sampled_ns = now_ns;
    threads->loop_sampled_cpu_ns = cpu_ns;
    return threads->is_loop_full = share >= (threads->is_loop_full ? FULL_UNTIL : FULL_FROM);
}

bool wants_connections(PyObject *object, int count) {
    if (object == Py_None) return false;
    DataThreads *threads = (DataThreads *)object;
    if (!count || !threads->network_limit || !is_usable(threads)) return false;
    bool is_forced = threads->busy_cores == 0;
    /* The event loop waits, so a single thread would gain nothing. */
    return is_forced || (count >= CONNECTIONS_MIN && threads->io.limit > 1 && is_loop_full(threads));
}

bool run_for_connections(PyObject *object, void (*run)(void *items, int index), void *items, int count) {
    if (!wants_connections(object, count)) {
        for (int i = 0; i < count; i++) run(items, i);
        return false;
    }
    DataThreads *threads = (DataThreads *)object;
    int64_t busy_ns = threads->io.busy_ns;
    /* These items never block, so a thread without a core would only cost its wake-up. */
    int shares = Py_MAX(2, Py_MIN(count / CONNECTIONS_PER_THREAD, threads->cores));
    int64_t waited_ns = run_job(&threads->io, &(Job){run, NULL, items, count, shares});
    threads->connections_ns += threads->io.busy_ns - busy_ns;
    threads->waited_ns += waited_ns;
    return waited_ns > 0;
}

/* The one with the fewest transfers; equal ones take turns. NULL if none can be started. */
static NetworkThread *choose_thread(DataThreads *threads) {
    int count = Py_MIN(threads->network_started, threads->network_limit), best = -1;
    for (int i = 1; i <= count; i++) {
        int each = (threads->last_chosen + i) % count;
        if (best < 0 || threads->network[each].load < threads->network[best].load) best = each;
    }
    if ((best < 0 || threads->network[best].load) && count < threads->network_limit &&
        start_network_thread(&threads->network[count]))
        best = threads->network_started++;
    return best < 0 ? NULL : &threads->network[threads->last_chosen = best];
}

static void free_transfer(Transfer *transfer) {
    transfer->threads->lent--;
    transfer->kind->release(transfer);
    Py_DECREF(transfer->stream);
    Py_DECREF(transfer->done);
    PyMem_Free(transfer);
}

bool start_transfer(DataThreads *threads, Transfer *transfer, Stream *stream, PyObject *done) {
    transfer->threads = threads;
    transfer->stream = (Stream *)Py_NewRef(stream);
    transfer->done = Py_NewRef(done);
    /* Receiving is faster than handling. What an overloaded broker cannot handle yet has to stay in the sockets. */
    bool has_room = ++threads->lent <= threads->network_limit * TRANSFERS_MAX;
    NetworkThread *thread = has_room && is_usable(threads) ? choose_thread(threads) : NULL;
    if (thread && add_transfer(thread, transfer, threads->descriptors_max)) return true;
    free_transfer(transfer);
    return false;
}

void report_finished(Transfer *transfer) {
    DataThreads *threads = transfer->threads;
    if (push_transfer(&threads->finished, transfer)) wake_reader(threads->wake_loop.writing);
}

static PyObject *take_finished(DataThreads *threads, PyObject *unused) {
    (void)unused;
    PyObject *calls = PyList_New(0);
    if (!calls || threads->forks != forks) return calls;
    if (!threads->is_closed) drain_pipe(threads->wake_loop);
    for (Transfer *next, *each = atomic_exchange(&threads->finished, NULL); each; each = next) {
        next = each->next;
        threads->bytes[each->kind->direction] += each->bytes;
        PyObject *call = Py_BuildValue("ON", each->done, each->kind->result(each));
        if (!call || PyList_Insert(calls, 0, call) < 0) PyErr_WriteUnraisable(each->done);
        Py_XDECREF(call);
        free_transfer(each);
    }
    return calls;
}

static PyObject *wants(PyObject *threads, PyObject *number) {
    int64_t bytes = PyLong_AsLongLong(number);
    return PyErr_Occurred() ? NULL : PyBool_FromLong(wants_bytes(threads, bytes));
}

static PyObject *set_limits(DataThreads *threads, PyObject *args) {
    int network, io;
    if (!PyArg_ParseTuple(args, "iiii", &network, &io, &threads->descriptors_max, &threads->cores)) return NULL;
    threads->network_limit = Py_MAX(0, Py_MIN(network, THREADS_MAX));
    threads->io.limit = Py_MAX(0, Py_MIN(io, THREADS_MAX));
    Py_RETURN_NONE;
}

static PyObject *get_descriptor(DataThreads *threads, PyObject *unused) {
    (void)unused;
    return PyLong_FromLong(threads->is_closed ? -1 : threads->wake_loop.reading);
}

static PyObject *get_counts(DataThreads *threads, PyObject *unused) {
    (void)unused;
    long long network_ns = 0;
    for (int i = 0; i < THREADS_MAX; i++) network_ns += threads->network[i].busy_ns;
    return Py_BuildValue("iiLLLLLLL", threads->network_started, (int)threads->io.started, network_ns,
                         (long long)threads->io.busy_ns, (long long)threads->waited_ns,
                         (long long)threads->bytes[RECEIVING], (long long)threads->bytes[SENDING],
                         (long long)threads->inspected_batches, (long long)threads->appends);
}

static void stop_threads(DataThreads *threads) {
    if (!is_usable(threads)) return;
    threads->is_closed = true;
    /* First those that give work to the others. */
    while (threads->network_started) stop_network_thread(&threads->network[--threads->network_started]);
    stop_pool(&threads->io);
    close_pipe(threads->wake_loop);
}

static PyObject *close_threads(DataThreads *threads, PyObject *unused) {
    (void)unused;
    stop_threads(threads);
    Py_RETURN_NONE;
}

static PyObject *create(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    (void)keywords;
    int bulk_bytes;
    double busy_cores;
    Pipe wake_loop;
    if (!PyArg_ParseTuple(args, "id", &bulk_bytes, &busy_cores)) return NULL;
    if (!open_pipe(&wake_loop)) return PyErr_SetFromErrno(PyExc_OSError);
    DataThreads *threads = (DataThreads *)new_object(type);
    if (!threads) {
        close_pipe(wake_loop);
        return NULL;
    }
    threads->wake_loop = wake_loop;
    threads->bulk_bytes = Py_MAX(bulk_bytes, 1);
    threads->busy_cores = busy_cores;
    threads->forks = forks;
    init_pool(&threads->io);
    return (PyObject *)threads;
}

static void destroy(DataThreads *threads) {
    stop_threads(threads);
    for (Transfer *next, *each = threads->forks == forks ? threads->finished : NULL; each; each = next) {
        next = each->next;
        free_transfer(each);
    }
    Py_TYPE(threads)->tp_free(threads);
}

static PyMethodDef methods[] = {
    {"set_limits", (PyCFunction)set_limits, METH_VARARGS,
     "set_limits(network, io, descriptors, cores): how many threads may work, the first descriptor that they leave "
     "alone, and how many can run at once."},
    {"wants", wants, METH_O, "wants(size): whether so many bytes should be handed over now."},
    {"receive", (PyCFunction)start_receiving, METH_VARARGS,
     "receive(stream, buffer, start, end, frame_bytes_max, inspects, done): continue buffer[start:end] until a frame "
     "is "
     "complete. done gets the new end, and what was found in the batches. False if no thread takes it."},
    {"send", (PyCFunction)start_sending, METH_VARARGS,
     "send(stream, parts, done): done gets the number of parts that were taken, the bytes taken of the next one, what "
     "was taken but not sent, and the number of bytes sent. False if no thread takes it."},
    {"fileno", (PyCFunction)get_descriptor, METH_NOARGS, "It is readable when transfers have finished."},
    {"take_finished", (PyCFunction)take_finished, METH_NOARGS, "Each done that is due, with its arguments."},
    {"counts", (PyCFunction)get_counts, METH_NOARGS, "The fields of ThreadCounts."},
    {"close", (PyCFunction)close_threads, METH_NOARGS, "Finish all transfers early, and end the threads."},
    {NULL},
};

static PyTypeObject threads_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "corral._native.Threads",
    .tp_doc = "Threads(bulk_bytes, busy_cores): each thread starts when it is first needed.",
    .tp_basicsize = sizeof(DataThreads),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = create,
    .tp_dealloc = (destructor)destroy,
    .tp_methods = methods,
};

int add_data_threads(PyObject *module) {
    pthread_atfork(NULL, NULL, note_fork);
    return PyModule_AddType(module, &threads_type);
}
