/* Encodes and decodes frames, without I/O. See crates/wire/client-protocol.md. */

#include "ngx_http_rlnode.h"

#define MAGIC_AND_VERSION  "RL\1"

/* Offsets in a frame with one record: in any, in a request, and in a reply. */
enum { KIND_AT = 3, LENGTH_AT = 4, ID_AT = 8, COUNT_AT = 18, RECORD_AT = 20 };
enum { OPERATION_AT = 22, MAX_WAIT_AT = 24, KEY_LENGTH_AT = 30, FIELDS_AT = 34 };
enum { STATUS_AT = 22, FLAGS_AT = 23, NAME_LENGTH_AT = 26, DELAY_AT = 68, NAME_AT = 84 };
enum { SETTLED_TTL_AT = 85 };

enum { KIND_REQUEST = 1, KIND_REPLY = 2, KIND_NOTICE = 4 };
enum { OPERATION_PEEK = 2, OPERATION_RELEASE = 7, OPERATION_RENEW = 8 };
enum { OPERATION_FORWARD = 9, OPERATION_REPORT = 10 };
enum { STATUS_DECIDED = 0, STATUS_UNSUPPORTED = 1, STATUS_STARTING = 8 };
enum { FLAG_SETTLED = 0x08, FLAG_COUNTS_BYTES = 0x20 };
enum { EXTRA_STATUSES = 'S', EXTRA_END = 'E' };

#define DEFAULT_WAIT  0xffffffff
#define MALFORMED     "the reply is malformed"

/* The node's longest time to live is a day. */
#define TTL_MS_MAX  86400000

/* A code has two digits. A longer value is cut, so that its report fits. */
#define GRPC_STATUS_BYTES_MAX  16

/* Beyond its end it yields zeros and empty strings, so its user needs only one test, at the end. */
typedef struct {
    u_char      *pos;
    size_t       left;
    ngx_flag_t   has_failed;
} reader_t;

static u_char  buffer[RLNODE_FRAME_BYTES_MAX];

static ngx_inline void
store(u_char *pos, uint64_t number, size_t size)
{
    for (size_t i = 0; i < size; i++) {
        pos[i] = (u_char) (number >> (8 * i));
    }
}

static ngx_inline uint64_t
load(const u_char *pos, size_t size)
{
    uint64_t number = 0;

    for (size_t i = 0; i < size; i++) {
        number |= (uint64_t) pos[i] << (8 * i);
    }

    return number;
}

/* Each `put` returns the offset after its field. Beyond the buffer it only counts. */
static ngx_inline size_t
put_number(size_t at, uint64_t number, size_t size)
{
    if (at <= sizeof(buffer) - size) {
        store(buffer + at, number, size);
    }

    return at + size;
}

static ngx_inline size_t
put_bytes(size_t at, const void *bytes, size_t len)
{
    /* An empty string of nginx may have a null pointer, which memcpy must not get. */
    if (len > 0 && len <= sizeof(buffer) && at <= sizeof(buffer) - len) {
        ngx_memcpy(buffer + at, bytes, len);
    }

    return at + len;
}

static size_t
put_string(size_t at, ngx_str_t string)
{
    return put_bytes(put_number(at, string.len, 2), string.data, string.len);
}

static size_t
put_headers(size_t count_at, ngx_list_t *headers)
{
    size_t at = count_at + 2;
    ngx_uint_t count = 0;

    for (ngx_list_part_t *part = &headers->part; part; part = part->next) {
        ngx_table_elt_t *lines = part->elts;

        for (ngx_uint_t i = 0; i < part->nelts; i++) {
            at = put_string(at, lines[i].key);
            at = put_string(at, lines[i].value);
        }

        count += part->nelts;
    }

    put_number(count_at, count, 2);

    return at;
}

