/* What the two kinds of threads share. None of them touches a Python object or takes the GIL. */
#ifndef CORRAL_THREAD_H
#define CORRAL_THREAD_H

#include "native.h"

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <time.h>

enum { THREADS_MAX = 64, THREAD_STACK_BYTES = 1 << 20 };

static inline int64_t read_clock_ns(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

static inline int64_t monotonic_ns(void) { return read_clock_ns(CLOCK_MONOTONIC); }

/* The thread gets no signals, so none of its system calls is interrupted. Returns false if the system refuses it. */
static inline bool start_thread(pthread_t *thread, const char *name, void *(*run)(void *), void *argument) {
    sigset_t all, before;
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, THREAD_STACK_BYTES);
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    bool has_started = !pthread_create(thread, &attributes, run, argument);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    pthread_attr_destroy(&attributes);
    (void)name;
#ifdef __linux__
    if (has_started) pthread_setname_np(*thread, name);
#endif
    return has_started;
}

#endif
