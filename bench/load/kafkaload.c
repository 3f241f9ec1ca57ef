/* kafkaload: a load generator for Kafka's protocol.
 *
 * One thread, epoll, prepared batches without compression; cheap enough that the broker is the bottleneck.
 * Use:    kafkaload HOST:PORT[,HOST:PORT...] produce|consume|relay TOPIC [options]
 * With several brokers, the first one leads partition 0, the second one partition 1 and so on, and again from the first
 * one. Connections are spread over them, so there should be at least as many.
 *   produce   sends one batch a request, to the partitions in turn
 *   consume   reads the partitions from their first offset to their end, again and again
 *   relay     sends one record at a time, 500 a second, and measures until another connection has it
 *   -c N      connections                                     (default 1)
 *   -p N      requests that each connection keeps in flight   (default 1; consume: always 1)
 *   -n N      partitions of the topic                         (default 1)
 *   -r BYTES  size of a record's value                        (default 100)
 *   -b BYTES  size of a batch, about                          (default 16384)
 *   -k 1      records have keys: their numbers in the batch   (default: no key)
 *   -a ACKS   acks of produce: 1 or -1                        (default -1)
 *   -R N      produce requests a second, of all connections   (default 0: as many as possible)
 *   -w SEC    warm-up, not measured                           (default 1)
 *   -t SEC    measured seconds                                (default 5)
 *   -P PID[,PID...]  processes whose CPU time is counted
 * Prints one line:
 *   ops=… ops_s=… mb_s=… p50_us=… p99_us=… p999_us=… max_us=… errors=… cpu_us_per_op=… cpu_ms_per_mb=…
 * (mb: 10^6 bytes of batches). With -R, a request's time begins when it is due, even if it has to wait for others.
 */
#define _GNU_SOURCE
#include "secured.h"
#include <poll.h>
#include "zkwire.h"

enum { PRODUCE = 0, FETCH = 1, PRODUCE_VERSION = 8, FETCH_VERSION = 11 };
enum { BATCH_HEADER = 61, CRC_START = 21, IN_FLIGHT_MAX = 1024, PARTITIONS_MAX = 64, BROKERS_MAX = 16 };
enum { FETCH_BYTES = 50 << 20, PARTITION_BYTES = 1 << 20, ANSWER_BYTES = 64 << 20 };
enum { RELAY_INTERVAL_US = 2000, RELAY_WAIT_MS = 500 };
enum { BUCKETS = 4000000 }; /* of 1 us */

typedef struct {
    int fd, partition, in_flight, wants_write;
    uint8_t *frames[PARTITIONS_MAX]; /* a request for each partition */
    size_t frame_size, written;      /* of the request that is being written; written == frame_size: none is */
    uint8_t *answer;
    size_t received;
    uint64_t sent_us[IN_FLIGHT_MAX];
    uint32_t first, next; /* of the requests in flight */
    int64_t offset;
} Connection;

static int connections = 1, depth = 1, partitions = 1, value_size = 100, batch_size = 16384, has_keys = 0, acks = -1, rate = 0,
           warm_up = 1, seconds = 5;
static const char *topic, *pids;
static struct sockaddr_in brokers[BROKERS_MAX];
static int broker_count;
static uint32_t *histogram, crc_table[256];
static uint64_t operations, bytes, errors, slowest_us, latencies;
static uint64_t due_us; /* when the next request is to be sent, if there is a rate */
static int measuring;

static void make_crc_table(void) {
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t crc = i;
        for (int bit = 0; bit < 8; bit++) crc = crc & 1 ? crc >> 1 ^ 0x82F63B78u : crc >> 1;
        crc_table[i] = crc;
    }
}

static uint32_t crc32c(const uint8_t *data, size_t size) {
    uint32_t crc = ~0u;
    while (size--) crc = crc >> 8 ^ crc_table[(crc ^ *data++) & 0xff];
    return ~crc;
}

static uint8_t *put_short(uint8_t *p, int value) {
    *p++ = (uint8_t)(value >> 8);
    *p++ = (uint8_t)value;
    return p;
}

static uint8_t *put_long(uint8_t *p, int64_t value) { return put_int(put_int(p, (int32_t)(value >> 32)), (int32_t)value); }

static int64_t get_long(const uint8_t *p) { return (int64_t)get_int(p) << 32 | (uint32_t)get_int(p + 4); }

static uint8_t *put_text(uint8_t *p, const char *text) {
    size_t length = strlen(text);
    p = put_short(p, (int)length);
    memcpy(p, text, length);
    return p + length;
}

