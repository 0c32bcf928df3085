//! Builds the configuration file of a node under test.

/// More units than any test spends.
pub const PLENTY: u64 = 1_000_000;

/// A configuration file. By default, the node listens on free loopback ports and on unix sockets in
/// its own directory.
#[derive(Clone, Debug, Default)]
pub struct Config {
    top: String,
    listen: String,
    tables: String,
}

impl Config {
    /// A file with these TOML tables, usually limits. A line with `fit_limits` moves to the top.
    pub fn new(tables: &str) -> Self {
        let is_top = |line: &&str| line.starts_with("fit_limits ");
        let (top, tables) = tables.split_inclusive('\n').partition(is_top);
        Self { top, tables, ..Self::default() }
    }

    /// One limit `per-key` of `rate` for each key.
    pub fn of_rate(rate: &str) -> Self {
        Self::new(&format!("[[limit]]\nname = \"per-key\"\nrate = \"{rate}\"\n"))
    }

    /// One limit `per-key` that admits [`PLENTY`] units and refills none during a test.
    pub fn with_plenty() -> Self {
        let limit = format!("[[limit]]\nname = \"per-key\"\nrate = \"1/h\"\nburst = {PLENTY}\n");
        Self::new(&limit)
    }

    /// Adds lines at the top of the file.
    pub fn top(mut self, lines: &str) -> Self {
        self.top.push_str(lines);
        self.top.push('\n');
        self
    }

    /// Adds lines to `[listen]`.
    pub fn listen(mut self, lines: &str) -> Self {
        self.listen.push_str(lines);
        self.listen.push('\n');
        self
    }

    /// Lets clients without a credential refund.
    pub fn with_refunds(self) -> Self {
        self.top(r#"access.anonymous = ["check", "refund", "read"]"#)
    }

    /// Renders the file.
    pub fn text(&self) -> String {
        let Self { top, listen, tables } = self;
        let mut listeners = String::new();
        for (name, value) in
            [("udp", "127.0.0.1:0"), ("http", "127.0.0.1:0"), ("unix", crate::node::SOCKET_FILE)]
        {
            if !listen.lines().any(|line| line.starts_with(&format!("{name} "))) {
                listeners.push_str(&format!("{name} = \"{value}\"\n"));
            }
        }
        format!("{top}[listen]\n{listeners}{listen}\n{tables}")
    }
}
