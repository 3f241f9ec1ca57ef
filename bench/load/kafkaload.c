/* kafkaload: fills Kafka partitions fast, or probes their latency. No headline figure comes from it.
 *
 * One prepared batch without compression or producer id, sent with acks=all.
 * Use:    kafkaload HOST:PORT TOPIC [options]
 *   -c N      connections                                     (default 1)
 *   -n N      partitions in each request, from 0 on           (default 1)
 *   -p N      requests in flight on each connection           (default 1)
 *   -r BYTES  size of a record's value                        (default 100)
 *   -b BYTES  size of a batch, about                          (default 16384)
 *   -k 1      records have keys: their numbers in the batch   (default: no key)
 *   -w SEC    warm-up, not measured                           (default 1)
 *   -t SEC    measured seconds                                (default 5)
 * Prints one line:
 *   ops=… mb_s=… p999_us=… errors=… requests=…     (mb: 10^6 bytes; requests: measured or not)
 */
#define _GNU_SOURCE
#include "secured.h"
#include "zkwire.h"

enum { PRODUCE = 0, PRODUCE_VERSION = 8, BATCH_HEADER = 61, CRC_START = 21, IN_FLIGHT_MAX = 64 };
enum { PARTITIONS_MAX = 100, PARTITION_RESPONSE_BYTES = 36 };
enum { BUCKETS = 4000000 }; /* of 1 us */

static int connections = 1, partitions = 1, depth = 1;
static int value_size = 100, batch_size = 16384, has_keys = 0, warm_up = 1, seconds = 5;
static const char *topic;
static uint32_t *histogram, crc_table[256];
static uint64_t operations, errors, requests;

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
static size_t make_batch(uint8_t *batch, size_t room) {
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

static size_t produce_frame(uint8_t *frame, const uint8_t *batch, size_t size) {
    uint8_t *p = put_header(frame, PRODUCE, PRODUCE_VERSION);
    p = put_int(put_short(put_short(p, -1), -1), 30000);
    p = put_int(put_text(put_int(p, 1), topic), partitions);
    for (int index = 0; index < partitions; index++) p = put_bytes(put_int(p, index), batch, size);
    return seal(frame, p);
}

static int produce_error(const uint8_t *response) {
    const uint8_t *p = response + 4 + 4;
    p += 2 + (p[0] << 8 | p[1]) + 4 + 4;
    for (int index = 0; index < partitions; index++, p += PARTITION_RESPONSE_BYTES)
        if (p[0] || p[1]) return (int16_t)(p[0] << 8 | p[1]);
    return 0;
}

static uint64_t percentile(double share) {
    uint64_t wanted = (uint64_t)((double)operations * share), seen = 0, us = 0;
    while (us < BUCKETS - 1 && ((seen += histogram[us]) < wanted || !seen)) us++;
    return us;
}

typedef struct {
    int fd;
    uint64_t sent, answered, sent_us[IN_FLIGHT_MAX];
} Connection;

static void send_request(Connection *connection, const uint8_t *frame, size_t size) {
    connection->sent_us[connection->sent++ % IN_FLIGHT_MAX] = now_us();
    if (write(connection->fd, frame, size) != (ssize_t)size) fail("write");
    requests++;
}

/* Returns how long the request has taken. */
static uint64_t read_response(Connection *connection) {
    uint8_t response[4096];
    read_exactly(connection->fd, response, 4);
    if ((size_t)get_int(response) > sizeof response) fail("the response is too long");
    read_exactly(connection->fd, response, (size_t)get_int(response));
    int error = produce_error(response);
    if (error && !errors++) fprintf(stderr, "the broker answered with error %d\n", error);
    return now_us() - connection->sent_us[connection->answered++ % IN_FLIGHT_MAX];
}

static void start(Connection *connection, int poller, const struct sockaddr_in *address) {
    int on = 1, fd = connection->fd = socket(AF_INET, SOCK_STREAM, 0);
    if (fd < 0 || connect(fd, (const struct sockaddr *)address, sizeof *address)) fail("connect");
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    secure(fd);
    if (epoll_ctl(poller, EPOLL_CTL_ADD, fd, &(struct epoll_event){EPOLLIN, {.ptr = connection}})) fail("epoll_ctl");
}

static void load(const struct sockaddr_in *address, const uint8_t *frame, size_t size) {
    Connection *all = calloc((size_t)connections, sizeof *all);
    int poller = epoll_create1(0);
    for (int i = 0; i < connections; i++) start(&all[i], poller, address);
    uint64_t begin = now_us() + (uint64_t)warm_up * 1000000, end = begin + (uint64_t)seconds * 1000000;
    for (int i = 0; i < connections * depth; i++) send_request(&all[i % connections], frame, size);
    for (uint64_t answered = 0; answered < requests;) {
        struct epoll_event events[64];
        int count = epoll_wait(poller, events, 64, -1);
        for (int i = 0; i < count; i++, answered++) {
            uint64_t took_us = read_response(events[i].data.ptr), now = now_us();
            if (now >= end) continue;
            send_request(events[i].data.ptr, frame, size);
            if (now < begin) continue;
            histogram[took_us < BUCKETS ? took_us : BUCKETS - 1]++;
            operations++;
        }
    }
}

int main(int argc, char **argv) {
    if (argc < 3) {
        fprintf(stderr, "kafkaload HOST:PORT TOPIC [options]\n");
        return 2;
    }
    struct sockaddr_in address = resolve(argv[1]);
    topic = argv[2];
    optind = 3;
    for (int option; (option = getopt(argc, argv, "c:n:p:r:b:k:w:t:")) != -1;) {
        int *number = option == 'p'   ? &depth
                      : option == 'c' ? &connections
                      : option == 'n' ? &partitions
                      : option == 'r' ? &value_size
                      : option == 'b' ? &batch_size
                      : option == 'k' ? &has_keys
                      : option == 'w' ? &warm_up
                      : option == 't' ? &seconds
                                      : NULL;
        if (!number) return 2;
        *number = atoi(optarg);
    }
    if (depth < 1 || depth > IN_FLIGHT_MAX || connections < 1 || partitions < 1 || partitions > PARTITIONS_MAX) {
        fprintf(stderr, "1 to %d requests in flight, and 1 to %d partitions\n", IN_FLIGHT_MAX, PARTITIONS_MAX);
        return 2;
    }
    make_crc_table();
    histogram = calloc(BUCKETS, sizeof *histogram);
    size_t room = (size_t)batch_size + (size_t)value_size + 1024;
    uint8_t *batch = malloc(room), *frame = malloc(room * (size_t)partitions);
    size_t size = make_batch(batch, (size_t)batch_size);
    load(&address, frame, produce_frame(frame, batch, size));
    printf("ops=%lu mb_s=%.1f p999_us=%lu errors=%lu requests=%lu\n", operations,
           (double)(operations * size) * partitions / seconds / 1e6, percentile(.999), errors, requests);
    return errors ? 1 : 0;
}
