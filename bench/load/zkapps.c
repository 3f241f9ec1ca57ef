/* zkapps: the requests that Curator and ClickHouse send to ZooKeeper.
 *
 * Use:  zkapps HOST:PORT[,HOST:PORT...] LOAD SECONDS [PID,PID...]
 * Each of 30 connections has 8 workers. A worker repeats one operation of LOAD on its own znodes. An operation ends when
 * all its responses and watch events have arrived, so all servers do the same work for it. The first second is not measured.
 * A response with an error, and an event that is wrong, missing or one too many, end the program with status 2.
 * Prints:  ops=… ops_s=… p999_us=… errors=0 cpu_us_per_op=…
 */
#define _GNU_SOURCE
#include <stdarg.h>
#include "zkcpu.h"
#include "zkwire.h"

enum { OP_DELETE = 2, OP_EXISTS = 3, OP_CHILDREN = 8, OP_SYNC = 9, OP_CHILDREN2 = 12, OP_CHECK = 13, OP_MULTI = 14 };
enum { OP_CREATE2 = 15, OP_AUTH = 100, OP_ADD_WATCH = 106, OP_CLOSE = -11, XID_AUTH = -4 };
enum { EPHEMERAL = 1, SEQUENTIAL = 2, RECURSIVE = 1, DATA_CHANGED = 3, CHILDREN_CHANGED = 4, STAT_BYTES = 68 };
enum { CONNECTIONS = 30, DEPTH = 8, WORKERS = CONNECTIONS * DEPTH, WATCHERS = 3, VALUE_BYTES = 200 };
enum { BUFFER_BYTES = 1 << 20, IN_FLIGHT_MAX = 4096, BUCKET_US = 10, BUCKETS = 1000000, PATIENCE_MS = 30000 };

typedef struct Worker Worker;

typedef struct {
    int fd, sent, answered; /* the latest xids */
    uint8_t in[BUFFER_BYTES], out[BUFFER_BYTES], *frame, *end;
    size_t received;
    struct { Worker *worker; int op; } in_flight[IN_FLIGHT_MAX];
} Connection;

struct Worker {
    int id, step, responses, events; /* the last two are still to come */
    unsigned round;
    uint64_t since_us;
    Connection *connection;
    char znode[64], created[PATH_LIMIT];
};

typedef struct {
    const char *name;
    void (*send)(Worker *);                          /* one step of the operation */
    int steps, children;                             /* children: of each worker's znode */
    void (*read)(Worker *, int watcher);             /* what a watcher does at first and after each event */
    int event, is_recursive, has_digest, listed;     /* listed: children of the znode that all workers list */
} Load;

static Connection connections[CONNECTIONS];
static Worker workers[WORKERS];
static const Load *load;
static char root[32];
static int poller, outstanding, is_running, is_measuring;
static uint64_t ops, latencies[BUCKETS];

static void refuse(const char *what, int value) {
    fprintf(stderr, "zkapps %s: %s %d\n", load->name, what, value);
    exit(2);
}

/* Valid until the next call. */
__attribute__((format(printf, 1, 2))) static const char *path(const char *format, ...) {
    static char text[PATH_LIMIT];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    return text;
}

/* Requests */

static void add_int(Connection *c, int32_t value) { c->end = put_int(c->end, value); }
static void add_text(Connection *c, const char *text) { c->end = put_bytes(c->end, text, strlen(text)); }

static void begin(Connection *c, Worker *w, int op) {
    c->sent++;
    c->in_flight[c->sent % IN_FLIGHT_MAX].worker = w;
    c->in_flight[c->sent % IN_FLIGHT_MAX].op = op;
    c->frame = c->end;
    c->end = put_int(put_int(c->end + 4, op == OP_AUTH ? XID_AUTH : c->sent), op);
    outstanding++;
    if (w) w->responses++;
}

/* `option` is the watch flag of a read, the flags of a create, or the mode of a watch. */
static void add_body(Connection *c, int op, const char *znode, int option) {
    static const uint8_t value[VALUE_BYTES];
    int is_create = op == OP_CREATE || op == OP_CREATE2;
    add_text(c, znode);
    if (is_create || op == OP_SET) c->end = put_bytes(c->end, value, sizeof value);
    if (is_create) {
        add_int(c, 1);
        add_int(c, 31);
        add_text(c, load->has_digest ? "auth" : "world"); /* CREATOR_ALL_ACL or OPEN_ACL_UNSAFE */
        add_text(c, load->has_digest ? "" : "anyone");
    }
    if (is_create || op == OP_ADD_WATCH) add_int(c, option);
    else if (op == OP_SET || op == OP_DELETE || op == OP_CHECK) add_int(c, -1);
    else if (op != OP_SYNC) *c->end++ = (uint8_t)option;
}

