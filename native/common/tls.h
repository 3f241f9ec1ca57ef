/* The functions of the OpenSSL that Python's `ssl` has loaded. Nothing is linked, and no structure is looked into. */
#ifndef CORRAL_TLS_H
#define CORRAL_TLS_H

#include "native.h"

enum { SSL_ERROR_SSL = 1, SSL_ERROR_WANT_READ = 2, SSL_ERROR_WANT_WRITE = 3, SSL_ERROR_SYSCALL = 5 };

typedef struct {
    int (*read)(void *ssl, void *buffer, size_t size, size_t *count);
    int (*write)(void *ssl, const void *data, size_t size, size_t *count);
    int (*has_pending)(const void *ssl);
    int (*get_error)(const void *ssl, int result);
    int (*get_socket)(const void *ssl);
    void (*set_read_ahead)(void *ssl, int is_on);
    int (*add_reference)(void *ssl);
    void (*drop_reference)(void *ssl);
    void (*clear_errors)(void);
    unsigned long (*last_error)(void);
    const char *(*reason_of)(unsigned long error);
} OpenSsl;
extern OpenSsl openssl;

#endif
