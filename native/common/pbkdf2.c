/* The iterations of PBKDF2 (RFC 8018) with HMAC-SHA-512 (RFC 2104, FIPS 180-4), for eight passwords at once.
 *
 * Each iteration needs the result of the one before, so OpenSSL hashes one password with scalar instructions. Here each
 * password has a lane of a vector. No branch and no address depends on a password. See
 * `corral/kafka/admin/bulk_salting.py`.
 */
#include "native.h"

#include <string.h>

enum { LANES = 8, ROUNDS = 80, BLOCK_WORDS = 16, DIGEST_WORDS = 8, BLOCK_BYTES = 128, DIGEST_BYTES = 64 };

/* The same word of each password's hash. */
typedef uint64_t Word __attribute__((vector_size(LANES * sizeof(uint64_t))));

typedef void Iterate(const Word *keys, Word *sum, int iterations);

#ifdef __x86_64__
static const uint64_t INITIAL_STATE[DIGEST_WORDS] = {
    0x6a09e667f3bcc908, 0xbb67ae8584caa73b, 0x3c6ef372fe94f82b, 0xa54ff53a5f1d36f1,
    0x510e527fade682d1, 0x9b05688c2b3e6c1f, 0x1f83d9abfb41bd6b, 0x5be0cd19137e2179,
};

static const uint64_t ROUND_CONSTANTS[ROUNDS] = {
    0x428a2f98d728ae22, 0x7137449123ef65cd, 0xb5c0fbcfec4d3b2f, 0xe9b5dba58189dbbc, 0x3956c25bf348b538,
    0x59f111f1b605d019, 0x923f82a4af194f9b, 0xab1c5ed5da6d8118, 0xd807aa98a3030242, 0x12835b0145706fbe,
    0x243185be4ee4b28c, 0x550c7dc3d5ffb4e2, 0x72be5d74f27b896f, 0x80deb1fe3b1696b1, 0x9bdc06a725c71235,
    0xc19bf174cf692694, 0xe49b69c19ef14ad2, 0xefbe4786384f25e3, 0x0fc19dc68b8cd5b5, 0x240ca1cc77ac9c65,
    0x2de92c6f592b0275, 0x4a7484aa6ea6e483, 0x5cb0a9dcbd41fbd4, 0x76f988da831153b5, 0x983e5152ee66dfab,
    0xa831c66d2db43210, 0xb00327c898fb213f, 0xbf597fc7beef0ee4, 0xc6e00bf33da88fc2, 0xd5a79147930aa725,
    0x06ca6351e003826f, 0x142929670a0e6e70, 0x27b70a8546d22ffc, 0x2e1b21385c26c926, 0x4d2c6dfc5ac42aed,
    0x53380d139d95b3df, 0x650a73548baf63de, 0x766a0abb3c77b2a8, 0x81c2c92e47edaee6, 0x92722c851482353b,
    0xa2bfe8a14cf10364, 0xa81a664bbc423001, 0xc24b8b70d0f89791, 0xc76c51a30654be30, 0xd192e819d6ef5218,
    0xd69906245565a910, 0xf40e35855771202a, 0x106aa07032bbd1b8, 0x19a4c116b8d2d0c8, 0x1e376c085141ab53,
    0x2748774cdf8eeb99, 0x34b0bcb5e19b48a8, 0x391c0cb3c5c95a63, 0x4ed8aa4ae3418acb, 0x5b9cca4f7763e373,
    0x682e6ff3d6b2b8a3, 0x748f82ee5defb2fc, 0x78a5636f43172f60, 0x84c87814a1f0ab72, 0x8cc702081a6439ec,
    0x90befffa23631e28, 0xa4506cebde82bde9, 0xbef9a3f7b2c67915, 0xc67178f2e372532b, 0xca273eceea26619c,
    0xd186b8c721c0c207, 0xeada7dd6cde0eb1e, 0xf57d4f7fee6ed178, 0x06f067aa72176fba, 0x0a637dc5a2c898a6,
    0x113f9804bef90dae, 0x1b710b35131c471b, 0x28db77f523047d84, 0x32caab7b40c72493, 0x3c9ebe0a15c9bebc,
    0x431d67c49c100d4c, 0x4cc5d4becb3e42b6, 0x597f299cfc657e2a, 0x5fcb6fab3ad6faec, 0x6c44198c4a475817,
};

/* Such a function is compiled for the instructions of its caller. */
#define INLINED static inline __attribute__((always_inline))
#define ROTATE(x, bits) ((x) >> (bits) | (x) << (64 - (bits)))

/* SHA-512's compression function. It overwrites the block with the message schedule. */
INLINED void compress(const Word *state, Word *block, Word *result) {
    Word a = state[0], b = state[1], c = state[2], d = state[3], e = state[4], f = state[5], g = state[6], h = state[7];
    for (int round = 0; round < ROUNDS; round += BLOCK_WORDS) {
#pragma GCC unroll 16
        for (int i = 0; i < BLOCK_WORDS; i++) {
            if (round) {
                Word x = block[(i + 1) % BLOCK_WORDS], y = block[(i + 14) % BLOCK_WORDS];
                block[i] += (ROTATE(x, 1) ^ ROTATE(x, 8) ^ x >> 7) + (ROTATE(y, 19) ^ ROTATE(y, 61) ^ y >> 6) +
                            block[(i + 9) % BLOCK_WORDS];
            }
            Word t1 = h + block[i] + ROUND_CONSTANTS[round + i] + (ROTATE(e, 14) ^ ROTATE(e, 18) ^ ROTATE(e, 41)) +
                      (g ^ (e & (f ^ g)));
            Word t2 = (ROTATE(a, 28) ^ ROTATE(a, 34) ^ ROTATE(a, 39)) + (b ^ ((a ^ b) & (b ^ c)));
            h = g, g = f, f = e, e = d + t1, d = c, c = b, b = a, a = t1 + t2;
        }
    }
    const Word working[DIGEST_WORDS] = {a, b, c, d, e, f, g, h};
    for (int i = 0; i < DIGEST_WORDS; i++) result[i] = state[i] + working[i];
}

