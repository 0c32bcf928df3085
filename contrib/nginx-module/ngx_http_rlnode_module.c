/* Declares the module, and reads its directives. */

#include "ngx_http_rlnode.h"

#define DEFAULT_SOCKET          "/run/rlnode/rlnode.sock"
#define DEFAULT_TIMEOUT_MS      500
#define DEFAULT_LOCAL_LIMIT     1000
#define DEFAULT_LOCAL_WINDOW_S  10
/* The node's bounds for the name of an attribute or a unit, and for the costs of a request. */
#define NAME_BYTES_MAX          64
#define COSTS_MAX               4

#define ANY_BLOCK  (NGX_HTTP_MAIN_CONF | NGX_HTTP_SRV_CONF | NGX_HTTP_LOC_CONF)

static char *note_use(ngx_conf_t *cf, void *post, void *field);
static char *set_value(ngx_conf_t *cf, ngx_command_t *cmd, void *conf);
static char *set_cost(ngx_conf_t *cf, ngx_command_t *cmd, void *conf);
static char *set_attribute(ngx_conf_t *cf, ngx_command_t *cmd, void *conf);
static char *set_socket(ngx_conf_t *cf, ngx_command_t *cmd, void *conf);
static char *check_timeout(ngx_conf_t *cf, void *post, void *field);
static char *set_local_limit(ngx_conf_t *cf, ngx_command_t *cmd, void *conf);
static void *create_main_conf(ngx_conf_t *cf);
static char *init_main_conf(ngx_conf_t *cf, void *conf);
static void *create_loc_conf(ngx_conf_t *cf);
static char *merge_loc_conf(ngx_conf_t *cf, void *parent, void *child);
static ngx_int_t init_http(ngx_conf_t *cf);
static ngx_int_t init_process(ngx_cycle_t *cycle);
static void exit_process(ngx_cycle_t *cycle);

static ngx_conf_post_t  use_post = { note_use };
static ngx_conf_post_t  timeout_post = { check_timeout };

static ngx_conf_enum_t  failure_modes[] = {
    { ngx_string("local"), RLNODE_FAIL_LOCAL },
    { ngx_string("open"), RLNODE_FAIL_OPEN },
    { ngx_string("closed"), RLNODE_FAIL_CLOSED },
    { ngx_null_string, 0 }
};

static ngx_command_t  commands[] = {
    { ngx_string("rlnode"), ANY_BLOCK | NGX_CONF_FLAG, ngx_conf_set_flag_slot,
      NGX_HTTP_LOC_CONF_OFFSET, offsetof(ngx_http_rlnode_loc_conf_t, is_on), &use_post },

    { ngx_string("rlnode_key"), ANY_BLOCK | NGX_CONF_TAKE1, set_value,
      NGX_HTTP_LOC_CONF_OFFSET, 0, "key" },

    { ngx_string("rlnode_endpoint"), ANY_BLOCK | NGX_CONF_TAKE1, set_value,
      NGX_HTTP_LOC_CONF_OFFSET, 0, "endpoint" },

    { ngx_string("rlnode_cost"), ANY_BLOCK | NGX_CONF_TAKE12, set_cost,
      NGX_HTTP_LOC_CONF_OFFSET, 0, NULL },

    { ngx_string("rlnode_attribute"), ANY_BLOCK | NGX_CONF_TAKE2, set_attribute,
      NGX_HTTP_LOC_CONF_OFFSET, 0, NULL },

    { ngx_string("rlnode_failure_mode"), ANY_BLOCK | NGX_CONF_TAKE1, ngx_conf_set_enum_slot,
      NGX_HTTP_LOC_CONF_OFFSET, offsetof(ngx_http_rlnode_loc_conf_t, failure_mode), failure_modes },

    { ngx_string("rlnode_error_pages"), ANY_BLOCK | NGX_CONF_FLAG, ngx_conf_set_flag_slot,
      NGX_HTTP_LOC_CONF_OFFSET, offsetof(ngx_http_rlnode_loc_conf_t, uses_error_pages), NULL },

    { ngx_string("rlnode_socket"), NGX_HTTP_MAIN_CONF | NGX_CONF_TAKE1, set_socket,
      NGX_HTTP_MAIN_CONF_OFFSET, 0, NULL },

    { ngx_string("rlnode_timeout"), NGX_HTTP_MAIN_CONF | NGX_CONF_TAKE1, ngx_conf_set_msec_slot,
      NGX_HTTP_MAIN_CONF_OFFSET, offsetof(ngx_http_rlnode_main_conf_t, timeout_ms), &timeout_post },

    { ngx_string("rlnode_local_limit"), NGX_HTTP_MAIN_CONF | NGX_CONF_TAKE2, set_local_limit,
      NGX_HTTP_MAIN_CONF_OFFSET, 0, NULL },

    ngx_null_command
};

static ngx_http_module_t  context = {
    .preconfiguration = ngx_http_rlnode_add_variables,
    .postconfiguration = init_http,
    .create_main_conf = create_main_conf,
    .init_main_conf = init_main_conf,
    .create_loc_conf = create_loc_conf,
    .merge_loc_conf = merge_loc_conf
};

