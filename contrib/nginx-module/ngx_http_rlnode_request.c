/* Takes a request through its check, its refusal or delay, and the reports of its response. */

#include "ngx_http_rlnode.h"

#define WARNING_PERIOD_S  10
#define HEAD_TOO_LARGE    431
#define OVERLOADED        "too many checks are waiting"

#define PROBLEM(status, title) \
    "{\"type\":\"about:blank\",\"title\":\"" title "\",\"status\":" #status "}\n"

enum { FAMILY_LEGACY = 1, FAMILY_STANDARD = 2, FAMILY_RETRY = 4 };

typedef struct {
    ngx_http_request_t        *request;
    ngx_http_rlnode_call_t    *call;          /* Set while the request waits for the node. */
    ngx_http_rlnode_answer_t   answer;        /* The node's, or else the module's own. */
    ngx_http_rlnode_slots_t   *slots;         /* Set until the response has ended. */
    ngx_str_t                  verdict;
    ngx_keyval_t               retry_after;   /* The header of the module's own answer. */
    u_char                     retry_after_text[NGX_TIME_T_LEN];
    off_t                      reported_bytes;
    unsigned                   is_enforced:1;
    unsigned                   is_head_reported:1;
    unsigned                   has_last_buffer:1;
} check_t;

static ngx_http_output_header_filter_pt  next_header_filter;
static ngx_http_output_body_filter_pt    next_body_filter;

static void
release_slots(check_t *check)
{
    if (check->slots) {
        ngx_http_rlnode_slots_release(check->slots);
        check->slots = NULL;
    }
}

static void
clean_up(void *data)
{
    check_t *check = data;

    if (check->call) {
        ngx_http_rlnode_link_cancel(check->call, ngx_http_rlnode_slots_release_unwanted);
    }

    release_slots(check);
}

/* An internal redirect clears the modules' contexts, but keeps the pool with its cleanups. */
static check_t *
find_check(ngx_http_request_t *r)
{
    for (ngx_pool_cleanup_t *cleanup = r->pool->cleanup; cleanup; cleanup = cleanup->next) {
        if (cleanup->handler == clean_up) {
            return cleanup->data;
        }
    }

    return NULL;
}

static void
count_unanswered(ngx_http_request_t *r, const char *fault)
{
    static ngx_uint_t  count;
    static time_t      warns_at_s;

    ngx_http_rlnode_main_conf_t *conf = ngx_http_get_module_main_conf(r, ngx_http_rlnode_module);

    count++;

    if (ngx_time() >= warns_at_s) {
        ngx_log_error(NGX_LOG_ERR, r->connection->log, 0,
                      "rlnode: no answer: %s (unix:%V); requests since the last such line: %ui",
                      fault, &conf->socket, count);
        count = 0;
        warns_at_s = ngx_time() + WARNING_PERIOD_S;
    }
}

/* Decides a request that the node has not decided. */
static void
fall_back(check_t *check, const char *fault, ngx_uint_t mode)
{
    ngx_http_request_t *r = check->request;
    ngx_http_rlnode_main_conf_t *conf = ngx_http_get_module_main_conf(r, ngx_http_rlnode_module);
    time_t retry_after_s = 0;

    count_unanswered(r, fault);
    ngx_str_set(&check->verdict, "silent");

    if (mode == RLNODE_FAIL_LOCAL) {
        retry_after_s = ngx_http_rlnode_local_count(conf, r->connection);
    }

    if (mode == RLNODE_FAIL_CLOSED) {
        retry_after_s = 1;
        check->answer.status = NGX_HTTP_SERVICE_UNAVAILABLE;
        ngx_str_set(&check->answer.body, PROBLEM(503, "Service Unavailable"));

    } else if (retry_after_s > 0) {
        check->answer.status = NGX_HTTP_TOO_MANY_REQUESTS;
        ngx_str_set(&check->answer.body, PROBLEM(429, "Too Many Requests"));

    } else {
        check->answer.status = NGX_HTTP_OK;
        return;
    }

    u_char *text = check->retry_after_text;
    ngx_str_set(&check->retry_after.key, "Retry-After");
    check->retry_after.value.data = text;
    check->retry_after.value.len = ngx_sprintf(text, "%T", retry_after_s) - text;
    check->answer.headers = &check->retry_after;
    check->answer.header_count = 1;
}

