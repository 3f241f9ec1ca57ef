/* CRC-32, which digests of the tree consist of, CRC-32C, which record batches have, and Adler-32 of log entries. */
#include "common/checksums.h"

#include <string.h>

enum { LONG_DATA = 400, WITHOUT_GIL_BYTES = 1 << 20 };

typedef uint32_t Tables[8][256];

static Tables for_crc32, for_crc32c;
static PyObject *library_crc32, *library_adler32;

static void fill(Tables tables, uint32_t polynomial) {
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t crc = i;
        for (int bit = 0; bit < 8; bit++) crc = crc >> 1 ^ (crc & 1 ? polynomial : 0);
        tables[0][i] = crc;
    }
    for (int table = 1; table < 8; table++)
        for (int i = 0; i < 256; i++)
            tables[table][i] = tables[table - 1][i] >> 8 ^ tables[0][tables[table - 1][i] & 0xFF];
}

/* Eight bytes at a time. */
static uint32_t by_tables(Tables t, uint32_t crc, const uint8_t *data, size_t size) {
    for (; size >= 8; data += 8, size -= 8) {
        crc ^= (uint32_t)data[0] | (uint32_t)data[1] << 8 | (uint32_t)data[2] << 16 | (uint32_t)data[3] << 24;
        crc = t[7][crc & 0xFF] ^ t[6][crc >> 8 & 0xFF] ^ t[5][crc >> 16 & 0xFF] ^ t[4][crc >> 24] ^ t[3][data[4]] ^
              t[2][data[5]] ^ t[1][data[6]] ^ t[0][data[7]];
    }
    while (size--) crc = crc >> 8 ^ t[0][(crc ^ *data++) & 0xFF];
    return crc;
}

/* Each processor defines `FOR_CRC`, `crc32c_word`, `crc32c_byte` and `detect_instructions`. Only the functions with
 * such an attribute may contain the instructions, so the module also runs on a processor that lacks them. */
static bool has_instruction;

static inline uint64_t word_at(const uint8_t *data) {
    uint64_t word;
    memcpy(&word, data, sizeof word);
    return word;
}

#if defined(__x86_64__)
#include <immintrin.h>

#define FOR_CRC __attribute__((target("sse4.2")))
#define crc32c_word _mm_crc32_u64
#define crc32c_byte _mm_crc32_u8

static bool has_products;

static void detect_instructions(void) {
    has_instruction = __builtin_cpu_supports("sse4.2");
    has_products = __builtin_cpu_supports("sse4.1") && __builtin_cpu_supports("pclmul");
}

enum { BLOCK_BYTES = 64 };

#define FOR_PRODUCTS __attribute__((target("sse4.1,pclmul")))

FOR_PRODUCTS static inline __m128i load(const uint8_t *data) { return _mm_loadu_si128((const __m128i *)data); }

/* Moves 128 bits by the distance that the factors stand for, and adds the bits that stand there. */
FOR_PRODUCTS static inline __m128i fold(__m128i bits, __m128i factors, __m128i next) {
    __m128i low = _mm_clmulepi64_si128(bits, factors, 0x00), high = _mm_clmulepi64_si128(bits, factors, 0x11);
    return _mm_xor_si128(_mm_xor_si128(low, high), next);
}

/* CRC-32 by carry-less products, as Intel describes it ("Fast CRC Computation for Generic Polynomials Using PCLMULQDQ
 * Instruction", 2009), which also explains the factors. `size` is a multiple of 16, and at least 64. */