/* `sum` has the HMACs of the first iteration, and gets the XOR of all. */
INLINED void iterate(const Word *keys, Word *sum, int iterations) {
    static const uint64_t pads[2] = {0x3636363636363636, 0x5c5c5c5c5c5c5c5c};
    const Word zero = {0};
    /* The inner and the outer hash always begin with the padded key, so that block is compressed only once. */
    Word after_key[2][DIGEST_WORDS], block[BLOCK_WORDS], digest[DIGEST_WORDS];
    for (int side = 0; side < 2; side++) {
        for (int i = 0; i < DIGEST_WORDS; i++) digest[i] = zero + INITIAL_STATE[i];
        for (int i = 0; i < BLOCK_WORDS; i++) block[i] = keys[i] ^ pads[side];
        compress(digest, block, after_key[side]);
    }
    memcpy(digest, sum, sizeof digest);
    while (--iterations) {
        for (int side = 0; side < 2; side++) {
            /* The previous digest, a set bit, zeros, and the length of the message in bits. */
            for (int i = 0; i < DIGEST_WORDS; i++) block[i] = digest[i], block[DIGEST_WORDS + i] = zero;
            block[DIGEST_WORDS] += UINT64_C(1) << 63;
            block[BLOCK_WORDS - 1] += (uint64_t)(BLOCK_BYTES + DIGEST_BYTES) * 8;
            compress(after_key[side], block, digest);
        }
        for (int i = 0; i < DIGEST_WORDS; i++) sum[i] ^= digest[i];
    }
}

__attribute__((target("avx2"))) static void with_avx2(const Word *keys, Word *sum, int iterations) {
    iterate(keys, sum, iterations);
}

__attribute__((target("avx512f"))) static void with_avx512(const Word *keys, Word *sum, int iterations) {
    iterate(keys, sum, iterations);
}
#endif

/* The variants that this processor can run, the slowest first. Without wide vectors, OpenSSL does the work. */
static Iterate *variants[2];
static int variant_count;

static PyObject *count_pbkdf2_variants(PyObject *module, PyObject *unused) {
    (void)module, (void)unused;
    return PyLong_FromLong(variant_count);
}

static PyObject *iterate_pbkdf2(PyObject *module, PyObject *args) {
    (void)module;
    const uint8_t *key_bytes, *first;
    Py_ssize_t keys_size, size;
    int iterations, variant;
    if (!PyArg_ParseTuple(args, "y#y#ii", &key_bytes, &keys_size, &first, &size, &iterations, &variant)) return NULL;
    Py_ssize_t count = size / DIGEST_BYTES;
    if (count > LANES || size % DIGEST_BYTES || keys_size != count * BLOCK_BYTES)
        return PyErr_Format(PyExc_ValueError, "each of at most %d passwords needs a padded key and a digest", LANES);
    if (iterations < 1 || variant < 0 || variant >= variant_count)
        return PyErr_Format(PyExc_ValueError, "cannot run %d iterations with variant %d", iterations, variant);
    Word keys[BLOCK_WORDS] = {{0}}, sum[DIGEST_WORDS] = {{0}};
    for (int lane = 0; lane < count; lane++) {
        for (int i = 0; i < BLOCK_WORDS; i++) keys[i][lane] = get64(key_bytes + lane * BLOCK_BYTES + 8 * i);
        for (int i = 0; i < DIGEST_WORDS; i++) sum[i][lane] = get64(first + lane * DIGEST_BYTES + 8 * i);
    }
    PyThreadState *state = PyEval_SaveThread();
    variants[variant](keys, sum, iterations);
    PyEval_RestoreThread(state);
    uint8_t result[LANES * DIGEST_BYTES];
    for (int lane = 0; lane < count; lane++)
        for (int i = 0; i < DIGEST_WORDS; i++) put64(result + lane * DIGEST_BYTES + 8 * i, sum[i][lane]);
    return PyBytes_FromStringAndSize((const char *)result, size);
}

static PyMethodDef methods[] = {
    {"count_pbkdf2_variants", count_pbkdf2_variants, METH_NOARGS,
     "How many variants of iterate_pbkdf2 this processor can run. The last one is the fastest."},
    {"iterate_pbkdf2", iterate_pbkdf2, METH_VARARGS,
     "iterate_pbkdf2(keys, first, iterations, variant): the derived keys, from the HMACs of the first iteration."},
    {NULL},
};

int add_pbkdf2(PyObject *module) {
    variant_count = 0;
#ifdef __x86_64__
    if (__builtin_cpu_supports("avx2")) variants[variant_count++] = with_avx2;
    if (__builtin_cpu_supports("avx512f")) variants[variant_count++] = with_avx512;
#endif
    return PyModule_AddFunctions(module, methods);
}
