/* Puts Python's small objects into transparent huge pages; see `use_huge_pages` in `corral/system/memory.py`.
 *
 * Python maps each arena of 1 MiB by itself, so few of them form an aligned range of 2 MiB. Here they come in pairs.
 */
#include "native.h"

#include <sys/mman.h>

#ifdef MADV_HUGEPAGE
enum { ARENA_BYTES = 1 << 20, HUGE_PAGE_BYTES = 2 * ARENA_BYTES };

/* The GIL protects these. */
static PyObjectArenaAllocator original;
static char *newest_pair; /* NULL once a part of it is unmapped */
static char *spare_arena; /* its second half, until Python needs it */

static char *map_aligned_pair(void) {
    char *mapped = mmap(NULL, 2 * HUGE_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (mapped == MAP_FAILED) return NULL;
    size_t after = (uintptr_t)mapped % HUGE_PAGE_BYTES, before = HUGE_PAGE_BYTES - after;
    munmap(mapped, before);
    if (after) munmap(mapped + before + HUGE_PAGE_BYTES, after);
    return mapped + before;
}

static void *allocate_arena(void *context, size_t size) {
    if (size != ARENA_BYTES) return original.alloc(context, size);
    if (spare_arena) {
        char *arena = spare_arena;
        spare_arena = NULL;
        return arena;
    }
    /* Python asks only when its arenas are full, so the huge page takes no more memory than the small ones. And
     * khugepaged makes it in the background, whereas a page fault could wait for the compaction of memory. */
    if (newest_pair) madvise(newest_pair, HUGE_PAGE_BYTES, MADV_HUGEPAGE);
    if (!(newest_pair = map_aligned_pair())) return original.alloc(context, size);
    spare_arena = newest_pair + ARENA_BYTES;
    return newest_pair;
}

static void free_arena(void *context, void *arena, size_t size) {
    if ((uintptr_t)arena - (uintptr_t)newest_pair < HUGE_PAGE_BYTES) newest_pair = NULL;
    original.free(context, arena, size); /* `munmap` */
}
#endif

static PyObject *use_huge_pages(PyObject *module, PyObject *unused) {
    (void)module, (void)unused;
#ifdef MADV_HUGEPAGE
    if (original.alloc) Py_RETURN_NONE;
    PyObject_GetArenaAllocator(&original);
    PyObject_SetArenaAllocator(&(PyObjectArenaAllocator){original.ctx, allocate_arena, free_arena});
#endif
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"use_huge_pages", use_huge_pages, METH_NOARGS, "use_huge_pages(): see corral.system.memory.use_huge_pages."},
    {NULL},
};

int add_huge_pages(PyObject *module) { return PyModule_AddFunctions(module, methods); }
