/* A library for bench/kafka/validation.py: at each SIGPROF it notes whether the
 * interrupted thread holds the GIL. */
#define _POSIX_C_SOURCE 200809L
#include <signal.h>
#include <stddef.h>

int PyGILState_Check(void);

volatile sig_atomic_t samples, samples_with_gil;

static void sample(int number) {
  (void)number;
  samples++;
  samples_with_gil += PyGILState_Check();
}

int begin_sampling(void) {
  samples = samples_with_gil = 0;
  return sigaction(
      SIGPROF,
      &(struct sigaction){.sa_handler = sample, .sa_flags = SA_RESTART}, NULL);
}