static uint8_t *put_varint(uint8_t *p, int64_t value) {
    uint64_t rest = (uint64_t)value << 1 ^ (uint64_t)(value >> 63);
    for (; rest > 127; rest >>= 7) *p++ = (uint8_t)(rest | 128);
    *p++ = (uint8_t)rest;
    return p;
}

/* A batch of records with values of `value_size` bytes, as many as fit into `room`, at least one. */
static size_t make_batch(uint8_t *batch, size_t room, uint64_t stamp) {
    uint8_t *p = batch + BATCH_HEADER, head[16];
    int32_t count = 0;
    struct timespec wall;
    clock_gettime(CLOCK_REALTIME, &wall);
    int64_t now_ms = wall.tv_sec * 1000 + wall.tv_nsec / 1000000;
    do {
        uint8_t *h = head;
        *h++ = 0; /* attributes */
        h = put_varint(h, 0);
        h = put_varint(h, count);
        h = put_varint(h, has_keys ? 4 : -1);
        if (has_keys) h = put_int(h, count);
        h = put_varint(h, value_size);
        p = put_varint(p, (h - head) + value_size + 1);
        memcpy(p, head, (size_t)(h - head));
        p += h - head;
        for (int i = 0; i < value_size; i++) p[i] = (uint8_t)('a' + (i * 7 + count) % 26);
        if (value_size >= 8) memcpy(p, &stamp, 8);
        p += value_size;
        *p++ = 0; /* no headers */
        count++;
    } while ((size_t)(p - batch) + (size_t)value_size + 16 < room);
    uint8_t *q = put_long(batch, 0);
    q = put_int(q, (int32_t)(p - batch - 12));
    q = put_int(q, -1);
    *q++ = 2;
    q = put_short(q + 4, 0);
    q = put_int(q, count - 1);
    q = put_long(put_long(q, now_ms), now_ms);
    q = put_int(put_short(put_long(q, -1), -1), -1); /* no producer id */
    put_int(q, count);
    put_int(batch + 17, (int32_t)crc32c(batch + CRC_START, (size_t)(p - batch) - CRC_START));
    return (size_t)(p - batch);
}

static uint8_t *put_header(uint8_t *frame, int api, int version) {
    return put_text(put_int(put_short(put_short(frame + 4, api), version), 0), "kafkaload");
}

static size_t produce_frame(uint8_t *frame, int partition, const uint8_t *batch, size_t size) {
    uint8_t *p = put_header(frame, PRODUCE, PRODUCE_VERSION);
    p = put_int(put_short(put_short(p, -1), acks), 30000);
    p = put_int(put_int(put_text(put_int(p, 1), topic), 1), partition);
    return seal(frame, put_bytes(p, batch, size));
}

/* A Fetch request that waits at most `wait_ms` for the first record. */
static size_t fetch_frame(uint8_t *frame, int partition, int64_t offset, int wait_ms) {
    uint8_t *p = put_header(frame, FETCH, FETCH_VERSION);
    p = put_int(put_int(put_int(put_int(p, -1), wait_ms), 1), FETCH_BYTES);
    *p++ = 0;
    p = put_int(put_int(p, 0), -1); /* no session */
    p = put_int(put_int(put_text(put_int(p, 1), topic), 1), partition);
    p = put_int(put_long(put_long(put_int(p, -1), offset), -1), PARTITION_BYTES);
    return seal(frame, put_text(put_int(p, 0), ""));
}

static int dial(const struct sockaddr_in *address) {
    int on = 1, fd = socket(AF_INET, SOCK_STREAM, 0);
    if (fd < 0) fail("socket");
    if (connect(fd, (const struct sockaddr *)address, sizeof *address)) fail("connect");
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    secure(fd);
    return fd;
}

static double cpu_us(void) {
    double ticks = 0;
    char names[256];
    snprintf(names, sizeof names, "%s", pids ? pids : "");
    for (char *pid = strtok(names, ","); pid; pid = strtok(NULL, ",")) {
        char path[64], line[2048], *after_name;
        unsigned long user, system;
        snprintf(path, sizeof path, "/proc/%s/stat", pid);
        FILE *file = fopen(path, "r");
        if (!file) continue;
        if (fgets(line, sizeof line, file) && (after_name = strrchr(line, ')')) &&
            sscanf(after_name + 2, "%*c %*d %*d %*d %*d %*d %*u %*u %*u %*u %*u %lu %lu", &user, &system) == 2)
            ticks += (double)(user + system);
        fclose(file);
    }
    return ticks * 1e6 / (double)sysconf(_SC_CLK_TCK);
}