static size_t
begin_frame(u_char operation)
{
    ngx_memzero(buffer, FIELDS_AT);
    put_bytes(0, MAGIC_AND_VERSION, KIND_AT);
    put_number(KIND_AT, KIND_REQUEST, 1);
    put_number(COUNT_AT, 1, 2);
    put_number(OPERATION_AT, operation, 1);
    put_number(MAX_WAIT_AT, DEFAULT_WAIT, 4);

    return FIELDS_AT;
}

static ngx_int_t
end_frame(ngx_str_t *frame, size_t record_end, size_t len)
{
    if (len > sizeof(buffer)) {
        return NGX_DECLINED;
    }

    put_number(LENGTH_AT, len, 4);
    put_number(RECORD_AT, record_end - RECORD_AT, 2);
    frame->data = buffer;
    frame->len = len;

    return NGX_OK;
}

/* `error_page` and X-Accel-Redirect turn r->method_name into GET, but leave the request line. */
static ngx_str_t
method_as_sent(ngx_http_request_t *r)
{
    for (size_t i = 0; i < r->request_line.len; i++) {
        if (r->request_line.data[i] == ' ') {
            return (ngx_str_t) { i, r->request_line.data };
        }
    }

    return r->method_name;
}

ngx_int_t
ngx_http_rlnode_encode_request(ngx_str_t *frame, ngx_http_request_t *r, ngx_array_t *added,
    uint32_t wait_us)
{
    static ngx_str_t  root = ngx_string("/");

    ngx_http_core_srv_conf_t *server = ngx_http_get_module_srv_conf(r, ngx_http_core_module);

    size_t at = begin_frame(OPERATION_FORWARD);
    at = put_string(at, method_as_sent(r));
    /* A malformed request has no target, and gets here through the site's `error_page`. */
    at = put_string(at, r->unparsed_uri.len ? r->unparsed_uri : root);
    at = put_string(at, r->connection->addr_text);
    at = put_string(at, r->headers_in.server.len ? r->headers_in.server : server->server_name);

    ngx_http_rlnode_added_t *values = added->elts;
    ngx_uint_t count = 0;
    size_t count_at = at;
    at += 2;

    for (ngx_uint_t i = 0; i < added->nelts; i++) {
        ngx_str_t value;

        if (ngx_http_complex_value(r, &values[i].value, &value) != NGX_OK) {
            return NGX_ERROR;
        }

        if (value.len > 0) {
            at = put_string(at, values[i].name);
            at = put_string(at, value);
            count++;
        }
    }

    put_number(count_at, count, 2);

    at = put_headers(at, &r->headers_in.headers);
    at = put_number(at, EXTRA_STATUSES, 1);
    size_t record_end = put_number(at, EXTRA_END, 1);
    at = put_bytes(record_end, "WAIT", 4);
    at = put_number(at, wait_us, 4);

    return end_frame(frame, record_end, at);
}

/* A report always fits, because it is shorter than the reply that has brought its token. */
void
ngx_http_rlnode_encode_report(ngx_str_t *frame, ngx_str_t *token, ngx_uint_t status,
    ngx_str_t grpc_status, off_t bytes)
{
    size_t at = begin_frame(OPERATION_REPORT);
    at = put_number(at, status, 2);
    at = put_number(at, bytes, 8);
    at = put_string(at, *token);

    if (grpc_status.len > 0) {
        grpc_status.len = ngx_min(grpc_status.len, GRPC_STATUS_BYTES_MAX);
        at = put_string(at, grpc_status);
    }

    (void) end_frame(frame, at, at);
}

static void
encode_settlement(ngx_str_t *frame, u_char operation,
    const ngx_http_rlnode_reservation_t *reservation, ngx_msec_t ttl_ms)
{
    size_t at = begin_frame(operation);
    put_number(KEY_LENGTH_AT, sizeof(reservation->id), 2);
    at = put_bytes(at, reservation->id, sizeof(reservation->id));
    /* A settlement asks for nothing extra. */
    at = put_number(at, 0, 1);
    at = put_number(at, ttl_ms, 4);

    (void) end_frame(frame, at, at);
}

