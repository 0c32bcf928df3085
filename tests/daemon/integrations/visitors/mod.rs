//! A browser, curl, git and apt visit a site, with and without rlnode.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use testkit::time::PATIENCE;
use testkit::{Config, Node, process};

use super::proxy::{Proxy, installed};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/daemon/integrations/visitors");
const COOKBOOK: &str = include_str!("../../../../docs/guide/cookbook.md");

/// If these limits were enforced, they would refuse or delay almost every request.
const SHADOW: &str = "
    [request]
    key = 'header:Authorization'
    attributes = { colour = 'query:colour', size = 'query:size', brand = 'query:brand' }
    [[limit]]\nshadow = true\nname = 'keys'\nrate = '1/h'\nmissing = 'deny'
    [[limit]]\nshadow = true\nname = 'paths'\nendpoint = ['/repo/*', '*.js']\ndeny = true
    [[limit]]\nshadow = true\nname = 'filters'\nkey = '{colour}:{size}:{brand}'\nrate = '1/h'
    [[limit]]\nshadow = true\nname = 'bytes'\nkey = '{ip}'\nrate = '1/h'\ncount.bytes = true
    [[limit]]\nshadow = true\nname = 'failures'\nkey = '{ip}'\nrate = '1/h'
    count.status = [401, 404]\nlockout = ['1h']
    [[limit]]\nshadow = true\nname = 'queue'\nkey = '{ip}'\nrate = '1/h'\nburst = 9
    algorithm = 'leaky-bucket'\nqueue = true
";

/// What the visitors must report of the site without rlnode, and how often.
const CONTROL: [(&str, usize); 8] = [
    ("40 scripts ran over h2", 1),
    ("/v1/items 401", 8),
    ("/v1/refresh 200", 1),
    ("/news 200 application", 2),
    ("/wp-login.php 404", 8),
    ("/staff/shop/file 200", 1),
    ("cloned: the source", 2),
    ("downloaded: the package", 1),
];

/// The visitors, and the folder with the site's certificate `site.pem` and its files in `www`.
pub(super) struct Visitors {
    folder: TempDir,
    chromium: PathBuf,
    node: PathBuf,
}

impl Visitors {
    /// Reports a skip and returns `None` if a program is missing.
    pub(super) fn new() -> Option<Self> {
        for program in ["apt-get", "curl", "git", "openssl"] {
            installed(program)?;
        }
        let folder = tempfile::tempdir().expect("a folder");
        run(Command::new("bash"), "tools.sh", &["publish"], folder.path());
        Some(Self { folder, chromium: installed("chromium")?, node: installed("node")? })
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Compares the `plain` site with the one that `protect` starts, whose checks arrive at the
    /// listener `label`. In shadow mode, even ambiguous requests must get the same answers.
    pub(super) fn assert_they_notice_nothing(
        &self,
        plain: &Proxy,
        label: &str,
        protect: impl Fn(&Config) -> (Proxy, Node),
    ) {
        let expected = self.visit(plain);
        for (part, count) in CONTROL {
            assert_eq!(expected.matches(part).count(), count, "{part}:\n{expected}");
        }
        let compare = |file: &str| {
            let (proxy, node) = protect(&Config::default().top(file));
            assert_eq!(self.visit(&proxy), expected, "{file}\n{}", proxy.log.text());
            assert!(node.metrics().checks(label, "allowed") > 80, "the node was not asked");
            (proxy, node)
        };

        let (proxy, node) = compare(SHADOW);
        let [with, without] = [&proxy, plain].map(|it| {
            run(Command::new("bash"), "tools.sh", &["ambiguous", &url(it)], self.folder())
        });
        assert_eq!(with, without);
        assert!(node.metrics().sum("rlnode_decisions_total", &[("outcome", "shadow_denied")]) > 80);

        let policies: Vec<_> = markers::blocks_in(COOKBOOK, "toml")
            .filter(|block| block.marker.is_some_and(|name| name.starts_with("policy-")))
            .collect();
        assert!(policies.len() >= 3);
        for policy in policies {
            compare(&policy.text);
        }
    }

    /// Returns the statuses and bodies that honest visitors get.
    fn visit(&self, site: &Proxy) -> String {
        let home = tempfile::tempdir().expect("a folder");
        let arguments = [&*self.chromium.to_string_lossy(), "profile", &url(site)];
        run(Command::new(&self.node), "browse.mjs", &arguments, home.path())
            + &run(Command::new("bash"), "tools.sh", &["honest", &url(site)], home.path())
    }
}

fn url(site: &Proxy) -> String {
    format!("https://{}", site.address)
}

#[track_caller]
fn run(mut interpreter: Command, script: &str, arguments: &[&str], home: &Path) -> String {
    interpreter.arg(Path::new(SCRIPTS).join(script)).args(arguments).current_dir(home);
    // The user's own settings could name a proxy.
    interpreter.env_clear().env("HOME", home).env("PATH", "/usr/bin:/usr/local/bin");
    let ended = process::finish_within(interpreter, 12 * PATIENCE);
    assert_eq!(ended.code, Some(0), "{}{}", ended.stdout, ended.stderr);
    ended.stdout
}
