/* The CPU time of the servers under load. */
#ifndef ZKCPU_H
#define ZKCPU_H

#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* Microseconds that these processes have used; `pids` has commas between them, or is NULL. */
static double cpu_us(const char *pids) {
    if (!pids) return 0;
    char b[256]; snprintf(b, sizeof b, "%s", pids); double s = 0;
    for (char *t = strtok(b, ","); t; t = strtok(NULL, ",")) {
        char f[64]; snprintf(f, sizeof f, "/proc/%s/stat", t); FILE *fp = fopen(f, "r"); if (!fp) continue;
        char l[2048]; if (fgets(l, sizeof l, fp)) { char *q = strrchr(l, ')'); unsigned long u, k, cu, ck; /* its ended children's time is its own */
            if (q && sscanf(q + 2, "%*c %*d %*d %*d %*d %*d %*u %*u %*u %*u %*u %lu %lu %lu %lu", &u, &k, &cu, &ck) == 4) s += (u + k + cu + ck) * 1e6 / sysconf(_SC_CLK_TCK); }
        fclose(fp);
    }
    return s;
}

#endif
