/*
 * The local limit: a fixed window for each caller, in memory that the workers share.
 *
 * A caller has one place in a table, and evicts any other from it. A collision therefore errs
 * towards admitting requests.
 */

#include "ngx_http_rlnode.h"

#include <ngx_md5.h>

#define COUNTERS  65536

typedef struct {
    uint64_t   tag;                  /* A hash of the caller and the window. */
    uint64_t   count;
} counter_t;

typedef struct {
    uint64_t   seed;                 /* It keeps callers from choosing addresses that collide. */
    counter_t  counters[COUNTERS];
} table_t;

static ngx_int_t
init_zone(ngx_shm_zone_t *zone, void *table_before_reload)
{
    table_t *table = table_before_reload;

    if (table == NULL) {
        table = ngx_slab_calloc((ngx_slab_pool_t *) zone->shm.addr, sizeof(table_t));
        if (table == NULL) {
            return NGX_ERROR;
        }

        table->seed = ngx_random();
    }

    zone->data = table;

    return NGX_OK;
}

ngx_shm_zone_t *
ngx_http_rlnode_local_add_zone(ngx_conf_t *cf)
{
    static ngx_str_t  name = ngx_string("rlnode_local_limit");

    /* The slab allocator needs some pages for itself. */
    size_t size = sizeof(table_t) + 8 * ngx_pagesize;
    ngx_shm_zone_t *zone = ngx_shared_memory_add(cf, &name, size, &ngx_http_rlnode_module);

    if (zone) {
        zone->init = init_zone;
    }

    return zone;
}

/* The bytes that name the caller. As in the node, that is its address, or the /64 of an IPv6 address. */
static ngx_str_t
caller_of(ngx_connection_t *connection)
{
#if (NGX_HAVE_INET6)
    if (connection->sockaddr->sa_family == AF_INET6) {
        struct in6_addr *address = &((struct sockaddr_in6 *) connection->sockaddr)->sin6_addr;

        /* Mapped addresses and those of NAT64 stand for IPv4 callers, who would all share one /64. */
        if (!IN6_IS_ADDR_V4MAPPED(address) && ngx_memcmp(address->s6_addr, "\x00\x64\xff\x9b", 4) != 0) {
            return (ngx_str_t) { .len = 8, .data = address->s6_addr };
        }
    }
#endif

    return connection->addr_text;
}

time_t
ngx_http_rlnode_local_count(ngx_http_rlnode_main_conf_t *conf, ngx_connection_t *connection)
{
    ngx_str_t caller = caller_of(connection);
    ngx_slab_pool_t *pool = (ngx_slab_pool_t *) conf->local_zone->shm.addr;
    table_t *table = conf->local_zone->data;
    time_t now_s = ngx_time();
    time_t window = now_s / conf->local_window_s;

    uint64_t hash[2];
    ngx_md5_t md5;
    ngx_md5_init(&md5);
    ngx_md5_update(&md5, &table->seed, sizeof(table->seed));
    ngx_md5_update(&md5, &window, sizeof(window));
    ngx_md5_update(&md5, caller.data, caller.len);
    ngx_md5_final((u_char *) hash, &md5);

    counter_t *counter = &table->counters[hash[0] % COUNTERS];

    ngx_shmtx_lock(&pool->mutex);
    uint64_t count = counter->tag == hash[1] ? counter->count + 1 : 1;
    *counter = (counter_t) { .tag = hash[1], .count = count };
    ngx_shmtx_unlock(&pool->mutex);

    if (count <= (uint64_t) conf->local_limit) {
        return 0;
    }

    return conf->local_window_s - now_s % conf->local_window_s;
}
