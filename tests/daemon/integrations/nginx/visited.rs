//! Real visitors at an nginx site with `limit_conn`, a cache and passwords.

use testkit::Node;

use super::recipe::Recipe;
use super::{ONE_WORKER, conf, program, start, upstream};
use crate::integrations::Application;
use crate::integrations::proxy::Proxy;
use crate::integrations::visitors::Visitors;

const SITE: &str = "
    limit_conn_zone $binary_remote_addr zone=visitors:1m;
    proxy_cache_path cache keys_zone=pages:1m;
    server {
        listen PORT ssl http2;
        ssl_certificate FOLDER/site.pem;
        ssl_certificate_key FOLDER/site.pem;
        root FOLDER/www;
        limit_conn visitors 10;
        location /staff/ { auth_basic staff; auth_basic_user_file passwords; }
        location /news { proxy_cache pages; proxy_cache_valid 200 1h; proxy_pass http://application; }
        location ~ ^/(v1|login|search) { proxy_pass http://application; }
    }
";

fn site(visitors: &Visitors, application: &Application) -> String {
    upstream(application) + &SITE.replace("FOLDER", &visitors.folder().to_string_lossy())
}

/// Starts the site without rlnode.
pub(in crate::integrations) fn start_plain(
    visitors: &Visitors,
    application: &Application,
) -> Option<Proxy> {
    Some(start(&program()?, &conf(&site(visitors, application), &[ONE_WORKER])))
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn shadow_mode_and_the_policies_are_invisible_to_honest_visitors() {
    let Some((program, visitors)) = Recipe::Module.program().zip(Visitors::new()) else { return };
    let application = Application::start();
    let Some(plain) = start_plain(&visitors, &application) else { return };
    let site = site(&visitors, &application);
    visitors.assert_they_notice_nothing(&plain, "stream", |config| {
        let node = Node::start(config);
        let edits = [ONE_WORKER, Recipe::Module.long_timeout()];
        (start(&program, &Recipe::Module.conf(&node.stream_path(), &site, &edits)), node)
    });
}
