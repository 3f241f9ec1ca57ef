/* The threads of one broker, as its event loop sees them; see `corral/system/data_threads.py`. */
#ifndef CORRAL_DATA_THREADS_H
#define CORRAL_DATA_THREADS_H

#include "threads/io_pool.h"
#include "threads/network_thread.h"

struct DataThreads {
    PyObject base;
    int64_t bulk_bytes; /* Less is not worth a hand-over. */
    IoPool io;
    _Atomic(Transfer *) finished;
    Pipe wake_loop;
    /* Only for the event loop: */
    NetworkThread network[THREADS_MAX];
    int network_limit, network_started, last_chosen, descriptors_max, cores;
    int lent;       /* transfers, also those that wait for an I/O thread or for the event loop */
    unsigned forks; /* when it was created */
    bool is_closed, is_busy;
    double busy_cores;
    int64_t sampled_ns, sampled_cpu_ns;
    bool is_loop_full;
    int64_t loop_sampled_ns, loop_sampled_cpu_ns;
    int64_t connections_ns; /* the time of the I/O threads in `run_for_connections` */
    int64_t waited_ns, bytes[DIRECTIONS], inspected_batches, appends;
};

/* Whether so many bytes should be handed over now. `threads` may be None. */
bool wants_bytes(PyObject *threads, int64_t bytes);

/* Runs the appends of a job, and returns when all are done. */
void run_appends(DataThreads *threads, Job *job, int64_t bytes);

/* Whether threads should read or write so many connections now. `threads` may be None. */
bool wants_connections(PyObject *threads, int count);

/* Calls `run` for each of some connections, and returns when all are done. Returns whether I/O threads have done it.
 * The caller keeps the GIL, so no Python code runs meanwhile, and each item belongs to the thread that runs it. */
bool run_for_connections(PyObject *threads, void (*run)(void *items, int index), void *items, int count);

/* Takes a transfer from `PyMem_Calloc` that has its kind. Returns whether a thread has it; otherwise it is freed. */
bool start_transfer(DataThreads *threads, Transfer *transfer, Stream *stream, PyObject *done);

/* Gives a transfer back to the event loop. Any thread may call it. */
void report_finished(Transfer *transfer);

/* Methods, in `receiving.c` and `sending.c`. */
PyObject *start_receiving(DataThreads *threads, PyObject *args);
PyObject *start_sending(DataThreads *threads, PyObject *args);

#endif
