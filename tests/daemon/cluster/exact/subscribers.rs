//! The keys of the [sequences](super::sequences) whose row comes late, or is missing for a while.
//!
//! The model of such a key's period is its *twin*, which has the same row in every export.

use std::sync::LazyLock;

use rng::Rng;
use serde_json::{Value, json};
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Node, wait_until};

use super::answered;
use super::model::PAID;
use super::sequences::post;

const LIMITS: [&str; 2] = ["subscription", "exact-subscription"];

/// The limits of `host`, in a time zone where no day ends during the test.
pub(super) fn limits(host: &str) -> String {
    static HOUR: LazyLock<u64> = LazyLock::new(|| unix_ms() / 3_600_000 % 24);
    let zone = if *HOUR < 12 { "UTC" } else { "Etc/GMT-12" };
    let texts = LIMITS.map(|name| {
        let is_exact = name.starts_with("exact");
        format!(
            "[[limit]]\nname = '{name}'\nendpoint = '{name}'\nalgorithm = 'fixed-window'\n\
             limit = '100 per calendar-month'\ntime_zone = '{zone}'\nexact = {is_exact}\n\
             customers = '{host}.subscribers.csv'\ncolumns = {{ billing_day = 'day' }}\n"
        )
    });
    texts.concat()
}

/// The export that `left` further ones follow. The last one has every row.
pub(super) fn table(subscribers: &[Subscriber], left: usize) -> String {
    let mut rows = vec!["key,limit,day\n".to_owned()];
    for Subscriber { seed, day, .. } in subscribers {
        let row = format!("{seed},{PAID} per calendar-month,{day}\n");
        rows.push(format!("twin-{row}"));
        if left == 0 || Rng::new(*seed).fork(left as u64).below(2) == 0 {
            rows.push(row);
        }
    }
    rows.concat()
}

/// One seed in both limits.
#[derive(Debug)]
pub(super) struct Subscriber {
    seed: u64,
    rng: Rng,
    day: u64,
    used: [u64; LIMITS.len()],
}

impl Subscriber {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        Self { seed, day: 1 + rng.below(31), rng, used: [0; LIMITS.len()] }
    }

    pub(super) fn act(&mut self, nodes: &[Node]) {
        let node = &nodes[self.rng.index(3) % nodes.len()];
        let limit = self.rng.index(LIMITS.len());
        let answer = ask(node, LIMITS[limit], &self.seed.to_string(), "check");
        // Without a row, the key counts in the calendar month, which is another period.
        let is_in_period = answer["limit"] == PAID || self.day == 1;
        self.used[limit] += u64::from(answer["allowed"] == true && is_in_period);
    }

    /// Waits until every node has all the usage of the period of the twin.
    pub(super) fn await_period(&self, nodes: &[Node]) {
        let end_minute = |it: &Value| it["reset_at_ms"].as_u64().map(|ms| (ms + 30_000) / 60_000);
        for (limit, used) in LIMITS.into_iter().zip(self.used).filter(|(_, used)| *used > 0) {
            let twin = answered(|| ask(&nodes[0], limit, &format!("twin-{}", self.seed), "check"));
            let end = end_minute(&twin).expect("a used window has an end");
            for (host, node) in nodes.iter().enumerate() {
                wait_until(&format!("`{limit}` of {host} to suit {self:?}"), 3 * PATIENCE, || {
                    let own = ask(node, limit, &self.seed.to_string(), "peek");
                    own["remaining"] == PAID - used && end_minute(&own) == Some(end)
                });
            }
        }
    }
}

fn ask(node: &Node, limit: &str, key: &str, op: &str) -> Value {
    post(node, "check", &json!({"key": key, "endpoint": limit, "op": op, "max_wait_ms": 1_000}))
}