static void
handle_reply(void *data, ngx_str_t *reply, const char *fault)
{
    check_t *check = data;
    ngx_http_request_t *r = check->request;
    ngx_http_rlnode_loc_conf_t *location = ngx_http_get_module_loc_conf(r, ngx_http_rlnode_module);

    check->call = NULL;

    if (reply) {
        fault = ngx_http_rlnode_decode_answer(&check->answer, reply, r->pool);
    }

    if (fault) {
        fall_back(check, fault, location->failure_mode);
    } else if (check->answer.status == NGX_HTTP_OK) {
        ngx_str_set(&check->verdict, "allowed");
        ngx_str_null(&check->answer.reason);
        check->slots = ngx_http_rlnode_slots_hold(&check->answer.reservation);
    } else {
        ngx_str_set(&check->verdict, "denied");
    }

    ngx_post_event(r->connection->write, &ngx_posted_events);
}

/* Returns a check that has either a call or an answer, or NULL after an error of nginx. */
static check_t *
start_check(ngx_http_request_t *r, ngx_http_rlnode_loc_conf_t *location)
{
    ngx_http_rlnode_main_conf_t *conf = ngx_http_get_module_main_conf(r, ngx_http_rlnode_module);

    ngx_str_t frame;
    ngx_int_t rc = ngx_http_rlnode_encode_request(&frame, r, &location->added, conf->wait_us);
    if (rc == NGX_ERROR) {
        return NULL;
    }

    ngx_pool_cleanup_t *cleanup = ngx_pool_cleanup_add(r->pool, sizeof(check_t));
    if (cleanup == NULL) {
        return NULL;
    }

    check_t *check = cleanup->data;
    *check = (check_t) { .request = r };
    cleanup->handler = clean_up;

    if (rc == NGX_DECLINED) {
        ngx_str_set(&check->verdict, "denied");
        check->answer.status = HEAD_TOO_LARGE;
        ngx_str_set(&check->answer.body, PROBLEM(431, "Request Header Fields Too Large"));
        return check;
    }

    const char *fault = ngx_http_rlnode_link_fault();
    if (fault) {
        fall_back(check, fault, location->failure_mode);
        return check;
    }

    check->call = ngx_http_rlnode_link_submit(&frame, handle_reply, check);
    if (check->call == NULL) {
        /* Callers can fill the queue, so a full one must not fail open. */
        fall_back(check, OVERLOADED, RLNODE_FAIL_CLOSED);
    }

    return check;
}

/* The write handler of a request that waits. The caller's socket may also call it, at any time. */
static void
resume(ngx_http_request_t *r)
{
    check_t *check = find_check(r);

    if ((check && check->call) || r->connection->write->delayed) {
        if (ngx_handle_write_event(r->connection->write, 0) != NGX_OK) {
            ngx_http_finalize_request(r, NGX_ERROR);
        }

        return;
    }

    if (r->read_event_handler == ngx_http_test_reading) {
        r->read_event_handler = ngx_http_block_reading;
    }

    r->write_event_handler = ngx_http_core_run_phases;
    ngx_http_core_run_phases(r);
}

/*
 * A caller who hangs up ends its delay. During the short wait for the node nobody looks for that,
 * so that a caller who has only closed its sending side is served as it is without the module.
 */
static ngx_int_t
delay(ngx_http_request_t *r, ngx_msec_t delay_ms)
{
    ngx_connection_t *c = r->connection;

    if (c->read->ready || c->error) {
        ngx_post_event(c->read, &ngx_posted_events);
    } else if (ngx_handle_read_event(c->read, 0) != NGX_OK) {
        return NGX_HTTP_INTERNAL_SERVER_ERROR;
    }

    r->read_event_handler = ngx_http_test_reading;
    r->write_event_handler = resume;
    c->write->delayed = 1;
    ngx_add_timer(c->write, delay_ms);

    return NGX_AGAIN;
}