static void count(uint64_t took_us, size_t size, int error) {
    if (error) {
        if (!errors++) fprintf(stderr, "the broker answered with error %d\n", error);
    }
    if (!measuring) return;
    operations++;
    latencies++;
    bytes += size;
    if (took_us > slowest_us) slowest_us = took_us;
    histogram[took_us < BUCKETS ? took_us : BUCKETS - 1]++;
}

static uint64_t percentile(double share) {
    uint64_t wanted = (uint64_t)((double)latencies * share), seen = 0;
    for (uint64_t us = 0; us < BUCKETS; us++)
        if ((seen += histogram[us]) >= wanted && seen) return us;
    return slowest_us;
}

/* The records of an answer to Fetch, and its error. */
static const uint8_t *records_of(const uint8_t *answer, int32_t *size, int *error) {
    const uint8_t *p = answer + 4 + 4; /* correlation id, throttle time */
    *error = (int16_t)(p[0] << 8 | p[1]);
    *size = 0;
    p += 2 + 4;
    if (*error || !get_int(p)) return p;
    p += 4;
    p += 2 + (p[0] << 8 | p[1]); /* the topic */
    p += 4 + 4;                  /* one partition and its number */
    *error = (int16_t)(p[0] << 8 | p[1]);
    p += 2 + 8 + 8 + 8;
    int32_t aborted = get_int(p);
    p += 4 + (aborted > 0 ? aborted * 16 : 0) + 4;
    *size = get_int(p);
    return p + 4;
}

/* The offset after the last whole batch; -1 if there is none. */
static int64_t next_offset(const uint8_t *records, int32_t size) {
    int64_t next = -1;
    for (int32_t at = 0; at + BATCH_HEADER <= size && at + 12 + get_int(records + at + 8) <= size;
         at += 12 + get_int(records + at + 8))
        next = get_long(records + at) + get_int(records + at + 23) + 1;
    return next;
}

static int produce_error(const uint8_t *answer) {
    const uint8_t *p = answer + 4 + 4;
    p += 2 + (p[0] << 8 | p[1]) + 4 + 4;
    return (int16_t)(p[0] << 8 | p[1]);
}

static void write_more(Connection *c, int epoll, int is_consumer) {
    for (;;) {
        if (c->written == c->frame_size) {
            if (c->in_flight == (is_consumer ? 1 : depth)) break;
            uint64_t begun_us = now_us();
            if (rate) {
                if (begun_us < due_us) break;
                begun_us = due_us;
                due_us += 1000000 / (uint64_t)rate;
            }
            if (is_consumer) {
                /* The end of a short log is reached more often: without waiting there, its length does not count. */
                c->frame_size = fetch_frame(c->frames[0], c->partition, c->offset, 0);
            } else {
                c->partition = (c->partition + broker_count) % partitions;
            }
            c->written = 0;
            c->in_flight++;
            c->sent_us[c->next++ % IN_FLIGHT_MAX] = begun_us;
        }
        const uint8_t *frame = c->frames[is_consumer ? 0 : c->partition];
        ssize_t n = write(c->fd, frame + c->written, c->frame_size - c->written);
        if (n < 0 && errno == EAGAIN) break;
        if (n <= 0) fail("write");
        c->written += (size_t)n;
    }
    int wants_write = c->written < c->frame_size;
    if (wants_write != c->wants_write) {
        struct epoll_event event = {.events = EPOLLIN | (wants_write ? EPOLLOUT : 0), .data.ptr = c};
        epoll_ctl(epoll, EPOLL_CTL_MOD, c->fd, &event);
        c->wants_write = wants_write;
    }
}

static void read_more(Connection *c, int is_consumer) {
    ssize_t n = read(c->fd, c->answer + c->received, ANSWER_BYTES - c->received);
    if (n < 0 && errno == EAGAIN) return;
    if (n == 0) errno = ECONNRESET;
    if (n <= 0) fail("read");
    c->received += (size_t)n;
    size_t at = 0;
    while (c->received - at >= 4 && c->received - at >= 4 + (size_t)get_int(c->answer + at)) {
        const uint8_t *answer = c->answer + at + 4;
        uint64_t took_us = now_us() - c->sent_us[c->first++ % IN_FLIGHT_MAX];
        int error;
        size_t size = 0;
        if (is_consumer) {
            int32_t records_size;
            const uint8_t *records = records_of(answer, &records_size, &error);
            int64_t next = next_offset(records, records_size);
            c->offset = next < 0 ? 0 : next; /* at the end: from the beginning again */
            size = (size_t)records_size;
        } else {
            error = produce_error(answer);
            size = (size_t)batch_size;
        }
        if (size || error) count(took_us, size, error);
        c->in_flight--;
        at += 4 + (size_t)get_int(c->answer + at);
    }
    memmove(c->answer, c->answer + at, c->received - at);
    c->received -= at;
}