static void request(Connection *c, Worker *w, int op, const char *znode, int option) {
    begin(c, w, op);
    add_body(c, op, znode, option);
    seal(c->frame, c->end);
}

static void ask(Worker *w, int op, const char *znode, int option) { request(w->connection, w, op, znode, option); }

/* One operation of a multi, or its end if `op` is -1. */
static void part(Worker *w, int op, const char *znode, int option) {
    Connection *c = w->connection;
    add_int(c, op);
    *c->end++ = op == -1;
    add_int(c, -1);
    if (op == -1) seal(c->frame, c->end);
    else add_body(c, op, znode, option);
}

/* Loads */

/* An insert into a replicated table. It also removes what the one before left, as the cleanup thread does. */
static void clickhouse(Worker *w) {
    begin(w->connection, w, OP_MULTI);
    part(w, OP_CHECK, path("%s/child-0000000000", w->znode), 0);
    part(w, OP_CREATE, path("%s/block-%u", w->znode, w->round), 0);
    part(w, OP_CREATE, path("%s/log-", w->znode), SEQUENTIAL);
    part(w, OP_SET, path("%s/child-0000000001", w->znode), 0);
    if (w->round) part(w, OP_DELETE, path("%s/block-%u", w->znode, w->round - 1), 0);
    if (w->round) part(w, OP_DELETE, w->created, 0);
    part(w, -1, NULL, 0);
}

/* The same insert of a block that the table has already. */
static void duplicate(Worker *w) {
    begin(w->connection, w, OP_MULTI);
    part(w, OP_CHECK, path("%s/child-0000000000", w->znode), 0);
    part(w, OP_CREATE, path("%s/log-", w->znode), SEQUENTIAL);
    part(w, OP_CREATE, path("%s/child-0000000001", w->znode), 0);
    part(w, OP_SET, w->znode, 0);
    part(w, -1, NULL, 0);
}

static void transaction(Worker *w) {
    begin(w->connection, w, OP_MULTI);
    part(w, OP_CREATE, path("%s/item-%u", w->znode, w->round), 0);
    part(w, OP_SET, w->znode, 0);
    if (w->round) part(w, OP_DELETE, w->created, 0);
    part(w, -1, NULL, 0);
}

/* An InterProcessMutex that nobody else holds. */
static void lock(Worker *w) {
    static const char name[] = "_c_0b9d7a52-6c1e-4f3a-9d27-5e8c41f0a6b3-lock-";
    if (w->step == 0) ask(w, OP_CREATE2, path("%s/%s", w->znode, name), EPHEMERAL | SEQUENTIAL);
    else if (w->step == 1) ask(w, OP_CHILDREN2, w->znode, 0);
    else ask(w, OP_DELETE, w->created, 0);
}

static void create_set_delete(Worker *w) {
    static const int ops_by_step[] = {OP_CREATE, OP_SET, OP_DELETE};
    ask(w, ops_by_step[w->step], path("%s/item", w->znode), 0);
}

static void join_or_leave(Worker *w) { ask(w, w->round % 2 ? OP_DELETE : OP_CREATE2, path("%s/member", w->znode), EPHEMERAL); }
static void set_data(Worker *w) { ask(w, OP_SET, w->znode, 0); }
static void get_data(Worker *w) { ask(w, OP_GET, w->znode, 0); }
static void exists(Worker *w) { ask(w, OP_EXISTS, w->round % 2 ? path("%s/missing", w->znode) : w->znode, 0); }
static void list(Worker *w) { ask(w, w->round % 2 ? OP_CHILDREN : OP_CHILDREN2, path("%s/listed", root), 0); }

/* The watchers of a worker are the connections after its own: in an ensemble, one on each server. */
static Connection *watcher_of(const Worker *w, int watcher) { return &connections[(w->id / DEPTH + 1 + watcher) % CONNECTIONS]; }
static void watch_data(Worker *w, int watcher) { request(watcher_of(w, watcher), w, watcher ? OP_GET : OP_EXISTS, w->znode, 1); }
static void watch_children(Worker *w, int watcher) { request(watcher_of(w, watcher), w, OP_CHILDREN2, w->znode, 1); }
static void refresh_cache(Worker *w, int watcher) { request(watcher_of(w, watcher), w, OP_GET, w->znode, 0); }

