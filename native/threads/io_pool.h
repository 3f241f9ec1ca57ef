/* The I/O threads (`num.io.threads`): they share out items that do not depend on each other. */
#ifndef CORRAL_IO_POOL_H
#define CORRAL_IO_POOL_H

#include "threads/thread.h"

typedef struct Job {
    void (*run)(void *argument, int item);
    void (*finish)(void *argument); /* after the last item, in its thread; it may free the job */
    void *argument;
    int count;
    int64_t shares; /* how many threads the work is worth */
    /* The pool's: */
    int step, begun, done;
    struct Job *next;
} Job;

typedef struct {
    pthread_mutex_t lock;
    pthread_cond_t has_work, has_finished;
    Job *jobs; /* those with items that have not begun */
    pthread_t threads[THREADS_MAX];
    atomic_int limit, started;
    int working;
    bool is_stopping;
    _Atomic int64_t busy_ns;
} IoPool;

void init_pool(IoPool *pool);

/* Returns false if there is no thread for it. */
bool start_job(IoPool *pool, Job *job);

/* Returns when all items of a job without `finish` are done. It goes before other jobs, because the caller waits.
 * Returns for how many nanoseconds it has waited; 0 if no thread was wanted or free, and the caller did the work. */
int64_t run_job(IoPool *pool, Job *job);

/* Returns when all jobs are done and the threads have ended. */
void stop_pool(IoPool *pool);

#endif
