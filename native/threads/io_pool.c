#include "threads/io_pool.h"

enum { STEPS_PER_THREAD = 4 }; /* A thread that starts late, or has larger items, takes fewer steps. */

void init_pool(IoPool *pool) {
    pthread_mutex_init(&pool->lock, NULL);
    pthread_cond_init(&pool->has_work, NULL);
    pthread_cond_init(&pool->has_finished, NULL);
}

/* The link to a job; for NULL the end of the list. */
static Job **link_to(IoPool *pool, Job *job) {
    Job **link = &pool->jobs;
    while (*link != job) link = &(*link)->next;
    return link;
}

/* Runs the next items of a job, and releases the lock meanwhile. Returns whether the job is done. */
static bool run_step(IoPool *pool, Job *job) {
    int first = job->begun, end = job->begun = Py_MIN(first + job->step, job->count);
    if (end == job->count) *link_to(pool, job) = job->next;
    pthread_mutex_unlock(&pool->lock);
    for (int item = first; item < end; item++) job->run(job->argument, item);
    pthread_mutex_lock(&pool->lock);
    return (job->done += end - first) == job->count;
}

static void report_done(IoPool *pool, Job *job) {
    Job done = *job;
    pthread_mutex_unlock(&pool->lock);
    if (done.finish)
        done.finish(done.argument);
    else
        pthread_cond_broadcast(&pool->has_finished);
    pthread_mutex_lock(&pool->lock);
}

static void *work(void *argument) {
    IoPool *pool = argument;
    pthread_mutex_lock(&pool->lock);
    while (pool->jobs || !pool->is_stopping) {
        Job *job = pool->jobs;
        /* The limit may have been lowered, also to 0. */
        if (!job || (pool->working && pool->working >= pool->limit && !pool->is_stopping)) {
            pthread_cond_wait(&pool->has_work, &pool->lock);
            continue;
        }
        int64_t begun_ns = monotonic_ns();
        pool->working++;
        bool is_done = run_step(pool, job);
        pool->working--;
        pool->busy_ns += monotonic_ns() - begun_ns;
        if (is_done) report_done(pool, job);
    }
    pthread_mutex_unlock(&pool->lock);
    return NULL;
}

/* Queues a job, and wakes threads up. Returns false if there is none. */
static bool queue_job(IoPool *pool, Job *job, bool is_urgent) {
    pthread_mutex_lock(&pool->lock);
    int limit = pool->limit, wanted = (int)Py_MIN(Py_MAX(job->shares, 1), Py_MIN(job->count, limit));
    while (pool->started < Py_MIN(pool->working + wanted, limit) &&
           start_thread(&pool->threads[pool->started], "corral-io", work, pool))
        pool->started++;
    /* The steps of other jobs can take milliseconds. */
    bool is_queued = wanted && pool->started && !(is_urgent && pool->working >= Py_MIN(pool->started, limit));
    if (is_queued) {
        Job **link = is_urgent ? &pool->jobs : link_to(pool, NULL);
        job->step = Py_MAX(1, job->count / (wanted * STEPS_PER_THREAD));
        job->next = *link;
        *link = job;
    }
    pthread_mutex_unlock(&pool->lock);
    while (is_queued && wanted--) pthread_cond_signal(&pool->has_work);
    return is_queued;
}

bool start_job(IoPool *pool, Job *job) { return queue_job(pool, job, false); }

int64_t run_job(IoPool *pool, Job *job) {
    if (!job->shares || !queue_job(pool, job, true)) {
        for (int item = 0; item < job->count; item++) job->run(job->argument, item);
        return 0;
    }
    pthread_mutex_lock(&pool->lock);
    int64_t begun_ns = monotonic_ns();
    while (job->done < job->count) pthread_cond_wait(&pool->has_finished, &pool->lock);
    pthread_mutex_unlock(&pool->lock);
    int64_t waited_ns = monotonic_ns() - begun_ns;
    return Py_MAX(waited_ns, 1);
}

void stop_pool(IoPool *pool) {
    pthread_mutex_lock(&pool->lock);
    pool->is_stopping = true;
    pool->limit = 0;
    pthread_cond_broadcast(&pool->has_work);
    pthread_mutex_unlock(&pool->lock);
    while (pool->started) pthread_join(pool->threads[--pool->started], NULL);
}