static ngx_int_t
send_refusal(ngx_http_request_t *r, ngx_http_rlnode_answer_t *answer)
{
    static ngx_str_t  type = ngx_string("application/problem+json");

    ngx_http_complex_value_t body = { .value = answer->body };

    /* An `error_page` that has led here would otherwise impose its status. */
    r->err_status = answer->status;
    /* Like nginx's own refusals, this one does not invite the body with `100 Continue`. */
    r->expect_tested = 1;
    ngx_http_finalize_request(r, ngx_http_send_response(r, answer->status, &type, &body));

    return NGX_DONE;
}

/* nginx calls this again after each wait, and after each internal redirect. */
static ngx_int_t
handle_preaccess(ngx_http_request_t *r)
{
    ngx_http_rlnode_loc_conf_t *location = ngx_http_get_module_loc_conf(r, ngx_http_rlnode_module);

    /* A `post_action` runs when the caller already has its response. */
    if (!location->is_on || r != r->main || r->post_action) {
        return NGX_DECLINED;
    }

    check_t *check = find_check(r);

    if (check == NULL) {
        check = start_check(r, location);
        if (check == NULL) {
            return NGX_HTTP_INTERNAL_SERVER_ERROR;
        }
    }

    if (check->call) {
        r->write_event_handler = resume;
        return NGX_AGAIN;
    }

    if (check->is_enforced) {
        return NGX_DECLINED;
    }

    check->is_enforced = 1;
    ngx_http_rlnode_answer_t *answer = &check->answer;

    if (answer->status != NGX_HTTP_OK) {
        return location->uses_error_pages ? (ngx_int_t) answer->status : send_refusal(r, answer);
    }

    return answer->delay_ms > 0 ? delay(r, answer->delay_ms) : NGX_DECLINED;
}

static ngx_inline ngx_flag_t
starts_with(ngx_str_t *name, char *prefix)
{
    size_t len = ngx_strlen(prefix);

    return name->len >= len && ngx_strncasecmp(name->data, (u_char *) prefix, len) == 0;
}

static ngx_uint_t
family_of(ngx_str_t *name)
{
    if (starts_with(name, "X-RateLimit-")) {
        return FAMILY_LEGACY;
    }

    if (starts_with(name, "RateLimit")) {
        return FAMILY_STANDARD;
    }

    return starts_with(name, "Retry-After") ? FAMILY_RETRY : 0;
}

/* Adds the answer's headers, except for a family that the response has already. */
static ngx_int_t
add_headers(ngx_list_t *headers, ngx_http_rlnode_answer_t *answer)
{
    ngx_uint_t present = 0;

    for (ngx_list_part_t *part = &headers->part; part; part = part->next) {
        ngx_table_elt_t *lines = part->elts;

        for (ngx_uint_t i = 0; i < part->nelts; i++) {
            present |= lines[i].hash ? family_of(&lines[i].key) : 0;
        }
    }

    for (ngx_uint_t i = 0; i < answer->header_count; i++) {
        ngx_keyval_t *header = &answer->headers[i];

        if (present && (present & family_of(&header->key))) {
            continue;
        }

        ngx_table_elt_t *line = ngx_list_push(headers);
        if (line == NULL) {
            return NGX_ERROR;
        }

        *line = (ngx_table_elt_t) { .hash = 1, .key = header->key, .value = header->value };
    }

    return NGX_OK;
}

/* A refusal concerns one caller, so a cache in front must not serve it to others. */
static ngx_int_t
forbid_storing(ngx_list_t *headers)
{
    ngx_table_elt_t *line = ngx_list_push(headers);
    if (line == NULL) {
        return NGX_ERROR;
    }

    *line = (ngx_table_elt_t) {
        .hash = 1, .key = ngx_string("Cache-Control"), .value = ngx_string("no-store")
    };

    return NGX_OK;
}

