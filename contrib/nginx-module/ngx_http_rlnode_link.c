/*
 * Carries a worker's frames to the node over one connection, and judges whether the node is silent.
 *
 * The frames of one turn of the event loop leave in one write. Any failure ends the connection and
 * all its calls. The link then has a fault until the node answers a probe on a new connection.
 */

#include "ngx_http_rlnode.h"

/*
 * The link counts rounds instead of time, and reads before it ends one. However late a busy worker
 * comes to a round, it counts as one, so the worker never blames the node for its own delay.
 */
#define ROUND_MS       25
#define RETRY_MS       200
/* The node closes a connection that stays idle. */
#define KEEPALIVE_MS   60000
/*
 * Further calls wait in the worker. The node defers at most 256 frames of one connection, so half
 * of these places stay free for the checks that it answers at once.
 */
#define IN_FLIGHT_MAX  512
/* A check belongs to a request, which nginx bounds, but a report outlives its request. */
#define QUEUED_MAX     65536

#define NO_ACCESS \
    "nginx may not open the socket; add the node's user to nginx's group, and set that " \
    "`unix_group` and `unix_mode = 0o660` in the node's [listen]; " \
    "nginx must also be able to enter the socket's directory"

struct ngx_http_rlnode_call_s {
    ngx_queue_t                   queue;
    ngx_http_rlnode_reply_pt      handler;
    void                         *data;
    uint64_t                      id;            /* 0 while the call is queued. */
    uint64_t                      first_round;   /* The first whole round in flight. */
    ngx_msec_t                    announced_ms;
    size_t                        len;
    u_char                        frame[];
};

typedef struct {
    size_t                        len;
    u_char                        data[RLNODE_FRAME_BYTES_MAX];
} buffer_t;

static struct {
    ngx_http_rlnode_main_conf_t  *conf;
    ngx_log_t                    *log;
    ngx_connection_t             *connection;
    u_char                        fault[256];    /* Empty while the node answers. */

    ngx_queue_t                   queued;
    ngx_uint_t                    queued_count;
    ngx_queue_t                   in_flight;
    ngx_uint_t                    in_flight_count;
    uint64_t                      last_id;
    uint64_t                      round;
    ngx_msec_t                    round_ms;

    ngx_event_t                   flush_event;
    ngx_event_t                   round_timer;
    ngx_event_t                   probe_timer;

    buffer_t                      output;
    buffer_t                      input;
} node;

static void handle_flush(ngx_event_t *event);
static void handle_read(ngx_event_t *event);
static void handle_round(ngx_event_t *event);
static void handle_probe(ngx_event_t *event);
static ngx_int_t connect_to_node(void);
static void fail(const char *fault, ngx_err_t err);

void
ngx_http_rlnode_link_start(ngx_http_rlnode_main_conf_t *conf, ngx_cycle_t *cycle)
{
    /* nginx's debug log reads a timer's data as a connection. */
    static ngx_connection_t  none = { .fd = -1 };

    ngx_core_conf_t *core = (ngx_core_conf_t *) ngx_get_conf(cycle->conf_ctx, ngx_core_module);
    ngx_log_t *log = cycle->log;

    node.round_ms = ngx_max(ROUND_MS, core->timer_resolution);
    node.conf = conf;
    node.log = log;
    ngx_queue_init(&node.queued);
    ngx_queue_init(&node.in_flight);
    node.flush_event = (ngx_event_t) { .handler = handle_flush, .data = &none, .log = log };
    node.round_timer = (ngx_event_t) { .handler = handle_round, .data = &none, .log = log };
    node.probe_timer = (ngx_event_t) { .handler = handle_probe, .data = &none, .log = log };
    node.probe_timer.cancelable = 1;
    ngx_add_timer(&node.probe_timer, KEEPALIVE_MS);

    (void) connect_to_node();
}

void
ngx_http_rlnode_link_stop(void)
{
    if (node.connection) {
        ngx_close_connection(node.connection);
        node.connection = NULL;
    }
}

const char *
ngx_http_rlnode_link_fault(void)
{
    return node.fault[0] ? (const char *) node.fault : NULL;
}

