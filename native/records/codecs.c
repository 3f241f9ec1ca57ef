/* cramjam offers no functions to C. So zstd is that of `compression.zstd` or its backport, and gzip that of zlib-ng. */
#include "records/codecs.h"

#include <pthread.h>
#include <sys/mman.h>

#include "common/libraries.h"
#include "records/decompression.h"
#include "records/record_batch.h"

enum {
    RECORDS_BYTES_MAX = 4 << 20,
    ZSTD_VERSION_MIN = 10507, /* Older versions accept some damaged frames that cramjam refuses. */
    ZSTD_SINGLE_SEGMENT = 0x20,
    ZSTD_WINDOW_MAX = (27 - 10) << 3, /* 128 MiB (RFC 8878, 3.1.1.1.2). Consumers refuse a larger window. */
    GZIP_WINDOW_BITS = 31,
    Z_STREAM_END = 1,
    Z_FINISH = 4,
};

/* `zng_stream` of zlib-ng.h. The library checks its size. */
typedef struct {
    const uint8_t *next_in;
    uint32_t avail_in;
    size_t total_in;
    uint8_t *next_out;
    uint32_t avail_out;
    size_t total_out;
    void *message, *state, *allocate, *free, *opaque;
    int data_type;
    uint32_t checksum;
    unsigned long reserved;
} Inflater;

static struct {
    bool is_loaded;
    unsigned (*version)(void);
    void *(*create)(void);
    size_t (*free)(void *context);
    size_t (*frame_size)(const void *data, size_t size);
    size_t (*decompress)(void *context, void *out, size_t capacity, const void *data, size_t size);
    unsigned (*is_error)(size_t result);
} zstd;

static struct {
    bool is_loaded;
    int (*begin)(Inflater *, int window_bits, const char *version, int size);
    int (*inflate)(Inflater *, int flush);
    int (*end)(Inflater *);
} gzip;

/* Of one thread. It takes memory only as far as it is written to. */
typedef struct {
    void *zstd_context;
    uint8_t records[RECORDS_BYTES_MAX];
} Workspace;

static pthread_key_t workspace_key;
static bool has_key;

static Workspace *map_workspace(void) {
    void *memory = mmap(NULL, sizeof(Workspace), PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (memory == MAP_FAILED) return NULL;
#ifdef MADV_NOHUGEPAGE
    madvise(memory, sizeof(Workspace), MADV_NOHUGEPAGE);
#endif
    return memory;
}

static void free_workspace(void *argument) {
    Workspace *workspace = argument;
    if (workspace->zstd_context) zstd.free(workspace->zstd_context);
    munmap(workspace, sizeof *workspace);
}

static void create_key(void) { has_key = !pthread_key_create(&workspace_key, free_workspace); }

static Workspace *get_workspace(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, create_key);
    if (!has_key) return NULL;
    Workspace *workspace = pthread_getspecific(workspace_key);
    if (workspace || !(workspace = map_workspace())) return workspace;
    if (!pthread_setspecific(workspace_key, workspace)) return workspace;
    munmap(workspace, sizeof *workspace);
    return NULL;
}

void load_codecs(void) {
    static bool has_searched;
    if (has_searched) return;
    void *library = library_of_module("zlib_ng.zlib_ng");
    void *zstd_library = library_of_module(PY_VERSION_HEX >= 0x030E0000 ? "_zstd" : "backports.zstd._zstd");
    if (has_searched) return; /* An import can release the GIL. */
    has_searched = true;
    gzip.is_loaded = library && FIND(gzip.begin, "zng_inflateInit2_") && FIND(gzip.inflate, "zng_inflate") &&
                     FIND(gzip.end, "zng_inflateEnd");
    library = zstd_library;
    zstd.is_loaded = library && FIND(zstd.version, "ZSTD_versionNumber") && zstd.version() >= ZSTD_VERSION_MIN &&
                     FIND(zstd.create, "ZSTD_createDCtx") && FIND(zstd.free, "ZSTD_freeDCtx") &&
                     FIND(zstd.frame_size, "ZSTD_findFrameCompressedSize") &&
                     FIND(zstd.decompress, "ZSTD_decompressDCtx") && FIND(zstd.is_error, "ZSTD_isError");
}

/* One frame of today's format. */
static bool is_usual_zstd(const uint8_t *data, Py_ssize_t size) {
    return size > 6 && get32(data) == 0x28B52FFD && (data[4] & ZSTD_SINGLE_SEGMENT || data[5] <= ZSTD_WINDOW_MAX) &&
           zstd.frame_size(data, (size_t)size) == (size_t)size;
}

static Py_ssize_t expand_zstd(Workspace *workspace, const uint8_t *data, Py_ssize_t size, Py_ssize_t capacity) {
    if (!zstd.is_loaded || !is_usual_zstd(data, size)) return -1;
    if (!workspace->zstd_context && !(workspace->zstd_context = zstd.create())) return -1;
    /* Consumers keep only the window. In a longer frame, a match that reaches beyond it would go unnoticed here. */
    if (!(data[4] & ZSTD_SINGLE_SEGMENT)) capacity = Py_MIN(capacity, (Py_ssize_t)1024 << (data[5] >> 3));
    size_t count = zstd.decompress(workspace->zstd_context, workspace->records, (size_t)capacity, data, (size_t)size);
    return zstd.is_error(count) ? -1 : (Py_ssize_t)count;
}

static Py_ssize_t expand_gzip(const uint8_t *data, Py_ssize_t size, uint8_t *out, Py_ssize_t capacity) {
    Inflater inflater = {.next_in = data, .avail_in = (uint32_t)size, .next_out = out, .avail_out = (uint32_t)capacity};
    if (!gzip.is_loaded || gzip.begin(&inflater, GZIP_WINDOW_BITS, "2", sizeof inflater)) return -1;
    bool is_one_member = gzip.inflate(&inflater, Z_FINISH) == Z_STREAM_END && !inflater.avail_in;
    gzip.end(&inflater);
    return is_one_member ? capacity - inflater.avail_out : -1;
}

Py_ssize_t decompress_records(int codec, const uint8_t *data, Py_ssize_t size, int64_t limit, const uint8_t **records) {
    Workspace *workspace = get_workspace();
    if (!workspace) return -1;
    Py_ssize_t capacity = (Py_ssize_t)Py_MIN(limit, RECORDS_BYTES_MAX);
    *records = workspace->records;
    if (codec == CODEC_GZIP) return expand_gzip(data, size, workspace->records, capacity);
    if (codec == CODEC_SNAPPY) return decompress_snappy(data, size, workspace->records, capacity);
    if (codec == CODEC_LZ4) return decompress_lz4(data, size, workspace->records, capacity);
    return codec == CODEC_ZSTD ? expand_zstd(workspace, data, size, capacity) : -1;
}