static const Load LOADS[] = {
    {.name = "multi-clickhouse", .send = clickhouse, .steps = 1, .children = 2},
    {.name = "multi-failed", .send = duplicate, .steps = 1, .children = 2},
    {.name = "multi-curator", .send = transaction, .steps = 1},
    {.name = "watch-data", .send = set_data, .steps = 1, .read = watch_data, .event = DATA_CHANGED},
    {.name = "watch-children", .send = join_or_leave, .steps = 1, .children = 10, .read = watch_children, .event = CHILDREN_CHANGED},
    {.name = "watch-recursive", .send = set_data, .steps = 1, .read = refresh_cache, .event = DATA_CHANGED, .is_recursive = 1},
    {.name = "digest-reads", .send = get_data, .steps = 1, .has_digest = 1},
    {.name = "digest-writes", .send = create_set_delete, .steps = 3, .has_digest = 1},
    {.name = "children-10", .send = list, .steps = 1, .listed = 10},
    {.name = "children-1000", .send = list, .steps = 1, .listed = 1000},
    {.name = "exists", .send = exists, .steps = 1},
    {.name = "lock", .send = lock, .steps = 3},
};

static void send_step(Worker *w) {
    if (w->step == 0) w->since_us = now_us();
    load->send(w);
    w->events = load->read ? WATCHERS : 0;
    outstanding += w->events;
}

static void end_step(Worker *w) {
    if (++w->step == load->steps) {
        uint64_t bucket = (now_us() - w->since_us) / BUCKET_US;
        latencies[bucket < BUCKETS ? bucket : BUCKETS - 1] += is_measuring;
        ops += is_measuring;
        w->step = 0;
        w->round++;
    }
    send_step(w);
}

/* Responses */

static const uint8_t *read_text(const uint8_t *p, char *text) {
    snprintf(text, PATH_LIMIT, "%.*s", get_int(p), (const char *)p + 4);
    return p + 4 + get_int(p);
}

static void take_event(Connection *c, const uint8_t *body) {
    char znode[PATH_LIMIT];
    read_text(body + 8, znode);
    const char *name = strstr(znode, "/w");
    Worker *w = &workers[name ? (unsigned)atoi(name + 2) % WORKERS : 0];
    int watcher = (int)(c - watcher_of(w, 0) + CONNECTIONS) % CONNECTIONS;
    if (get_int(body) != load->event || strcmp(znode, w->znode) || watcher >= WATCHERS || w->events-- == 0)
        refuse("unexpected event of type", get_int(body));
    outstanding--;
    load->read(w, watcher);
}

static void take_results(Worker *w, const uint8_t *p) {
    enum { ERROR_RESULT_BYTES = 13 };
    if (load->send == duplicate) {
        int error = get_int(p) == -1 ? get_int(p + 2 * ERROR_RESULT_BYTES + 9) : 0;
        if (error != ERROR_NODE_EXISTS) refuse("the result of the duplicate is", error);
        return;
    }
    while (!p[4]) {
        int op = get_int(p);
        if (op == -1) refuse("a multi failed; the first result is", get_int(p + 9));
        p = op == OP_CREATE ? read_text(p + 9, w->created) : p + 9 + (op == OP_SET ? STAT_BYTES : 0);
    }
}

static void take_response(Connection *c, int xid, int error, const uint8_t *body) {
    enum { NO_NODE = -101 };
    c->answered++;
    Worker *w = c->in_flight[c->answered % IN_FLIGHT_MAX].worker;
    int op = c->in_flight[c->answered % IN_FLIGHT_MAX].op;
    if (xid != (op == OP_AUTH ? XID_AUTH : c->answered)) refuse("response out of order, xid", xid);
    if (error != (w && load->send == exists && w->round % 2 ? NO_NODE : 0)) refuse("response with error", error);
    outstanding--;
    if (!w) return;
    if (op == OP_MULTI) take_results(w, body);
    if (op == OP_CREATE2) read_text(body, w->created);
    if (load->listed && get_int(body) != load->listed) refuse("number of children is", get_int(body));
    if (--w->responses == 0 && !w->events && is_running) end_step(w);
}

static void receive(Connection *c) {
    ssize_t size = read(c->fd, c->in + c->received, BUFFER_BYTES - c->received);
    if (size == 0) errno = ECONNRESET;
    if (size <= 0) fail("read");
    uint8_t *p = c->in, *end = p + c->received + size;
    for (; end - p >= 4 && end - p >= 4 + get_int(p); p += 4 + get_int(p)) {
        if (get_int(p + 4) == XID_EVENT) take_event(c, p + 20);
        else take_response(c, get_int(p + 4), get_int(p + 16), p + 20);
    }
    c->received = (size_t)(end - p);
    memmove(c->in, p, c->received);
}

/* Sends and receives until that time, or until nothing is outstanding. */
static void run_until(uint64_t end_us) {
    while (outstanding && now_us() < end_us) {
        for (Connection *c = connections; c < connections + CONNECTIONS; c++) {
            if (c->end > c->out && write(c->fd, c->out, (size_t)(c->end - c->out)) != c->end - c->out) fail("write");
            c->end = c->out;
        }
        struct epoll_event ready[CONNECTIONS];
        int count = epoll_wait(poller, ready, CONNECTIONS, PATIENCE_MS);
        if (count == 0) refuse("responses and events that did not arrive:", outstanding);
        for (int i = 0; i < count; i++) receive(ready[i].data.ptr);
    }
}