FOR_PRODUCTS static uint32_t by_products(uint32_t crc, const uint8_t *data, size_t size) {
    const __m128i by_512 = _mm_set_epi64x(0x1c6e41596, 0x154442bd4), by_128 = _mm_set_epi64x(0x0ccaa009e, 0x1751997d0);
    const __m128i by_64 = _mm_set_epi64x(0, 0x163cd6124), polynomial = _mm_set_epi64x(0x1f7011641, 0x1db710641);
    const __m128i halves = _mm_set_epi32(0, -1, 0, -1);
    __m128i a = _mm_xor_si128(load(data), _mm_cvtsi32_si128((int)crc));
    __m128i b = load(data + 16), c = load(data + 32), d = load(data + 48);
    for (data += BLOCK_BYTES, size -= BLOCK_BYTES; size >= BLOCK_BYTES; data += BLOCK_BYTES, size -= BLOCK_BYTES) {
        a = fold(a, by_512, load(data));
        b = fold(b, by_512, load(data + 16));
        c = fold(c, by_512, load(data + 32));
        d = fold(d, by_512, load(data + 48));
    }
    a = fold(fold(fold(a, by_128, b), by_128, c), by_128, d);
    for (; size; data += 16, size -= 16) a = fold(a, by_128, load(data));
    /* From 128 bits to 64, and to the remainder of 32. */
    a = _mm_xor_si128(_mm_srli_si128(a, 8), _mm_clmulepi64_si128(a, by_128, 0x10));
    a = _mm_xor_si128(_mm_srli_si128(a, 4), _mm_clmulepi64_si128(_mm_and_si128(a, halves), by_64, 0x00));
    b = _mm_and_si128(_mm_clmulepi64_si128(_mm_and_si128(a, halves), polynomial, 0x10), halves);
    return (uint32_t)_mm_extract_epi32(_mm_xor_si128(a, _mm_clmulepi64_si128(b, polynomial, 0x00)), 1);
}

#elif defined(__AARCH64EL__)
#ifdef __linux__
#include <sys/auxv.h>
#endif

/* Before version 16, clang's <arm_acle.h> has these only if the whole file is compiled for them. */
#ifdef __clang__
#define FOR_CRC __attribute__((target("crc")))
#define crc32_word __builtin_arm_crc32d
#define crc32_byte __builtin_arm_crc32b
#define crc32c_word __builtin_arm_crc32cd
#define crc32c_byte __builtin_arm_crc32cb
#else
#include <arm_acle.h>
#define FOR_CRC __attribute__((target("+crc")))
#define crc32_word __crc32d
#define crc32_byte __crc32b
#define crc32c_word __crc32cd
#define crc32c_byte __crc32cb
#endif

/* They are optional in Armv8.0. Each processor of Apple has them, and its compiler says so. */
static void detect_instructions(void) {
#if defined(__ARM_FEATURE_CRC32)
    has_instruction = true;
#elif defined(__linux__)
    has_instruction = getauxval(AT_HWCAP) & HWCAP_CRC32;
#endif
}

FOR_CRC static uint32_t crc32_by_instruction(uint32_t crc, const uint8_t *data, size_t size) {
    for (; size >= 8; data += 8, size -= 8) crc = crc32_word(crc, word_at(data));
    while (size--) crc = crc32_byte(crc, *data++);
    return crc;
}
#endif

#ifdef FOR_CRC
/* The instruction takes up to three cycles, but a new one can begin in each. So three lanes are computed at once. */
enum { LANE_BYTES = 512 };

/* What each byte of a CRC-32C becomes after a lane of zeros. A CRC is linear, so the lanes can then be added. */
static uint32_t after_lane[4][256];

static void fill_after_lane(void) {
    static const uint8_t zeros[LANE_BYTES];
    for (int byte = 0; byte < 4; byte++)
        for (uint32_t bit = 1; bit < 256; bit *= 2) {
            uint32_t crc = by_tables(for_crc32c, bit << 8 * byte, zeros, LANE_BYTES);
            for (uint32_t lower = 0; lower < bit; lower++)
                after_lane[byte][bit | lower] = crc ^ after_lane[byte][lower];
        }
}

static inline uint64_t skip_lane(uint64_t crc) {
    return after_lane[0][crc & 0xFF] ^ after_lane[1][crc >> 8 & 0xFF] ^ after_lane[2][crc >> 16 & 0xFF] ^
           after_lane[3][crc >> 24];
}

FOR_CRC static uint32_t crc32c_by_instruction(uint32_t crc, const uint8_t *data, size_t size) {
    uint64_t value = crc;
    for (; size >= 3 * LANE_BYTES; data += 3 * LANE_BYTES, size -= 3 * LANE_BYTES) {
        uint64_t second = 0, third = 0;
        for (const uint8_t *at = data; at < data + LANE_BYTES; at += 8) {
            value = crc32c_word(value, word_at(at));
            second = crc32c_word(second, word_at(at + LANE_BYTES));
            third = crc32c_word(third, word_at(at + 2 * LANE_BYTES));
        }
        value = skip_lane(skip_lane(value) ^ second) ^ third;
    }
    for (; size >= 8; data += 8, size -= 8) value = crc32c_word(value, word_at(data));
    crc = (uint32_t)value;
    while (size--) crc = crc32c_byte(crc, *data++);
    return crc;
}
#endif

