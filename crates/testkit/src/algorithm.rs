//! Generates equivalent limits for every algorithm.

use limiter::{Quota, Rate, Window};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    TokenBucket,
    LeakyBucket,
    LeakyQueue,
    FixedWindow,
    SlidingWindow,
    SlidingLog,
}

impl Algorithm {
    pub const ALL: [Self; 6] = [
        Self::TokenBucket,
        Self::LeakyBucket,
        Self::LeakyQueue,
        Self::FixedWindow,
        Self::SlidingWindow,
        Self::SlidingLog,
    ];

    /// A name for a limit, a key or an endpoint.
    pub fn name(self) -> &'static str {
        match self {
            Self::TokenBucket => "token-bucket",
            Self::LeakyBucket => "leaky-bucket",
            Self::LeakyQueue => "leaky-queue",
            Self::FixedWindow => "fixed-window",
            Self::SlidingWindow => "sliding-window",
            Self::SlidingLog => "sliding-log",
        }
    }

    /// The TOML settings for `limit` units per `period`, such as `30d`.
    pub fn lines(self, limit: u64, period: &str) -> String {
        match self {
            Self::TokenBucket | Self::LeakyBucket => {
                format!("algorithm = \"{}\"\nrate = \"{limit}/{period}\"\n", self.name())
            }
            Self::LeakyQueue => {
                format!("algorithm = \"leaky-bucket\"\nqueue = true\nrate = \"{limit}/{period}\"\n")
            }
            Self::FixedWindow | Self::SlidingWindow | Self::SlidingLog => {
                format!("algorithm = \"{}\"\nlimit = \"{limit} per {period}\"\n", self.name())
            }
        }
    }

    /// The limiter's equivalent of [`Self::lines`].
    pub fn quota(self, limit: u64, period_ns: u64) -> Quota {
        let rate = Rate { count: limit, period_ns };
        match self {
            Self::TokenBucket => Quota::TokenBucket { rate, burst: limit },
            Self::LeakyBucket => Quota::LeakyBucket { rate, burst: limit, queue: false },
            Self::LeakyQueue => Quota::LeakyBucket { rate, burst: limit, queue: true },
            Self::FixedWindow => Quota::FixedWindow { limit, window: Window::Period(period_ns) },
            Self::SlidingWindow => Quota::SlidingWindow { limit, period_ns },
            Self::SlidingLog => Quota::SlidingLog { limit, period_ns },
        }
    }

    /// One limit per algorithm. Each matches the endpoint that has the algorithm's name.
    pub fn limit_of_each(limit: u64, period: &str) -> String {
        let one = |it: &Self| {
            let (name, lines) = (it.name(), it.lines(limit, period));
            format!("[[limit]]\nname = \"{name}\"\noverdraft = 0\nendpoint = \"{name}\"\n{lines}\n")
        };
        Self::ALL.iter().map(one).collect()
    }

    /// One limit with an override per algorithm. Each matches the key that has the algorithm's
    /// name.
    pub fn key_of_each(limit: u64, period: &str) -> String {
        // A long limit refuses overrides that select by nothing but `keys`.
        let condition = "absent = [\"unsent\"]";
        let one = |it: &Self| {
            let (name, lines) = (it.name(), it.lines(limit, period));
            format!(
                "[[limit.override]]\nname = \"{name}\"\nkeys = [\"{name}\"]\n{condition}\n{lines}\n"
            )
        };
        let base = format!(
            "[[limit]]\nname = \"per-key\"\noverdraft = 0\nrate = \"{limit}/{period}\"\n\n"
        );
        base + &Self::ALL.iter().map(one).collect::<String>()
    }
}