static void finish(void) { run_until(UINT64_MAX); }

static void connect_all(char *addresses) {
    struct sockaddr_in servers[CONNECTIONS];
    int count = 0;
    for (char *next = strtok(addresses, ","); next && count < CONNECTIONS; next = strtok(NULL, ",")) servers[count++] = resolve(next);
    poller = epoll_create1(0);
    for (int i = 0; i < CONNECTIONS; i++) {
        Connection *c = &connections[i];
        c->fd = open_session(&servers[i % count]);
        c->end = c->out;
        epoll_ctl(poller, EPOLL_CTL_ADD, c->fd, &(struct epoll_event){.events = EPOLLIN, .data.ptr = c});
        if (!load->has_digest) continue;
        begin(c, NULL, OP_AUTH);
        add_int(c, 0);
        add_text(c, "digest");
        add_text(c, "bench:secret");
        seal(c->frame, c->end);
    }
    finish();
}

static void create_with_children(const char *znode, int children) {
    request(connections, NULL, OP_CREATE, znode, 0);
    for (int i = 0; i < children; i++) request(connections, NULL, OP_CREATE, path("%s/child-%010d", znode, i), 0);
}

static void set_up(void) {
    char listed[64];
    snprintf(root, sizeof root, "/apps-%llu", (unsigned long long)now_us());
    snprintf(listed, sizeof listed, "%s/listed", root);
    create_with_children(root, 0);
    create_with_children(listed, load->listed);
    for (int i = 0; i < WORKERS; i++) {
        workers[i] = (Worker){.id = i, .connection = &connections[i / DEPTH]};
        snprintf(workers[i].znode, sizeof workers[i].znode, "%s/c%d/w%d", root, i / DEPTH, i);
        if (i % DEPTH == 0) create_with_children(path("%s/c%d", root, i / DEPTH), 0);
        create_with_children(workers[i].znode, load->children);
    }
    finish();
    for (int i = 0; i < CONNECTIONS; i++) request(&connections[i], NULL, OP_SYNC, root, 0);
    finish();
    for (int i = 0; load->read && i < WORKERS; i++)
        for (int watcher = 0; watcher < WATCHERS; watcher++) {
            if (load->is_recursive && i % DEPTH == 0)
                request(watcher_of(&workers[i], watcher), NULL, OP_ADD_WATCH, path("%s/c%d", root, i / DEPTH), RECURSIVE);
            load->read(&workers[i], watcher);
        }
    finish();
}

/* Sessions that expire would disturb the next load. */
static void close_all(void) {
    for (Connection *c = connections; c < connections + CONNECTIONS; c++) {
        begin(c, NULL, OP_CLOSE);
        if (write(c->fd, c->frame, seal(c->frame, c->end)) < 0) fail("write");
    }
    for (Connection *c = connections; c < connections + CONNECTIONS; c++)
        if (read(c->fd, c->in, BUFFER_BYTES) < 0) fail("read");
}

static uint64_t p999_us(void) {
    uint64_t bucket = 0;
    for (uint64_t seen = latencies[0]; seen < ops - ops / 1000;) seen += latencies[++bucket];
    return (bucket + 1) * BUCKET_US;
}

int main(int argc, char **argv) {
    for (size_t i = 0; argc > 3 && i < sizeof LOADS / sizeof *LOADS; i++)
        if (!strcmp(argv[2], LOADS[i].name)) load = &LOADS[i];
    if (!load) {
        fprintf(stderr, "usage: zkapps HOST:PORT[,HOST:PORT...] LOAD SECONDS [PID,PID...]\n");
        return 2;
    }
    connect_all(argv[1]);
    set_up();
    is_running = 1;
    for (int i = 0; i < WORKERS; i++) send_step(&workers[i]);
    run_until(now_us() + 1000000);
    is_measuring = 1;
    uint64_t begin_us = now_us();
    double cpu_before_us = cpu_us(argv[4]);
    run_until(begin_us + (uint64_t)atoi(argv[3]) * 1000000);
    double seconds = (double)(now_us() - begin_us) / 1e6, used_us = cpu_us(argv[4]) - cpu_before_us;
    is_running = 0;
    finish();
    close_all();
    printf("ops=%llu ops_s=%.0f p999_us=%llu errors=0 cpu_us_per_op=%.2f\n", (unsigned long long)ops, (double)ops / seconds,
           (unsigned long long)p999_us(), ops ? used_us / (double)ops : 0);
    return 0;
}