/* Wait for events, but not longer than until a request is due. epoll_wait counts whole milliseconds. */
static void wait_until_due(int epoll) {
    struct pollfd ready = {.fd = epoll, .events = POLLIN};
    uint64_t now = now_us(), left_us = now < due_us ? due_us - now : 0;
    struct timespec timeout = {.tv_sec = (time_t)(left_us / 1000000), .tv_nsec = (long)(left_us % 1000000) * 1000};
    ppoll(&ready, 1, &timeout, NULL);
}

static double load(int is_consumer, double *used_us) {
    Connection *all = calloc((size_t)connections, sizeof *all);
    int epoll = epoll_create1(0);
    due_us = now_us();
    uint8_t *batch = malloc((size_t)batch_size + (size_t)value_size + 256);
    size_t size = make_batch(batch, (size_t)batch_size, 0);
    batch_size = (int)size;
    for (int i = 0; i < connections; i++) {
        Connection *c = &all[i];
        c->fd = dial(&brokers[i % broker_count]);
        c->partition = i % partitions;
        c->answer = malloc(is_consumer ? ANSWER_BYTES : 1 << 20);
        for (int partition = 0; partition < (is_consumer ? 1 : partitions); partition++) {
            c->frames[partition] = malloc(size + 512);
            if (!is_consumer) c->frame_size = produce_frame(c->frames[partition], partition, batch, size);
        }
        c->written = c->frame_size;
        fcntl(c->fd, F_SETFL, O_NONBLOCK);
        struct epoll_event event = {.events = EPOLLIN, .data.ptr = c};
        epoll_ctl(epoll, EPOLL_CTL_ADD, c->fd, &event);
        write_more(c, epoll, is_consumer);
    }
    uint64_t begin = now_us() + (uint64_t)warm_up * 1000000, end = begin + (uint64_t)seconds * 1000000;
    double before_us = 0;
    for (;;) {
        uint64_t now = now_us();
        if (!measuring && now >= begin) {
            measuring = 1;
            begin = now;
            before_us = cpu_us();
        }
        if (now >= end) break;
        struct epoll_event events[256];
        if (rate) wait_until_due(epoll);
        int ready = epoll_wait(epoll, events, 256, rate ? 0 : 100);
        for (int i = 0; i < ready; i++) {
            Connection *c = events[i].data.ptr;
            if (events[i].events & ~(uint32_t)EPOLLOUT) read_more(c, is_consumer);
            write_more(c, epoll, is_consumer);
        }
        for (int i = 0; rate && i < connections; i++) write_more(&all[i], epoll, is_consumer);
    }
    *used_us = cpu_us() - before_us;
    return (double)(now_us() - begin) / 1e6;
}

/* The end of partition 0: reads on until nothing comes. */
static int64_t end_offset(int fd, uint8_t *answer) {
    uint8_t frame[512];
    for (int64_t offset = 0;;) {
        int32_t size;
        int error;
        size_t length = fetch_frame(frame, 0, offset, RELAY_WAIT_MS);
        exchange(fd, frame, length, answer, ANSWER_BYTES);
        const uint8_t *records = records_of(answer, &size, &error);
        int64_t next = next_offset(records, size);
        if (next < 0) return offset;
        offset = next;
    }
}

