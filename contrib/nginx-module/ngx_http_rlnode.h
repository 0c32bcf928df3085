/*
 * Forwards nginx's requests to a node, which reads them, and reports their responses. The module
 * interprets nothing that a caller sends. See docs/connect/recipes/nginx-module.md.
 */

#ifndef NGX_HTTP_RLNODE_H
#define NGX_HTTP_RLNODE_H

#include <ngx_config.h>
#include <ngx_core.h>
#include <ngx_http.h>

/* ngx_http_rlnode_module.c: the directives. */

enum { RLNODE_FAIL_LOCAL, RLNODE_FAIL_OPEN, RLNODE_FAIL_CLOSED };

typedef struct {
    ngx_flag_t                 is_used;       /* Some block has `rlnode on`. */
    ngx_str_t                  socket;
    struct sockaddr_un         address;
    ngx_msec_t                 timeout_ms;
    uint32_t                   wait_us;       /* How long the node may wait for its peers. */
    ngx_int_t                  local_limit;
    time_t                     local_window_s;
    ngx_shm_zone_t            *local_zone;
} ngx_http_rlnode_main_conf_t;

typedef struct {
    ngx_str_t                  name;          /* As the node knows it, such as `attr.plan`. */
    ngx_http_complex_value_t   value;
} ngx_http_rlnode_added_t;

typedef struct {
    ngx_flag_t                 is_on;
    ngx_flag_t                 uses_error_pages;
    ngx_uint_t                 failure_mode;
    ngx_array_t                added;         /* of ngx_http_rlnode_added_t */
} ngx_http_rlnode_loc_conf_t;

extern ngx_module_t  ngx_http_rlnode_module;

/* ngx_http_rlnode_request.c: the handlers and variables. */

ngx_int_t ngx_http_rlnode_add_variables(ngx_conf_t *cf);
ngx_int_t ngx_http_rlnode_add_handlers(ngx_conf_t *cf);
void ngx_http_rlnode_warn_of_other_recipe(ngx_conf_t *cf);

/* ngx_http_rlnode_link.c: the worker's connection. A fault is a text that says what went wrong. */

typedef struct ngx_http_rlnode_call_s  ngx_http_rlnode_call_t;

/* Gets either a reply, which lasts until it returns, or a fault. It must not call the link. */
typedef void (*ngx_http_rlnode_reply_pt)(void *data, ngx_str_t *reply, const char *fault);

void ngx_http_rlnode_link_start(ngx_http_rlnode_main_conf_t *conf, ngx_cycle_t *cycle);
void ngx_http_rlnode_link_stop(void);

/* Returns the fault while the node is silent, and otherwise NULL. */
const char *ngx_http_rlnode_link_fault(void);

/*
 * Queues a copy of the frame on a link without a fault. Returns NULL if there is no room. The call
 * lasts until its handler has run, once and from a later event. The handler may be NULL.
 */
ngx_http_rlnode_call_t *ngx_http_rlnode_link_submit(ngx_str_t *frame,
    ngx_http_rlnode_reply_pt handler, void *data);

/* Drops a call that is still queued. Otherwise `late_handler` gets its reply, without any data. */
void ngx_http_rlnode_link_cancel(ngx_http_rlnode_call_t *call,
    ngx_http_rlnode_reply_pt late_handler);

/* ngx_http_rlnode_frame.c: the codec. An encoded frame lasts until the next one is encoded. */

#define RLNODE_FRAME_BYTES_MAX  65507
#define RLNODE_WAIT_MS_MAX      1000
#define RLNODE_WAIT_ANNOUNCED   0xffffffff

typedef struct {
    ngx_str_t                  bytes;
    uint64_t                   id;
    ngx_flag_t                 is_notice;
    ngx_msec_t                 wait_ms;       /* What a notice announces. */
} ngx_http_rlnode_frame_t;

typedef struct {
    u_char                     id[16];
    ngx_msec_t                 ttl_ms;        /* 0 if there is no reservation. */
} ngx_http_rlnode_reservation_t;

typedef struct {
    ngx_uint_t                 status;
    ngx_msec_t                 delay_ms;
    ngx_str_t                  limit;
    ngx_str_t                  reason;
    ngx_str_t                  body;
    ngx_str_t                  token;         /* Empty unless the node wants a report. */
    ngx_str_t                  statuses;      /* Those that count, in two bytes each. Empty for all. */
    ngx_flag_t                 counts_bytes;
    ngx_keyval_t              *headers;
    ngx_uint_t                 header_count;
    ngx_http_rlnode_reservation_t  reservation;
} ngx_http_rlnode_answer_t;

/* Returns NGX_DECLINED if the frame would be too long. */
ngx_int_t ngx_http_rlnode_encode_request(ngx_str_t *frame, ngx_http_request_t *r,
    ngx_array_t *added, uint32_t wait_us);
ngx_flag_t ngx_http_rlnode_counts_status(const ngx_http_rlnode_answer_t *answer, ngx_uint_t status);
void ngx_http_rlnode_encode_report(ngx_str_t *frame, ngx_str_t *token, ngx_uint_t status,
    ngx_str_t grpc_status, off_t bytes);
void ngx_http_rlnode_encode_renewal(ngx_str_t *frame,
    const ngx_http_rlnode_reservation_t *reservation);
void ngx_http_rlnode_encode_release(ngx_str_t *frame,
    const ngx_http_rlnode_reservation_t *reservation);
void ngx_http_rlnode_encode_probe(ngx_str_t *frame);
void ngx_http_rlnode_set_id(u_char *frame, uint64_t id);

/* Finds the first frame. Returns NGX_AGAIN if it is incomplete, and NGX_ERROR if it is none. */
ngx_int_t ngx_http_rlnode_decode_frame(ngx_http_rlnode_frame_t *frame, u_char *pos, size_t len);

/* Copies the answer into the pool. Otherwise returns a fault, and leaves `answer` as it is. */
const char *ngx_http_rlnode_decode_answer(ngx_http_rlnode_answer_t *answer, ngx_str_t *reply,
    ngx_pool_t *pool);

/* Reads only the reservation of an answer. Without one, it leaves `reservation` as it is. */
void ngx_http_rlnode_decode_reservation(ngx_http_rlnode_reservation_t *reservation,
    ngx_str_t *reply);

/* Reads the time to live that is left, which may be 0. Returns NGX_AGAIN if nothing was settled. */
ngx_int_t ngx_http_rlnode_decode_settled(ngx_msec_t *ttl_ms, ngx_str_t *reply);

/* ngx_http_rlnode_slots.c: a request's places in the concurrency limits. */

typedef struct ngx_http_rlnode_slots_s  ngx_http_rlnode_slots_t;

/* Renews the reservation from now on. Returns NULL without one, or without memory. */
ngx_http_rlnode_slots_t *ngx_http_rlnode_slots_hold(
    const ngx_http_rlnode_reservation_t *reservation);

/* Takes over `slots`. It calls the link. */
void ngx_http_rlnode_slots_release(ngx_http_rlnode_slots_t *slots);

/* The handler for the answer to a request that has ended meanwhile. */
void ngx_http_rlnode_slots_release_unwanted(void *data, ngx_str_t *reply, const char *fault);

/* ngx_http_rlnode_local.c: the limit that applies while the node is silent. */

ngx_shm_zone_t *ngx_http_rlnode_local_add_zone(ngx_conf_t *cf);

/* Counts a request. Returns 0 if it may pass, and otherwise the seconds until the next window. */
time_t ngx_http_rlnode_local_count(ngx_http_rlnode_main_conf_t *conf, ngx_connection_t *connection);

#endif
