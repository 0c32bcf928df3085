/* Sends one check to rlnode's unix stream socket: check SOCKET ENDPOINT KEY
 *
 * Exits with 0 if the request is allowed, 1 if it is denied, and 2 without a decision.
 * crates/wire/client-protocol.md specifies the frames. */
#define _POSIX_C_SOURCE 200809L
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#ifndef TIMEOUT_MS
#define TIMEOUT_MS 500
#endif

enum { HEADER = 20, CHECK = 14, TRAILER = 8, ANSWER = 64, FRAME_MAX = 65507, ID = 1 };
enum { KIND_REQUEST = 1, KIND_REPLY = 2, KIND_NOTICE = 4, NOTICE_US_MAX = 1000000 };

/* `retry_after_ns` is UINT64_MAX if waiting does not help. An allowed request must first wait for
 * `delay_ns`, which is 0 unless a limit has a queue. */
struct verdict { int allowed; uint64_t retry_after_ns, delay_ns; };

static void put(uint8_t *to, int size, uint64_t value) {
    for (int i = 0; i < size; i++) to[i] = (uint8_t)(value >> 8 * i);
}

static uint64_t get(const uint8_t *from, int size) {
    uint64_t value = 0;
    for (int i = 0; i < size; i++) value |= (uint64_t)from[i] << 8 * i;
    return value;
}

static int64_t now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* This function and the next two return NULL, or the reason why they failed. */
static const char *receive(int fd, uint8_t *to, size_t size, int64_t deadline_ms) {
    for (size_t done = 0; done < size;) {
        int64_t left_ms = deadline_ms - now_ms();
        int ready = poll(&(struct pollfd){fd, POLLIN, 0}, 1, left_ms > 0 ? (int)left_ms : 0);
        if (ready == 0) return "timed out";
        ssize_t count = ready < 0 ? -1 : read(fd, to + done, size - done);
        if (count == 0) return "the node closed the connection";
        if (count < 0 && errno != EINTR && errno != EAGAIN) return strerror(errno);
        if (count > 0) done += (size_t)count;
    }
    return NULL;
}

static const char *send_check(int fd, const char *endpoint, const char *key) {
    uint8_t frame[FRAME_MAX] = {'R', 'L', 1, KIND_REQUEST}, *record = frame + HEADER;
    size_t key_size = strlen(key), endpoint_size = strlen(endpoint);
    size_t record_size = CHECK + key_size + endpoint_size, size = HEADER + record_size + TRAILER;
    if (size > FRAME_MAX) return "the key and the endpoint are too long";
    put(frame + 4, 4, size);
    put(frame + 8, 8, ID);
    put(frame + 18, 2, 1); /* one record */
    put(record, 2, record_size);
    record[2] = 1;                  /* the operation: check */
    put(record + 4, 4, UINT32_MAX); /* max wait: as the trailer says */
    put(record + 10, 2, key_size);
    put(record + 12, 2, endpoint_size);
    memcpy(record + CHECK, key, key_size);
    memcpy(record + CHECK + key_size, endpoint, endpoint_size);
    /* The node may wait for its peers as long as it needs, and announces that in a notice. */
    memcpy(record + record_size, "WAIT\xff\xff\xff\xff", TRAILER);
    ssize_t sent = send(fd, frame, size, MSG_NOSIGNAL);
    return sent < 0 ? strerror(errno) : (size_t)sent < size ? "the socket is full" : NULL;
}

/* After a failure, close the socket and do not send the check again: it may have counted. */
static const char *receive_verdict(int fd, struct verdict *verdict) {
    uint8_t frame[FRAME_MAX], *record = frame + HEADER;
    int64_t deadline_ms = now_ms() + TIMEOUT_MS;
    for (int has_notice = 0;; has_notice = 1) {
        const char *fault = receive(fd, frame, HEADER, deadline_ms);
        if (fault) return fault;
        size_t size = get(frame + 4, 4);
        if (memcmp(frame, "RL\1", 3) || size < HEADER + 4 || size > FRAME_MAX) return "bad frame";
        if ((fault = receive(fd, record, size - HEADER, deadline_ms))) return fault;
        if (get(frame + 8, 8) != ID) return "the reply has another id";
        if (frame[3] == KIND_NOTICE && !has_notice && get(record, 4) <= NOTICE_US_MAX) {
            deadline_ms += (int64_t)(get(record, 4) + 999) / 1000;
            continue;
        }
        if (frame[3] != KIND_REPLY || get(frame + 18, 2) != 1) return "an error instead of a reply";
        if (get(record, 2) < ANSWER || get(record, 2) > size - HEADER) return "bad record";
        if (record[2] != 0) return record[2] == 8 ? "the node is starting" : "the check is invalid";
        *verdict = (struct verdict){record[3] & 1, get(record + 40, 8), get(record + 48, 8)};
        return NULL;
    }
}

int main(int argc, char **argv) {
    struct sockaddr_un node = {.sun_family = AF_UNIX};
    if (argc != 4 || strlen(argv[1]) >= sizeof node.sun_path) {
        fputs("usage: check SOCKET ENDPOINT KEY\n", stderr);
        return 2;
    }
    strcpy(node.sun_path, argv[1]);
    /* A blocking socket could hang in `connect` while the node is frozen. */
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0);
    int is_open = fd >= 0 && connect(fd, (struct sockaddr *)&node, sizeof node) == 0;
    struct verdict verdict = {0};
    const char *fault = is_open ? send_check(fd, argv[2], argv[3]) : strerror(errno);
    if (!fault) fault = receive_verdict(fd, &verdict);
    if (fault) {
        fprintf(stderr, "no decision: %s\n", fault);
        return 2;
    }
    if (verdict.allowed) printf("allowed, delay %" PRIu64 " ns\n", verdict.delay_ns);
    else if (verdict.retry_after_ns == UINT64_MAX) puts("denied, waiting does not help");
    else printf("denied, retry after %" PRIu64 " ns\n", verdict.retry_after_ns);
    return verdict.allowed ? 0 : 1;
}