ngx_module_t  ngx_http_rlnode_module = {
    NGX_MODULE_V1,
    .ctx = &context,
    .commands = commands,
    .type = NGX_HTTP_MODULE,
    .init_process = init_process,
    .exit_process = exit_process
};

static char *
note_use(ngx_conf_t *cf, void *post, void *field)
{
    ngx_http_rlnode_main_conf_t *mcf =
        ngx_http_conf_get_module_main_conf(cf, ngx_http_rlnode_module);

    mcf->is_used |= *(ngx_flag_t *) field;

    return NGX_CONF_OK;
}

static ngx_flag_t
has_value(ngx_array_t *added, ngx_str_t *name)
{
    ngx_http_rlnode_added_t *values = added->elts;

    for (ngx_uint_t i = 0; i < added->nelts; i++) {
        if (ngx_memn2cmp(values[i].name.data, name->data, values[i].name.len, name->len) == 0) {
            return 1;
        }
    }

    return 0;
}

/* Adds a value that the node knows as `kind`, or as `kind.suffix`. */
static char *
add_value(ngx_conf_t *cf, ngx_http_rlnode_loc_conf_t *location, char *kind, ngx_str_t *suffix,
    ngx_str_t *value)
{
    ngx_str_t name = { ngx_strlen(kind), (u_char *) kind };

    if (suffix) {
        if (suffix->len == 0 || suffix->len > NAME_BYTES_MAX || ngx_strchr(suffix->data, '$')) {
            return "needs a name of 1 to 64 bytes, without variables";
        }

        name.len += 1 + suffix->len;
        name.data = ngx_pnalloc(cf->pool, name.len);
        if (name.data == NULL) {
            return NGX_CONF_ERROR;
        }

        ngx_sprintf(name.data, "%s.%V", kind, suffix);
    }

    if (has_value(&location->added, &name)) {
        return "is duplicate";
    }

    ngx_http_rlnode_added_t *added = ngx_array_push(&location->added);
    if (added == NULL) {
        return NGX_CONF_ERROR;
    }

    added->name = name;

    ngx_http_compile_complex_value_t ccv = {
        .cf = cf, .value = value, .complex_value = &added->value
    };

    return ngx_http_compile_complex_value(&ccv) == NGX_OK ? NGX_CONF_OK : NGX_CONF_ERROR;
}

static char *
set_value(ngx_conf_t *cf, ngx_command_t *cmd, void *conf)
{
    ngx_str_t *args = cf->args->elts;

    return add_value(cf, conf, cmd->post, NULL, &args[1]);
}

static char *
set_cost(ngx_conf_t *cf, ngx_command_t *cmd, void *conf)
{
    ngx_str_t *args = cf->args->elts;
    ngx_flag_t is_constant = args[1].len > 0 && ngx_http_script_variables_count(&args[1]) == 0;

    if (is_constant && ngx_atoof(args[1].data, args[1].len) == NGX_ERROR) {
        return "needs a whole number or a variable, before any unit";
    }

    /* The default unit must have one name, or a block could inherit a second cost for it. */
    ngx_flag_t has_unit = cf->args->nelts == 3 && ngx_strcmp(args[2].data, "requests") != 0;

    return add_value(cf, conf, "cost", has_unit ? &args[2] : NULL, &args[1]);
}

static char *
set_attribute(ngx_conf_t *cf, ngx_command_t *cmd, void *conf)
{
    ngx_str_t *args = cf->args->elts;

    return add_value(cf, conf, "attr", &args[1], &args[2]);
}

static char *
set_socket(ngx_conf_t *cf, ngx_command_t *cmd, void *conf)
{
    ngx_http_rlnode_main_conf_t *mcf = conf;
    ngx_str_t *args = cf->args->elts;

    if (mcf->socket.data) {
        return "is duplicate";
    }

    if (args[1].data[0] != '/') {
        return "needs an absolute path, such as " DEFAULT_SOCKET;
    }

    if (args[1].len >= sizeof(mcf->address.sun_path)) {
        return "has a path that is too long for a unix socket";
    }

    mcf->socket = args[1];

    return NGX_CONF_OK;
}

static char *
check_timeout(ngx_conf_t *cf, void *post, void *field)
{
    return *(ngx_msec_t *) field > 0 ? NGX_CONF_OK : "needs a time above 0";
}

static char *
set_local_limit(ngx_conf_t *cf, ngx_command_t *cmd, void *conf)
{
    ngx_http_rlnode_main_conf_t *mcf = conf;
    ngx_str_t *args = cf->args->elts;

    if (mcf->local_limit != NGX_CONF_UNSET) {
        return "is duplicate";
    }

    mcf->local_limit = ngx_atoi(args[1].data, args[1].len);
    mcf->local_window_s = ngx_parse_time(&args[2], 1);

    if (mcf->local_limit < 1 || mcf->local_window_s < 1) {
        return "needs a count and whole seconds above 0, such as \"1000 10s\"";
    }

    return NGX_CONF_OK;
}

