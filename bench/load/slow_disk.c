/* For LD_PRELOAD: a call that needs a page of a file that is not cached takes 8
 * ms longer, as on a spinning disk.
 *
 * It acts while the file exists that SLOW_DISK_SWITCH names. Page faults of
 * mapped files are not delayed, nor are reads with RWF_NOWAIT.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SEEK_US = 8000, PAGES_MAX = 1024 };

static void seek_unless_cached(int descriptor, off64_t position, off64_t size) {
  const char *name = getenv("SLOW_DISK_SWITCH");
  struct stat status;
  if (!name || access(name, F_OK) || fstat(descriptor, &status) ||
      position >= status.st_size)
    return;
  off64_t page = getpagesize(), start = position - position % page;
  off64_t end =
      position + size < status.st_size ? position + size : status.st_size;
  size_t pages = (end - start + page - 1) / page, cached = 0;
  if (pages > PAGES_MAX)
    pages = PAGES_MAX;
  unsigned char is_cached[PAGES_MAX] = {0};
  void *mapped =
      mmap(NULL, pages * page, PROT_READ, MAP_SHARED, descriptor, start);
  if (mapped == MAP_FAILED)
    return;
  mincore(mapped, pages * page, is_cached);
  munmap(mapped, pages * page);
  while (cached < pages && is_cached[cached] & 1)
    cached++;
  if (cached < pages)
    usleep(SEEK_US);
}

ssize_t pread64(int descriptor, void *out, size_t size, off64_t position) {
  seek_unless_cached(descriptor, position, size);
  return syscall(SYS_pread64, descriptor, out, size, position);
}

ssize_t sendfile64(int socket, int descriptor, off64_t *position, size_t size) {
  if (position)
    seek_unless_cached(descriptor, *position, size);
  return syscall(SYS_sendfile, socket, descriptor, position, size);
}

/* Advice is ignored. Otherwise the real, fast disk would have the pages before
 * the read that has to pay for them. */
int posix_fadvise64(int descriptor, off64_t position, off64_t size,
                    int advice) {
  (void)descriptor, (void)position, (void)size, (void)advice;
  return 0;
}