ngx_http_rlnode_call_t *
ngx_http_rlnode_link_submit(ngx_str_t *frame, ngx_http_rlnode_reply_pt handler, void *data)
{
    /* Reports have more room, so that a flood of checks cannot crowd them out. */
    if (node.queued_count >= (handler ? QUEUED_MAX : 2 * QUEUED_MAX)) {
        return NULL;
    }

    ngx_http_rlnode_call_t *call = ngx_alloc(sizeof(*call) + frame->len, node.log);
    if (call == NULL) {
        return NULL;
    }

    *call = (ngx_http_rlnode_call_t) { .handler = handler, .data = data, .len = frame->len };
    ngx_memcpy(call->frame, frame->data, frame->len);
    ngx_queue_insert_tail(&node.queued, &call->queue);
    node.queued_count++;
    ngx_post_event(&node.flush_event, &ngx_posted_events);

    /* After a reload, this timer also keeps the old worker until its last report has arrived. */
    if (!node.round_timer.timer_set) {
        ngx_add_timer(&node.round_timer, node.round_ms);
    }

    return call;
}

static ngx_inline ngx_http_rlnode_call_t *
call_at(ngx_queue_t *q)
{
    return ngx_queue_data(q, ngx_http_rlnode_call_t, queue);
}

static void
finish(ngx_http_rlnode_call_t *call, ngx_str_t *reply)
{
    ngx_queue_remove(&call->queue);

    if (call->id) {
        node.in_flight_count--;
    } else {
        node.queued_count--;
    }

    if (call->handler) {
        call->handler(call->data, reply, ngx_http_rlnode_link_fault());
    }

    ngx_free(call);
}

void
ngx_http_rlnode_link_cancel(ngx_http_rlnode_call_t *call, ngx_http_rlnode_reply_pt late_handler)
{
    call->handler = call->id ? late_handler : NULL;
    call->data = NULL;

    /* A call in flight keeps its place, because the node still holds its frame. */
    if (call->id == 0) {
        finish(call, NULL);
    }
}

static void
consume(buffer_t *buffer, size_t len)
{
    buffer->len -= len;
    ngx_memmove(buffer->data, buffer->data + len, buffer->len);
}

/* A call's time starts here, and not while it waits behind others. */
static void
fill_output(void)
{
    while (node.queued_count > 0 && node.in_flight_count < IN_FLIGHT_MAX) {
        ngx_http_rlnode_call_t *call = call_at(ngx_queue_head(&node.queued));

        if (call->len > sizeof(node.output.data) - node.output.len) {
            return;
        }

        call->id = ++node.last_id;
        call->first_round = node.round + 1;
        ngx_http_rlnode_set_id(call->frame, call->id);
        ngx_memcpy(node.output.data + node.output.len, call->frame, call->len);
        node.output.len += call->len;

        ngx_queue_remove(&call->queue);
        node.queued_count--;
        ngx_queue_insert_tail(&node.in_flight, &call->queue);
        node.in_flight_count++;
    }
}

/*
 * What the socket does not take leaves after the next read. To watch for room instead, as
 * ngx_event_connect_peer does, would wake the worker whenever the node reads.
 */
static void
handle_flush(ngx_event_t *event)
{
    for (fill_output(); node.output.len > 0; fill_output()) {
        ssize_t sent = send(node.connection->fd, node.output.data, node.output.len, 0);

        if (sent == -1) {
            if (ngx_socket_errno != NGX_EAGAIN) {
                fail("send() failed", ngx_socket_errno);
            }

            return;
        }

        consume(&node.output, sent);
    }
}

/* The node answers in order, so this search passes only the calls that it has deferred. */
static void
handle_frame(ngx_http_rlnode_frame_t *frame)
{
    for (ngx_queue_t *q = node.in_flight.next; q != &node.in_flight; q = q->next) {
        ngx_http_rlnode_call_t *call = call_at(q);

        if (call->id != frame->id) {
            continue;
        }

        if (frame->is_notice) {
            call->announced_ms = frame->wait_ms;
        } else {
            node.fault[0] = '\0';
            finish(call, &frame->bytes);
        }

        return;
    }
}

static ngx_int_t
handle_input(void)
{
    size_t at = 0;

    for ( ;; ) {
        ngx_http_rlnode_frame_t frame;
        ngx_int_t rc = ngx_http_rlnode_decode_frame(&frame, node.input.data + at,
                                                    node.input.len - at);
        if (rc != NGX_OK) {
            consume(&node.input, at);
            return rc;
        }

        handle_frame(&frame);
        at += frame.bytes.len;
    }
}

