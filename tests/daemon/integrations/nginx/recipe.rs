//! The two recipes that forward requests to the node, and how each spells a setting.

use std::env;
use std::path::{Path, PathBuf};

use markers::block;
use testkit::process::skip;
use testkit::{Config, Node};

use super::{ONE_WORKER, conf, conf_loading, program, start, upstream};
use crate::integrations::Application;
use crate::integrations::proxy::{Proxy, replaced};

pub(super) const MODULE_PAGE: &str =
    include_str!("../../../../docs/connect/recipes/nginx-module.md");
pub(super) const SOCKET: &str = "/run/rlnode/rlnode.sock";
pub(super) const LAST_OPTION: &str = "window_s = 10,";

#[derive(Clone, Copy)]
pub(super) enum Recipe {
    Lua,
    Module,
}

impl Recipe {
    /// Starts a node with `config`, and the recipe's [site](Self::site) in front of it.
    pub(super) fn run(
        self,
        config: &Config,
        lines: &str,
        edits: &[(&str, &str)],
    ) -> Option<(Proxy, Node, Application)> {
        let program = self.program()?;
        let node = Node::start(config);
        let application = Application::start();
        let proxy = start(&program, &self.site(&node.stream_path(), &application, lines, edits));
        Some((proxy, node, application))
    }

    /// Finds nginx. Reports a skip and returns `None` if the recipe lacks something.
    #[expect(clippy::disallowed_methods, reason = "whoever runs the tests sets it")]
    pub(super) fn program(self) -> Option<PathBuf> {
        let installed = program()?;
        if matches!(self, Self::Lua) {
            return Some(installed);
        }
        built_module()?;
        // `scripts/nginx-module --sanitize` puts its own nginx first.
        let path = env::var_os("PATH").unwrap_or_default();
        let first = env::split_paths(&path).map(|it| it.join("nginx")).find(|it| it.exists());
        Some(first.unwrap_or(installed))
    }

    /// The page's site for the node at `socket`. `lines` join the server.
    pub(super) fn site(
        self,
        socket: &Path,
        application: &Application,
        lines: &str,
        edits: &[(&str, &str)],
    ) -> String {
        let server = format!("server {{ listen PORT; {lines} {} }}", self.block("location"));
        self.conf(socket, &(upstream(application) + &server), edits)
    }

    /// The whole file for `servers`. The module gets four workers, unless `edits` choose a number.
    pub(super) fn conf(self, socket: &Path, servers: &str, edits: &[(&str, &str)]) -> String {
        let http = self.block("http");
        let socket = socket.to_string_lossy();
        let mut edits = [&[(SOCKET, &*socket)], edits].concat();
        if matches!(self, Self::Lua) {
            return conf(&format!("{http}{servers}"), &edits);
        }
        if edits.iter().all(|(old, _)| *old != ONE_WORKER.0) {
            edits.push((ONE_WORKER.0, "worker_processes 4;"));
        }
        let format = replaced(self.block("log"), &[("/var/log/nginx/rlnode.log rlnode", "off")]);
        let http = format!("{http}{format}rlnode_socket {SOCKET};\n{servers}");
        conf_loading(built_module().as_slice(), &http, &edits)
    }

    /// A block of the recipe's page.
    pub(super) fn block(self, name: &str) -> &'static str {
        let page = match self {
            Self::Lua => include_str!("../../../../docs/connect/recipes/nginx-lua.md"),
            Self::Module => MODULE_PAGE,
        };
        block(page, "nginx", name)
    }

    /// The lines that set the `key`, `endpoint` or `cost`.
    pub(super) fn values(self, values: &[(&str, &str)]) -> String {
        let prefix = match self {
            Self::Lua => "set $rlnode_",
            Self::Module => "rlnode_",
        };
        values.iter().flat_map(|&(name, value)| [prefix, name, " ", value, ";"]).collect()
    }

    /// The lines that send the variables `names`, which have spaces between them, as attributes.
    pub(super) fn attributes(self, names: &str) -> String {
        match self {
            Self::Lua => format!("set $rlnode_attributes '{names}';"),
            Self::Module => {
                names.split(' ').flat_map(|it| ["rlnode_attribute ", it, " $", it, ";"]).collect()
            }
        }
    }

    pub(super) fn failure_mode(self, mode: &str) -> String {
        match self {
            Self::Lua => format!("set $rlnode_silent {mode};"),
            Self::Module => format!("rlnode_failure_mode {mode};"),
        }
    }

    /// The edit that sends refusals through `error_page`.
    pub(super) fn error_pages(self) -> (&'static str, &'static str) {
        match self {
            Self::Lua => (".new({", ".new({ error_pages = true,"),
            Self::Module => ("http {", "http { rlnode_error_pages on;"),
        }
    }

    /// The edit that waits a minute for the node.
    pub(super) fn long_timeout(self) -> (&'static str, &'static str) {
        match self {
            Self::Lua => (".new({", ".new({ timeout_ms = 60000,"),
            Self::Module => ("http {", "http { rlnode_timeout 60s;"),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "`scripts/nginx-module` sets it")]
pub(super) fn built_module() -> Option<PathBuf> {
    let path = env::var_os("RLNODE_NGINX_MODULE");
    if path.is_none() {
        skip("the nginx module is not built; run scripts/clients");
    }
    path.map(PathBuf::from)
}

/// Declares a test for each case that both recipes must pass.
macro_rules! shared_tests {
    ($recipe:expr) => {
        shared_tests!(
            $recipe,
            shared::each_failure_mode_limits_and_outlasts_the_node,
            shared::a_frozen_node_delays_briefly_and_leaves_a_local_limit,
            shared::the_local_limit_counts_an_ipv6_network_as_one_caller,
            shared::requests_pass_while_the_node_starts,
            shared::the_site_answers_as_before_and_each_request_counts_once,
            shared::only_an_exempt_location_skips_the_check,
            shared::variables_add_values_and_options_shape_the_refusal,
            shared::a_deferred_check_waits_for_distant_peers_and_holds_up_no_other,
            shared::a_flood_is_limited,
            shared::a_caller_who_takes_all_of_nginx_s_connections_is_limited,
            shared::a_flood_stays_limited_through_a_restart_a_freeze_and_a_kill,
            shared::the_policy_holds,
            shared::a_key_counts_behind_many_lines_and_large_cookies,
            shared::no_size_of_request_reaches_the_failure_mode,
            shared::a_queued_request_waits_for_its_turn,
            shared::a_node_that_is_too_old_is_named,
            shared::no_cache_may_store_a_refusal,
            shared::a_waiting_request_holds_no_slot_of_limit_conn,
            shared::the_node_warns_of_an_added_address,
            reports::each_failure_counts_once_however_nginx_comes_to_it,
            reports::a_hang_up_during_auth_delay_is_a_failure,
            reports::a_hung_sign_on_service_blocks_nobody,
            reports::a_withheld_body_does_not_put_off_the_report,
            reports::bytes_are_reported_only_where_the_node_asks,
        );
    };
    ($recipe:expr, $($file:ident::$case:ident,)+) => {$(
        #[test]
        #[ignore = "needs real clients: scripts/clients"]
        fn $case() {
            super::$file::$case($recipe);
        }
    )+};
}
pub(super) use shared_tests;
