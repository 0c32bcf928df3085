//! Reads the configurations of gateways from the manual and from `contrib`, so that the bench measures
//! what operators run.

use bench::error::BenchError;

const NGINX_HTTP: &str = include_str!("../../../../contrib/nginx/auth-http.conf");
const NGINX_SERVER: &str = include_str!("../../../../contrib/nginx/auth-server.conf");
/// nginx takes the key from the header that the bench sends.
pub(super) const NGINX_KEY: &str = "set $rlnode_key $http_x_api_key;";

/// The lines for the `http` block and for the server, with which nginx uses `auth_request` at `node`.
pub(super) fn auth_request(node: &str) -> Result<(String, String), BenchError> {
    let http = replaced(NGINX_HTTP, "127.0.0.1:7480 max_fails", &format!("{node} max_fails"))?;
    Ok((http, format!("{NGINX_KEY}\n{NGINX_SERVER}")))
}

/// The code block of `page` whose first line is `# name`, without that line.
pub(super) fn block<'p>(page: &'p str, name: &str) -> Result<&'p str, BenchError> {
    let first_line = format!("# {name}\n");
    let mut blocks = page.split("```").skip(1).step_by(2).filter_map(|it| it.split_once('\n'));
    let block = blocks.find_map(|(_language, text)| text.strip_prefix(&first_line));
    block.ok_or_else(|| BenchError::new(format!("the recipe has no block `{name}`")))
}

/// Replaces `old`, which must occur exactly once in `text`.
pub(super) fn replaced(text: &str, old: &str, new: &str) -> Result<String, BenchError> {
    match text.matches(old).count() {
        1 => Ok(text.replace(old, new)),
        count => {
            Err(BenchError::new(format!("the recipe has `{old}` {count} times instead of once")))
        }
    }
}