/* The event is level-triggered, so a short read needs no second one to find the socket empty. */
static void
handle_read(ngx_event_t *event)
{
    if (node.queued_count > 0 || node.output.len > 0) {
        ngx_post_event(&node.flush_event, &ngx_posted_events);
    }

    ngx_flag_t has_more;

    do {
        size_t room = sizeof(node.input.data) - node.input.len;
        ssize_t received = recv(node.connection->fd, node.input.data + node.input.len, room, 0);

        if (received == -1 && ngx_socket_errno == NGX_EAGAIN) {
            return;
        }

        if (received <= 0) {
            fail("the node closed the connection", received ? ngx_socket_errno : 0);
            return;
        }

        node.input.len += received;
        ngx_uint_t awaited = node.in_flight_count;

        if (handle_input() == NGX_ERROR) {
            fail("the reply is not a frame; is this the node's stream socket?", 0);
            return;
        }

        /* Each pass must finish a call, so that no stream of frames can hold the worker here. */
        has_more = (size_t) received == room && node.in_flight_count < awaited;
    } while (has_more);
}

static void
handle_round(ngx_event_t *event)
{
    /* In a flood, the socket's own event may wait behind thousands of others. */
    if (node.in_flight_count > 0) {
        handle_read(node.connection->read);
    }

    node.round++;

    for (ngx_queue_t *q = node.in_flight.next; q != &node.in_flight; q = q->next) {
        ngx_http_rlnode_call_t *call = call_at(q);
        uint64_t waited_ms = (node.round - call->first_round) * node.round_ms;

        if (waited_ms >= node.conf->timeout_ms + call->announced_ms) {
            fail("timeout", 0);
            return;
        }
    }

    if (node.in_flight_count + node.queued_count > 0) {
        ngx_add_timer(&node.round_timer, node.round_ms);
    }
}

static void
handle_probe(ngx_event_t *event)
{
    ngx_add_timer(&node.probe_timer, KEEPALIVE_MS);

    if (node.in_flight_count + node.queued_count > 0) {
        return;
    }

    if (node.fault[0] && connect_to_node() != NGX_OK) {
        return;
    }

    ngx_str_t frame;
    ngx_http_rlnode_encode_probe(&frame);

    if (ngx_http_rlnode_link_submit(&frame, NULL, NULL) == NULL) {
        fail("out of memory", 0);
    }
}

static ngx_connection_t *
open_socket(void)
{
    ngx_socket_t fd = ngx_socket(AF_UNIX, SOCK_STREAM, 0);
    if (fd == -1) {
        return NULL;
    }

    ngx_connection_t *c = ngx_get_connection(fd, node.log);
    if (c == NULL) {
        (void) ngx_close_socket(fd);
        return NULL;
    }

    c->read->handler = handle_read;
    c->read->log = node.log;
    c->write->log = node.log;

    return c;
}

static ngx_int_t
connect_to_node(void)
{
    if (node.connection == NULL) {
        node.connection = open_socket();
    }

    ngx_connection_t *c = node.connection;

    if (c == NULL) {
        fail("nginx has no socket left; raise `worker_connections` or `worker_rlimit_nofile`", 0);
        return NGX_ERROR;
    }

    /* A unix socket connects at once or not at all. */
    if (ngx_nonblocking(c->fd) == -1
        || connect(c->fd, (struct sockaddr *) &node.conf->address, sizeof(node.conf->address)) == -1
        || ngx_add_event(c->read, NGX_READ_EVENT, NGX_LEVEL_EVENT) != NGX_OK)
    {
        ngx_err_t err = ngx_socket_errno;

        fail(err == NGX_EACCES ? NO_ACCESS : "connect() failed", err);
        return NGX_ERROR;
    }

    return NGX_OK;
}

static void
fail_calls(ngx_queue_t *calls)
{
    for (ngx_queue_t *q = calls->next, *next; q != calls; q = next) {
        next = q->next;
        finish(call_at(q), NULL);
    }
}

static void
fail(const char *fault, ngx_err_t err)
{
    u_char *last = node.fault + sizeof(node.fault) - 1;
    u_char *end = ngx_slprintf(node.fault, last, "%s", fault);

    if (err) {
        end = ngx_log_errno(end, last, err);
    }

    *end = '\0';

    fail_calls(&node.in_flight);
    fail_calls(&node.queued);
    node.output.len = 0;
    node.input.len = 0;

    /* The next socket opens now, because a flood may later hold all of the worker's connections. */
    ngx_http_rlnode_link_stop();
    node.connection = open_socket();

    ngx_add_timer(&node.probe_timer, RETRY_MS);
}