/* A long response needs ever fewer renewals. The node cuts the time to the limit's lease. */
void
ngx_http_rlnode_encode_renewal(ngx_str_t *frame, const ngx_http_rlnode_reservation_t *reservation)
{
    encode_settlement(frame, OPERATION_RENEW, reservation, 2 * reservation->ttl_ms);
}

void
ngx_http_rlnode_encode_release(ngx_str_t *frame, const ngx_http_rlnode_reservation_t *reservation)
{
    encode_settlement(frame, OPERATION_RELEASE, reservation, 0);
}

/* A peek spends nothing, and a node of any release answers it. */
void
ngx_http_rlnode_encode_probe(ngx_str_t *frame)
{
    size_t at = begin_frame(OPERATION_PEEK);
    put_number(KEY_LENGTH_AT, 1, 2);
    at = put_bytes(at, "-", 1);

    (void) end_frame(frame, at, at);
}

void
ngx_http_rlnode_set_id(u_char *frame, uint64_t id)
{
    store(frame + ID_AT, id, 8);
}

ngx_int_t
ngx_http_rlnode_decode_frame(ngx_http_rlnode_frame_t *frame, u_char *pos, size_t len)
{
    if (len < RECORD_AT) {
        return NGX_AGAIN;
    }

    frame->bytes.data = pos;
    frame->bytes.len = load(pos + LENGTH_AT, 4);
    frame->id = load(pos + ID_AT, 8);
    frame->is_notice = pos[KIND_AT] == KIND_NOTICE;

    /* A notice and an error are the shortest frames. */
    if (ngx_memcmp(pos, MAGIC_AND_VERSION, KIND_AT) != 0
        || frame->bytes.len < RECORD_AT + 4
        || frame->bytes.len > RLNODE_FRAME_BYTES_MAX)
    {
        return NGX_ERROR;
    }

    if (len < frame->bytes.len) {
        return NGX_AGAIN;
    }

    uint64_t wait_ms = frame->is_notice ? load(pos + RECORD_AT, 4) / 1000 : 0;
    frame->wait_ms = ngx_min(wait_ms, RLNODE_WAIT_MS_MAX);

    return NGX_OK;
}

static ngx_inline ngx_str_t
read_bytes(reader_t *reader, size_t len)
{
    if (len > reader->left) {
        reader->has_failed = 1;
        len = 0;
    }

    ngx_str_t bytes = { len, reader->pos };
    reader->pos += len;
    reader->left -= len;

    return bytes;
}

static ngx_inline ngx_uint_t
read_number(reader_t *reader)
{
    ngx_str_t bytes = read_bytes(reader, 2);

    return bytes.len ? load(bytes.data, 2) : 0;
}

static ngx_inline ngx_str_t
read_string(reader_t *reader)
{
    return read_bytes(reader, read_number(reader));
}

/* nginx sends a header as it is, so a line break in it would split the response. */
static ngx_inline ngx_str_t
read_header_text(reader_t *reader)
{
    ngx_str_t text = read_string(reader);

    if (text.len == 0 || memchr(text.data, CR, text.len) || memchr(text.data, LF, text.len)) {
        reader->has_failed = 1;
    }

    return text;
}

static ngx_msec_t
load_ttl_ms(const u_char *pos)
{
    uint64_t ttl_ms = load(pos, 4);

    return ngx_min(ttl_ms, TTL_MS_MAX);
}

static const char *
fault_of(ngx_str_t *reply)
{
    if (reply->data[KIND_AT] != KIND_REPLY) {
        return "the node refused the frame";
    }

    switch (reply->data[STATUS_AT]) {
    case STATUS_DECIDED:
        return reply->len > NAME_AT ? NULL : MALFORMED;
    case STATUS_UNSUPPORTED:
        return "the node is too old for this module; upgrade it to 0.6.0 or later, and restart it";
    case STATUS_STARTING:
        return "the node is starting";
    default:
        return "the node refused the check";
    }
}