static uint32_t continue_crc32c(uint32_t crc, const uint8_t *data, size_t size) {
#ifdef FOR_CRC
    if (has_instruction) return ~crc32c_by_instruction(~crc, data, size);
#endif
    return ~by_tables(for_crc32c, ~crc, data, size);
}

uint32_t crc32c(const uint8_t *data, size_t size) { return continue_crc32c(0, data, size); }

int extend_crc32(const uint8_t *data, size_t size, uint32_t *crc) {
#if defined(__x86_64__)
    if (has_products && size >= BLOCK_BYTES) {
        size_t whole = size & ~(size_t)15;
        *crc = ~by_products(~*crc, data, whole);
        data += whole;
        size -= whole;
    }
#elif defined(__AARCH64EL__)
    if (has_instruction) {
        *crc = ~crc32_by_instruction(~*crc, data, size);
        return 0;
    }
#endif
    if (size < LONG_DATA) {
        *crc = ~by_tables(for_crc32, ~*crc, data, size);
        return 0;
    }
    /* The library's vector instructions are worth a call from here on. */
    PyObject *view = PyMemoryView_FromMemory((char *)data, (Py_ssize_t)size, PyBUF_READ);
    PyObject *start = view ? PyLong_FromUnsignedLong(*crc) : NULL;
    PyObject *args[] = {view, start}, *result = start ? PyObject_Vectorcall(library_crc32, args, 2, NULL) : NULL;
    Py_XDECREF(start);
    Py_XDECREF(view);
    if (!result) return -1;
    *crc = (uint32_t)PyLong_AsUnsignedLong(result);
    Py_DECREF(result);
    return PyErr_Occurred() ? -1 : 0;
}

int adler32_of(PyObject *data, uint32_t *checksum) {
    PyObject *result = PyObject_CallOneArg(library_adler32, data);
    if (!result) return -1;
    *checksum = (uint32_t)PyLong_AsUnsignedLong(result);
    Py_DECREF(result);
    return PyErr_Occurred() ? -1 : 0;
}

static PyObject *extend_crc32c(PyObject *module, PyObject *args) {
    (void)module;
    unsigned int crc;
    Py_buffer data;
    if (!PyArg_ParseTuple(args, "Iy*", &crc, &data)) return NULL;
    PyThreadState *state = data.len >= WITHOUT_GIL_BYTES ? PyEval_SaveThread() : NULL;
    crc = continue_crc32c(crc, data.buf, (size_t)data.len);
    if (state) PyEval_RestoreThread(state);
    PyBuffer_Release(&data);
    return PyLong_FromUnsignedLong(crc);
}

static PyObject *has_crc32c_instruction(PyObject *module, PyObject *unused) {
    (void)module, (void)unused;
    return PyBool_FromLong(has_instruction);
}

static PyMethodDef methods[] = {
    {"extend_crc32c", extend_crc32c, METH_VARARGS, "extend_crc32c(crc, data): the CRC-32C after further bytes."},
    {"has_crc32c_instruction", has_crc32c_instruction, METH_NOARGS, "Whether CRC-32C uses a CPU instruction."},
    {NULL},
};

int add_checksums(PyObject *module) { return PyModule_AddFunctions(module, methods); }

int prepare_checksums(void) {
    fill(for_crc32, 0xEDB88320u);
    fill(for_crc32c, 0x82F63B78u);
#ifdef FOR_CRC
    fill_after_lane();
    /* For tests, because processors without the instructions are rare. */
    const char *wanted = getenv("CORRAL_CRC");
    if (!wanted || strcmp(wanted, "tables")) detect_instructions();
#endif
    PyObject *checksums = PyImport_ImportModule("corral.jute.checksums");
    if (!checksums) return -1;
    library_crc32 = PyObject_GetAttrString(checksums, "crc32");
    library_adler32 = PyObject_GetAttrString(checksums, "adler32");
    Py_DECREF(checksums);
    return library_crc32 && library_adler32 ? 0 : -1;
}