static double relay(const struct sockaddr_in *address, double *used_us) {
    int producer = dial(address), consumer = dial(address), epoll = epoll_create1(0);
    uint8_t *answer = malloc(ANSWER_BYTES), frame[4096], batch[2048], reply[4096];
    value_size = 100;
    int64_t offset = end_offset(consumer, answer);
    struct epoll_event event = {.events = EPOLLIN, .data.fd = producer};
    epoll_ctl(epoll, EPOLL_CTL_ADD, producer, &event);
    event.data.fd = consumer;
    epoll_ctl(epoll, EPOLL_CTL_ADD, consumer, &event);
    size_t length = fetch_frame(frame, 0, offset, RELAY_WAIT_MS);
    if (write(consumer, frame, length) != (ssize_t)length) fail("write");
    uint64_t begin = now_us() + (uint64_t)warm_up * 1000000, end = begin + (uint64_t)seconds * 1000000;
    uint64_t next_us = now_us();
    double before_us = 0;
    for (uint64_t now; (now = now_us()) < end;) {
        if (!measuring && now >= begin) {
            measuring = 1;
            begin = now;
            before_us = cpu_us();
        }
        if (now >= next_us) {
            size_t size = make_batch(batch, 1, now);
            length = produce_frame(frame, 0, batch, size);
            if (write(producer, frame, length) != (ssize_t)length) fail("write");
            next_us += RELAY_INTERVAL_US;
            /* After a delay of this program, no burst follows: it would measure itself. */
            if (next_us <= now) next_us = now + RELAY_INTERVAL_US;
            continue;
        }
        struct epoll_event events[2];
        int ready = epoll_wait(epoll, events, 2, (int)((next_us - now) / 1000));
        for (int i = 0; i < ready; i++) {
            if (events[i].data.fd == producer) {
                read_exactly(producer, reply, 4);
                read_exactly(producer, reply, (size_t)get_int(reply));
                continue;
            }
            uint8_t prefix[4];
            int32_t size;
            int error;
            read_exactly(consumer, prefix, 4);
            read_exactly(consumer, answer, (size_t)get_int(prefix));
            const uint8_t *records = records_of(answer, &size, &error);
            uint64_t arrived = now_us(), stamp;
            for (int32_t at = 0; at + BATCH_HEADER < size; at += 12 + get_int(records + at + 8)) {
                /* one record: length (2 bytes), attributes, two deltas, no key, length of the value (2 bytes) */
                memcpy(&stamp, records + at + BATCH_HEADER + 8, 8);
                count(arrived - stamp, (size_t)size, error);
            }
            int64_t next = next_offset(records, size);
            if (next >= 0) offset = next;
            length = fetch_frame(frame, 0, offset, RELAY_WAIT_MS);
            if (write(consumer, frame, length) != (ssize_t)length) fail("write");
        }
    }
    *used_us = cpu_us() - before_us;
    return (double)(now_us() - begin) / 1e6;
}

int main(int argc, char **argv) {
    if (argc < 4) {
        fprintf(stderr, "kafkaload HOST:PORT[,HOST:PORT...] produce|consume|relay TOPIC [options]\n");
        return 2;
    }
    for (char *name = strtok(argv[1], ","); name && broker_count < BROKERS_MAX; name = strtok(NULL, ","))
        brokers[broker_count++] = resolve(name);
    const char *work = argv[2];
    topic = argv[3];
    optind = 4;
    for (int option; (option = getopt(argc, argv, "c:p:n:r:b:k:a:R:w:t:P:")) != -1;) {
        int *number = option == 'c'   ? &connections
                      : option == 'p' ? &depth
                      : option == 'n' ? &partitions
                      : option == 'r' ? &value_size
                      : option == 'b' ? &batch_size
                      : option == 'k' ? &has_keys
                      : option == 'a' ? &acks
                      : option == 'R' ? &rate
                      : option == 'w' ? &warm_up
                      : option == 't' ? &seconds
                                      : NULL;
        if (option == 'P')
            pids = optarg;
        else if (number)
            *number = atoi(optarg);
        else
            return 2;
    }
    if (connections < 1 || depth < 1 || depth > IN_FLIGHT_MAX || partitions < 1 || partitions > PARTITIONS_MAX) {
        fprintf(stderr, "at most %d requests in flight and %d partitions\n", IN_FLIGHT_MAX, PARTITIONS_MAX);
        return 2;
    }
    if (partitions % broker_count) {
        fprintf(stderr, "the number of partitions must be a multiple of that of the brokers\n");
        return 2;
    }
    make_crc_table();
    histogram = calloc(BUCKETS, sizeof *histogram);
    double used_us, took_s;
    if (!strcmp(work, "relay"))
        took_s = relay(&brokers[0], &used_us);
    else
        took_s = load(!strcmp(work, "consume"), &used_us);
    printf("ops=%lu ops_s=%.0f mb_s=%.1f p50_us=%lu p99_us=%lu p999_us=%lu max_us=%lu errors=%lu cpu_us_per_op=%.2f "
           "cpu_ms_per_mb=%.3f\n",
           operations, (double)operations / took_s, (double)bytes / took_s / 1e6, percentile(.5), percentile(.99),
           percentile(.999), slowest_us, errors, operations ? used_us / (double)operations : 0,
           bytes ? used_us / 1e3 / ((double)bytes / 1e6) : 0);
    return errors ? 1 : 0;
}