static ngx_uint_t
status_of(ngx_http_request_t *r)
{
    ngx_uint_t status = r->err_status ? r->err_status : r->headers_out.status;
    ngx_table_elt_t *challenge = r->headers_out.www_authenticate;
    /* With `satisfy any`, the challenge is also set while `auth_request` has yet to decide. */
    ngx_flag_t is_in_auth_delay = challenge && challenge->hash && r->connection->write->delayed;

    /* A guesser who hangs up during `auth_delay` has learnt that its password is wrong. */
    if (status == NGX_HTTP_CLIENT_CLOSED_REQUEST && is_in_auth_delay) {
        return NGX_HTTP_UNAUTHORIZED;
    }

    return status;
}

/* The value of `grpc-status` in the response's head. It is empty without that header. */
static ngx_str_t
grpc_status_of(ngx_http_request_t *r)
{
    static char  name[] = "grpc-status";

    for (ngx_list_part_t *part = &r->headers_out.headers.part; part; part = part->next) {
        ngx_table_elt_t *lines = part->elts;

        for (ngx_uint_t i = 0; i < part->nelts; i++) {
            ngx_str_t *key = &lines[i].key;

            if (lines[i].hash && key->len == sizeof(name) - 1 && starts_with(key, name)) {
                return lines[i].value;
            }
        }
    }

    return (ngx_str_t) ngx_null_string;
}

static void
report(check_t *check, off_t bytes)
{
    ngx_http_request_t *r = check->request;
    ngx_uint_t status = status_of(r);
    ngx_str_t grpc_status = grpc_status_of(r);
    ngx_str_t frame;

    /* Only the node knows which status a gRPC failure counts as. */
    if (grpc_status.len == 0 && !ngx_http_rlnode_counts_status(&check->answer, status)) {
        return;
    }

    const char *fault = ngx_http_rlnode_link_fault();
    if (fault) {
        count_unanswered(r, fault);
        return;
    }

    ngx_http_rlnode_encode_report(&frame, &check->answer.token, status, grpc_status, bytes);

    if (ngx_http_rlnode_link_submit(&frame, NULL, NULL) == NULL) {
        count_unanswered(r, OVERLOADED);
    }
}

static void
report_head(check_t *check)
{
    if (check->answer.token.len > 0 && !check->is_head_reported) {
        check->is_head_reported = 1;
        report(check, 0);
    }
}

static void
report_bytes(check_t *check)
{
    ngx_http_request_t *r = check->request;
    off_t bytes = r->connection->sent - (off_t) r->header_size - check->reported_bytes;

    if (check->answer.counts_bytes && bytes > 0) {
        check->reported_bytes += bytes;
        report(check, bytes);
    }
}

static ngx_int_t
filter_header(ngx_http_request_t *r)
{
    check_t *check = r == r->main ? find_check(r) : NULL;

    if (check == NULL) {
        return next_header_filter(r);
    }

    if (add_headers(&r->headers_out.headers, &check->answer) != NGX_OK) {
        return NGX_ERROR;
    }

    if (check->answer.status > NGX_HTTP_OK && forbid_storing(&r->headers_out.headers) != NGX_OK) {
        return NGX_ERROR;
    }

    /* A later filter may still change the status, as that for ranges does. */
    ngx_int_t rc = next_header_filter(r);

    /* The log phase is too late, because a caller can put it off by withholding its body. */
    if (rc < NGX_HTTP_SPECIAL_RESPONSE) {
        report_head(check);
    }

    /* No body filter runs for HEAD or 304, and a `mirror` can keep the request for long. */
    if (r->header_only) {
        release_slots(check);
    }

    return rc;
}

/* Reports the bytes and the end once the last byte has left, for the same reason. */
static ngx_int_t
filter_body(ngx_http_request_t *r, ngx_chain_t *in)
{
    check_t *check = r == r->main ? find_check(r) : NULL;

    if (check == NULL || !(check->answer.counts_bytes || check->slots)) {
        return next_body_filter(r, in);
    }

    for (ngx_chain_t *cl = in; cl; cl = cl->next) {
        check->has_last_buffer |= cl->buf->last_buf;
    }

    ngx_int_t rc = next_body_filter(r, in);

    if (check->has_last_buffer && !r->buffered && !r->postponed && !r->connection->buffered) {
        report_bytes(check);
        release_slots(check);
    }

    return rc;
}