static void *
create_main_conf(ngx_conf_t *cf)
{
    ngx_http_rlnode_main_conf_t *mcf = ngx_pcalloc(cf->pool, sizeof(*mcf));

    if (mcf) {
        mcf->timeout_ms = NGX_CONF_UNSET_MSEC;
        mcf->local_limit = NGX_CONF_UNSET;
        mcf->local_window_s = NGX_CONF_UNSET;
    }

    return mcf;
}

static char *
init_main_conf(ngx_conf_t *cf, void *conf)
{
    ngx_http_rlnode_main_conf_t *mcf = conf;

    if (mcf->socket.data == NULL) {
        ngx_str_set(&mcf->socket, DEFAULT_SOCKET);
    }

    mcf->address.sun_family = AF_UNIX;
    ngx_memcpy(mcf->address.sun_path, mcf->socket.data, mcf->socket.len);

    if (mcf->timeout_ms == NGX_CONF_UNSET_MSEC) {
        mcf->timeout_ms = DEFAULT_TIMEOUT_MS;
        mcf->wait_us = RLNODE_WAIT_ANNOUNCED;
    } else {
        mcf->wait_us = ngx_min(mcf->timeout_ms / 2, RLNODE_WAIT_MS_MAX) * 1000;
    }

    ngx_conf_init_value(mcf->local_limit, DEFAULT_LOCAL_LIMIT);
    ngx_conf_init_value(mcf->local_window_s, DEFAULT_LOCAL_WINDOW_S);

    return NGX_CONF_OK;
}

static void *
create_loc_conf(ngx_conf_t *cf)
{
    ngx_http_rlnode_loc_conf_t *location = ngx_palloc(cf->pool, sizeof(*location));

    if (location == NULL
        || ngx_array_init(&location->added, cf->pool, 1, sizeof(ngx_http_rlnode_added_t)) != NGX_OK)
    {
        return NULL;
    }

    location->is_on = NGX_CONF_UNSET;
    location->uses_error_pages = NGX_CONF_UNSET;
    location->failure_mode = NGX_CONF_UNSET_UINT;

    return location;
}

static char *
check_costs(ngx_conf_t *cf, ngx_array_t *added)
{
    ngx_http_rlnode_added_t *values = added->elts;
    ngx_uint_t costs = 0;

    for (ngx_uint_t i = 0; i < added->nelts; i++) {
        costs += ngx_strncmp(values[i].name.data, "cost", 4) == 0 && values[i].value.value.len > 0;
    }

    if (costs > COSTS_MAX) {
        ngx_conf_log_error(NGX_LOG_EMERG, cf, 0,
                           "a block has or inherits more than %d of \"rlnode_cost\"", COSTS_MAX);
        return NGX_CONF_ERROR;
    }

    return NGX_CONF_OK;
}

static char *
merge_loc_conf(ngx_conf_t *cf, void *parent, void *child)
{
    ngx_http_rlnode_loc_conf_t *outer = parent;
    ngx_http_rlnode_loc_conf_t *inner = child;

    ngx_conf_merge_value(inner->is_on, outer->is_on, 0);
    ngx_conf_merge_value(inner->uses_error_pages, outer->uses_error_pages, 0);
    ngx_conf_merge_uint_value(inner->failure_mode, outer->failure_mode, RLNODE_FAIL_LOCAL);

    /* Each name is inherited by itself, so that one more attribute cannot switch a limit off. */
    ngx_http_rlnode_added_t *values = outer->added.elts;

    for (ngx_uint_t i = 0; i < outer->added.nelts; i++) {
        if (has_value(&inner->added, &values[i].name)) {
            continue;
        }

        ngx_http_rlnode_added_t *added = ngx_array_push(&inner->added);
        if (added == NULL) {
            return NGX_CONF_ERROR;
        }

        *added = values[i];
    }

    return check_costs(cf, &inner->added);
}

static ngx_int_t
init_http(ngx_conf_t *cf)
{
    ngx_http_rlnode_main_conf_t *mcf =
        ngx_http_conf_get_module_main_conf(cf, ngx_http_rlnode_module);

    if (mcf->is_used) {
        ngx_http_rlnode_warn_of_other_recipe(cf);

        mcf->local_zone = ngx_http_rlnode_local_add_zone(cf);
        if (mcf->local_zone == NULL) {
            return NGX_ERROR;
        }
    }

    /* The chains of filters are global, so a reload that fails later must not have changed them. */
    return ngx_http_rlnode_add_handlers(cf);
}

static ngx_int_t
init_process(ngx_cycle_t *cycle)
{
    ngx_http_rlnode_main_conf_t *mcf =
        ngx_http_cycle_get_module_main_conf(cycle, ngx_http_rlnode_module);

    /* The cache's helper processes serve no requests. */
    if (mcf && mcf->is_used && ngx_process != NGX_PROCESS_HELPER) {
        ngx_http_rlnode_link_start(mcf, cycle);
    }

    return NGX_OK;
}

static void
exit_process(ngx_cycle_t *cycle)
{
    ngx_http_rlnode_link_stop();
}
