/*
 * Renews the slots of a request while it lasts, and releases them afterwards.
 *
 * The node frees slots that nobody renews, so those of a dead worker need no release.
 */

#include "ngx_http_rlnode.h"

/* A renewal is due after this part of the time to live. The rest is for a node that restarts. */
#define RENEWALS_PER_TTL  3
#define RETRY_MS          100

/* It outlives its request until the node has the release, or at most until it expires. */
struct ngx_http_rlnode_slots_s {
    ngx_http_rlnode_reservation_t  reservation;
    ngx_msec_t                     expires_at_ms;
    ngx_event_t                    event;
    /* nginx's debug log reads a timer's data as a connection. */
    ngx_connection_t               none;
    unsigned                       has_ended:1;      /* The request is gone. */
    unsigned                       is_gone:1;        /* The node no longer holds the slots. */
    unsigned                       is_calling:1;
    unsigned                       is_releasing:1;
};

static void handle_event(ngx_event_t *event);

static void
plan_renewal(ngx_http_rlnode_slots_t *slots)
{
    ngx_msec_t ttl_ms = slots->reservation.ttl_ms;

    slots->expires_at_ms = ngx_current_msec + ttl_ms;
    ngx_add_timer(&slots->event, ngx_max(ttl_ms / RENEWALS_PER_TTL, 1));
}

ngx_http_rlnode_slots_t *
ngx_http_rlnode_slots_hold(const ngx_http_rlnode_reservation_t *reservation)
{
    if (reservation->ttl_ms == 0) {
        return NULL;
    }

    ngx_http_rlnode_slots_t *slots = ngx_calloc(sizeof(*slots), ngx_cycle->log);
    if (slots == NULL) {
        return NULL;
    }

    slots->reservation = *reservation;
    slots->none.fd = -1;
    slots->none.data = slots;
    slots->event.handler = handle_event;
    slots->event.data = &slots->none;
    slots->event.log = ngx_cycle->log;
    /* After a reload, the requests and the calls keep the old worker, and a silent node does not. */
    slots->event.cancelable = 1;
    plan_renewal(slots);

    return slots;
}

static void
handle_reply(void *data, ngx_str_t *reply, const char *fault)
{
    ngx_http_rlnode_slots_t *slots = data;
    ngx_msec_t ttl_ms = 0;

    slots->is_calling = 0;

    if (reply == NULL || ngx_http_rlnode_decode_settled(&ttl_ms, reply) != NGX_OK) {
        ngx_add_timer(&slots->event, RETRY_MS);
        return;
    }

    slots->is_gone = slots->is_releasing || ttl_ms == 0;

    if (slots->has_ended) {
        ngx_post_event(&slots->event, &ngx_posted_events);
    } else if (!slots->is_gone) {
        slots->reservation.ttl_ms = ttl_ms;
        plan_renewal(slots);
    }
}

/* Takes the next step. The event is neither set nor posted, and no call is under way. */
static void
advance(ngx_http_rlnode_slots_t *slots)
{
    slots->is_gone |= (ngx_msec_int_t) (ngx_current_msec - slots->expires_at_ms) >= 0;

    if (slots->is_gone) {
        if (slots->has_ended) {
            ngx_free(slots);
        }

        return;
    }

    ngx_str_t frame;
    slots->is_releasing = slots->has_ended;

    if (slots->is_releasing) {
        ngx_http_rlnode_encode_release(&frame, &slots->reservation);
    } else {
        ngx_http_rlnode_encode_renewal(&frame, &slots->reservation);
    }

    slots->is_calling = ngx_http_rlnode_link_fault() == NULL
                        && ngx_http_rlnode_link_submit(&frame, handle_reply, slots) != NULL;

    if (!slots->is_calling) {
        ngx_add_timer(&slots->event, RETRY_MS);
    }
}

static void
handle_event(ngx_event_t *event)
{
    ngx_connection_t *none = event->data;

    advance(none->data);
}

/* Returns whether the next step is due. Otherwise the reply to a renewal takes it. */
static ngx_flag_t
end(ngx_http_rlnode_slots_t *slots)
{
    slots->has_ended = 1;

    if (slots->event.timer_set) {
        ngx_del_timer(&slots->event);
    }

    return !slots->is_calling;
}

/* The release must precede the check of the caller's next request, so it is not posted. */
void
ngx_http_rlnode_slots_release(ngx_http_rlnode_slots_t *slots)
{
    if (end(slots)) {
        advance(slots);
    }
}

void
ngx_http_rlnode_slots_release_unwanted(void *data, ngx_str_t *reply, const char *fault)
{
    ngx_http_rlnode_reservation_t reservation = { .ttl_ms = 0 };

    if (reply) {
        ngx_http_rlnode_decode_reservation(&reservation, reply);
    }

    ngx_http_rlnode_slots_t *slots = ngx_http_rlnode_slots_hold(&reservation);

    if (slots && end(slots)) {
        ngx_post_event(&slots->event, &ngx_posted_events);
    }
}
