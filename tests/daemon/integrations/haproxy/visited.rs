//! Real visitors at a HAProxy with a limit on connections, a cache and passwords. nginx is behind it.

use super::haproxy;
use super::spoe::{backend, fixture, rules};
use crate::integrations::nginx::visited::start_plain;
use crate::integrations::proxy::{installed, replaced};
use crate::integrations::visitors::Visitors;
use crate::integrations::{Application, free_port};

const SITE: &str = "
defaults
    mode http
    timeout connect 20s
    timeout client 50s
    timeout server 50s
userlist staff
    user ann insecure-password secret
cache pages
    total-max-size 4
frontend web
    bind 127.0.0.1:{port} ssl crt {folder}/site.pem alpn h2,http/1.1
    stick-table type ip size 1k store conn_cur
    tcp-request connection track-sc0 src
{rlnode}
    filter cache pages
    http-request deny status 503 if { sc0_conn_cur gt 10 }
    http-request auth if { path_beg /staff/ } !{ http_auth(staff) }
    http-request cache-use pages
    http-response cache-store pages
    default_backend origin
backend origin
    server one {origin} ssl verify none maxconn 8
";

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn shadow_mode_and_the_policies_are_invisible_to_honest_visitors() {
    let Some((program, visitors)) = installed("haproxy").zip(Visitors::new()) else { return };
    let Some(origin) = start_plain(&visitors, &Application::start()) else { return };
    let start = |rules: &str, backend: &str| {
        let port = free_port();
        let site = replaced(
            SITE,
            &[
                ("{port}", &port.to_string()),
                ("{folder}", &visitors.folder().to_string_lossy()),
                ("{origin}", &origin.address.to_string()),
                ("{rlnode}", rules),
            ],
        );
        haproxy(&program, port, &(site + backend))
    };
    visitors.assert_they_notice_nothing(&start("", ""), "spoe", |config| {
        let node = fixture(config).start();
        (start(&rules(), &backend(node.address("spoe"))), node)
    });
}