const char *
ngx_http_rlnode_decode_answer(ngx_http_rlnode_answer_t *answer, ngx_str_t *reply, ngx_pool_t *pool)
{
    const char *fault = fault_of(reply);
    if (fault) {
        return fault;
    }

    ngx_str_t fields = { reply->len - NAME_AT, reply->data + NAME_AT };
    reader_t reader = { .pos = ngx_pstrdup(pool, &fields), .left = fields.len };
    if (reader.pos == NULL) {
        return "out of memory";
    }

    ngx_http_rlnode_answer_t found = { .status = 0 };
    uint64_t delay_ms = load(reply->data + DELAY_AT, 8) / 1000000;
    found.delay_ms = ngx_min(delay_ms, NGX_MAX_INT32_VALUE);
    found.counts_bytes = (reply->data[FLAGS_AT] & FLAG_COUNTS_BYTES) != 0;
    found.limit = read_bytes(&reader, reply->data[NAME_LENGTH_AT]);
    found.status = read_number(&reader);
    found.reason = read_string(&reader);
    found.token = read_string(&reader);
    found.body = read_string(&reader);
    found.header_count = read_number(&reader);

    ngx_flag_t is_refusal = found.status >= 400 && found.status <= 599;

    /* The two lengths of a header take four bytes. */
    if ((found.status != NGX_HTTP_OK && !is_refusal) || found.header_count > reader.left / 4) {
        return MALFORMED;
    }

    found.headers = ngx_palloc(pool, found.header_count * sizeof(ngx_keyval_t));
    if (found.headers == NULL) {
        return "out of memory";
    }

    for (ngx_uint_t i = 0; i < found.header_count; i++) {
        found.headers[i].key = read_header_text(&reader);
        found.headers[i].value = read_header_text(&reader);
    }

    /* The last fields are optional, and the frame's trailer may stand in their place. */
    size_t record_end = RECORD_AT + load(reply->data + RECORD_AT, 2);
    ngx_flag_t has_statuses = reply->len - reader.left < record_end;
    found.statuses = read_bytes(&reader, has_statuses ? 2 * read_number(&reader) : 0);

    if (reply->len - reader.left < record_end) {
        ngx_str_t id = read_bytes(&reader, sizeof(found.reservation.id));
        ngx_str_t ttl = read_bytes(&reader, 4);

        ngx_memcpy(found.reservation.id, id.data, id.len);
        found.reservation.ttl_ms = ttl.len ? load_ttl_ms(ttl.data) : 0;
    }

    if (reader.has_failed) {
        return MALFORMED;
    }

    *answer = found;

    return NULL;
}

void
ngx_http_rlnode_decode_reservation(ngx_http_rlnode_reservation_t *reservation, ngx_str_t *reply)
{
    ngx_pool_t *pool = ngx_create_pool(NGX_DEFAULT_POOL_SIZE, ngx_cycle->log);
    if (pool == NULL) {
        return;
    }

    ngx_http_rlnode_answer_t answer;

    if (ngx_http_rlnode_decode_answer(&answer, reply, pool) == NULL) {
        *reservation = answer.reservation;
    }

    ngx_destroy_pool(pool);
}

ngx_int_t
ngx_http_rlnode_decode_settled(ngx_msec_t *ttl_ms, ngx_str_t *reply)
{
    if (fault_of(reply) || reply->len < SETTLED_TTL_AT + 4
        || !(reply->data[FLAGS_AT] & FLAG_SETTLED))
    {
        return NGX_AGAIN;
    }

    *ttl_ms = load_ttl_ms(reply->data + SETTLED_TTL_AT);

    return NGX_OK;
}

ngx_flag_t
ngx_http_rlnode_counts_status(const ngx_http_rlnode_answer_t *answer, ngx_uint_t status)
{
    for (size_t at = 0; at < answer->statuses.len; at += 2) {
        if (load(answer->statuses.data + at, 2) == status) {
            return 1;
        }
    }

    return answer->statuses.len == 0;
}