static ngx_int_t
handle_log(ngx_http_request_t *r)
{
    check_t *check = r == r->main ? find_check(r) : NULL;

    if (check == NULL) {
        return NGX_OK;
    }

    /* A request can end before its response does, or without one. */
    report_head(check);
    report_bytes(check);

    return NGX_OK;
}

static ngx_flag_t
has_limit_conn(ngx_cycle_t *cycle)
{
    for (ngx_uint_t i = 0; cycle->modules[i]; i++) {
        if (ngx_strcmp(cycle->modules[i]->name, "ngx_http_limit_conn_module") == 0) {
            return 1;
        }
    }

    return 0;
}

ngx_int_t
ngx_http_rlnode_add_handlers(ngx_conf_t *cf)
{
    ngx_http_core_main_conf_t *core = ngx_http_conf_get_module_main_conf(cf, ngx_http_core_module);

    /* This phase precedes authentication, and has no say in `satisfy any`. */
    ngx_array_t *preaccess = &core->phases[NGX_HTTP_PREACCESS_PHASE].handlers;
    ngx_http_handler_pt *log = ngx_array_push(&core->phases[NGX_HTTP_LOG_PHASE].handlers);

    if (log == NULL || ngx_array_push(preaccess) == NULL) {
        return NGX_ERROR;
    }

    /*
     * nginx runs a phase's handlers from last to first, and `limit_conn` registers the first one.
     * The check must follow a location's `real_ip`. It must precede `limit_conn`, or all requests
     * of a page would hold a slot at once while they wait for the node.
     */
    ngx_uint_t at = has_limit_conn(cf->cycle) ? 1 : 0;
    ngx_http_handler_pt *handlers = preaccess->elts;
    ngx_memmove(handlers + at + 1, handlers + at, (preaccess->nelts - at - 1) * sizeof(*handlers));
    handlers[at] = handle_preaccess;

    *log = handle_log;

    next_header_filter = ngx_http_top_header_filter;
    ngx_http_top_header_filter = filter_header;
    next_body_filter = ngx_http_top_body_filter;
    ngx_http_top_body_filter = filter_body;

    return NGX_OK;
}

static ngx_int_t
read_variable(ngx_http_request_t *r, ngx_http_variable_value_t *value, uintptr_t offset)
{
    check_t *check = find_check(r);
    ngx_str_t *text = check ? (ngx_str_t *) ((u_char *) check + offset) : NULL;

    *value = ngx_http_variable_null_value;
    value->no_cacheable = 1;

    if (text && text->len > 0) {
        value->data = text->data;
        value->len = text->len;
    }

    return NGX_OK;
}

ngx_int_t
ngx_http_rlnode_add_variables(ngx_conf_t *cf)
{
    static ngx_http_variable_t  variables[] = {
        { .name = ngx_string("rlnode_verdict"), .data = offsetof(check_t, verdict) },
        { .name = ngx_string("rlnode_limit"), .data = offsetof(check_t, answer.limit) },
        { .name = ngx_string("rlnode_reason"), .data = offsetof(check_t, answer.reason) },
        ngx_http_null_variable
    };

    for (ngx_http_variable_t *v = variables; v->name.len > 0; v++) {
        /* The other recipes define these names too, and loading the module must not break them. */
        ngx_http_variable_t *added = ngx_http_add_variable(cf, &v->name, NGX_HTTP_VAR_CHANGEABLE);
        if (added == NULL) {
            return NGX_ERROR;
        }

        added->get_handler = read_variable;
        added->data = v->data;
    }

    return NGX_OK;
}

void
ngx_http_rlnode_warn_of_other_recipe(ngx_conf_t *cf)
{
    static ngx_str_t  name = ngx_string("rlnode_verdict");

    ngx_http_variable_t *verdict = ngx_http_add_variable(cf, &name, NGX_HTTP_VAR_CHANGEABLE);

    if (verdict && verdict->get_handler != read_variable) {
        ngx_log_error(NGX_LOG_WARN, cf->log, 0,
                      "rlnode: another recipe hides the module's $rlnode_verdict, and may count "
                      "requests a second time; remove its \"include\"");
    }
}
