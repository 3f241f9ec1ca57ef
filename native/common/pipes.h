/* Pipes that wake a thread or the event loop. */
#ifndef CORRAL_PIPES_H
#define CORRAL_PIPES_H

#include "native.h"

#include <fcntl.h>
#include <unistd.h>

typedef struct {
    int reading, writing;
} Pipe;

/* Returns false with `errno`. */
static inline bool open_pipe(Pipe *opened) {
    int ends[2];
    if (pipe(ends) < 0) return false;
    for (int i = 0; i < 2; i++) {
        fcntl(ends[i], F_SETFD, FD_CLOEXEC);
        fcntl(ends[i], F_SETFL, O_NONBLOCK);
    }
    *opened = (Pipe){ends[0], ends[1]};
    return true;
}

static inline void close_pipe(Pipe closed) {
    close(closed.reading);
    close(closed.writing);
}

/* It fails only if the pipe is full, and then the reader wakes up anyway. */
static inline bool wake_reader(int writing) { return write(writing, "", 1) == 1; }

static inline bool drain_pipe(Pipe drained) { return read(drained.reading, (char[256]){0}, 256) > 0; }

#endif
