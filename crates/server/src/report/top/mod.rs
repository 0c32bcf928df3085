//! The response of `GET /v1/top`, which `rlnode top` also reads. It has keys, so only operators and
//! peers see it.

mod coverage;

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use compact::{CompactSort, SortedMap};
use limiter::internals::{KeyCount, KeyRanking, LimitTop, TOP_MINUTES_MAX, Top};
use limiter::{Plan, Reason};
use serde::{Deserialize, Serialize};
use serving::node::{Node, Startup};
use wire::peer::QUERY_BODY_BYTES_MAX;

pub(super) use self::coverage::{Coverage, expected_hosts, hosts_seen_ago_ms};
use super::query::{Query, RankedBy, TopOptions, ask, to_body};

/// The most keys per ranking that a client can ask for.
pub const TOP_COUNT_MAX: u8 = 50;
/// A node contributes more keys than anyone sees, because a key that is spread over the fleet may
/// lead on no single node.
const CONTRIBUTED_KEYS: usize = 128;

/// The keys with the most denials and the most checks. Fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopJson {
    /// The longest time that a node's counts cover, in milliseconds.
    pub window_ms: u64,
    /// The nodes whose counts are included.
    pub nodes: Vec<String>,
    /// The hosts whose counts are lacking. One that never had a link appears as its entry of `peers`.
    pub lacking: Vec<String>,
    /// The nodes that started while another was serving, within `window_ms`. Each comes with the
    /// milliseconds that its counts cover.
    pub partial: SortedMap<String, u64>,
    /// Only in a reply to a peer: when the node started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub startup: Option<Startup>,
    /// Checks that count nowhere, because too many other limits had checks in their minute.
    pub untracked_checks: u64,
    /// The same for denials.
    pub untracked_denials: u64,
    /// The limits that had checks. The one with the most denials comes first.
    pub limits: Vec<LimitTopJson>,
    /// The measure, unless it is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<RankedBy>,
}

/// The heavy hitters of one limit and its overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitTopJson {
    /// The limit's name. The empty name has the denials that belong to no limit, such as bans.
    pub name: String,
    /// Whether it is now a shadow limit on the asked node. The counts may begin before a change of
    /// its mode.
    pub shadow: bool,
    /// The checks that it denied.
    pub denials: RankingJson,
    /// The checks that it admitted or denied.
    pub checks: RankingJson,
    /// The units that were spent, if the query asks for them. See [`LimitTop::units`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub units: Option<RankingJson>,
}

/// See [`KeyRanking`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RankingJson {
    /// The events of all keys.
    pub total: u64,
    /// See [`KeyRanking::unlisted_max`].
    pub unlisted_max: u64,
    /// The keys, by descending count.
    pub keys: Vec<KeyCountJson>,
}

/// See [`KeyCount`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyCountJson {
    /// The limit's key template, filled in, if that is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Any other key, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_b64: Option<String>,
    /// Only with whole keys: the key as it is listed otherwise, if that has a mask.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub masked: Option<String>,
    /// The limit or override that decided. A key has a row for each.
    pub limit_name: String,
    /// A keyed hash in hexadecimal, by which `/v1/denials` finds the key's denials in that rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The most frequent reason, as in a decision.
    pub reason: String,
    /// The events that were counted for the key.
    pub count: u64,
    /// The most events that it can have had beyond those.
    pub missed_max: u64,
    /// Two standard deviations of `count`.
    pub sampling_error: u64,
}

impl TopJson {
    /// Adds up this node and its peers, and keeps `count` keys per ranking. Peers send whole keys.
    pub async fn of_fleet(
        node: &Arc<Node>,
        options: TopOptions,
        count: u8,
        show_keys: bool,
    ) -> Self {
        let replies = ask::<Self>(node, &Query::Top(options.clone())).await;
        let (node, member) = (Arc::clone(node), node.member_report().await);
        // Many limits and members take a while, and would block a worker thread's checks.
        let sum = tokio::task::spawn_blocking(move || {
            let mut top = own_top(&node, &options);
            let window_ms = top.window_ns / 1_000_000;
            let own = Self { window_ms, startup: Some(node.startup()), ..Self::default() };
            let mut parts = vec![(node.name(), &own)];
            for (name, reply) in &replies {
                if let Ok(reply) = reply {
                    top.add(reply.to_top());
                    parts.push((name, reply));
                }
            }
            top.truncate(count.into());
            if !show_keys {
                top.mask_keys();
            }
            label_modes(&mut top, &node.limiter().plan());
            let Coverage { lacking, partial } =
                Coverage::of(&node, member.as_ref(), &parts, options.minutes);
            let mut nodes: Vec<_> = parts.iter().map(|(name, _)| (*name).to_owned()).collect();
            nodes.compact_sort();
            Self { nodes, lacking, partial, ..Self::from_top(&top, options.by) }
        });
        sum.await.unwrap_or_default()
    }

    /// The rows of all rankings.
    pub fn rows(&self) -> impl Iterator<Item = &KeyCountJson> {
        let rankings = self
            .limits
            .iter()
            .flat_map(|it| [&it.denials, &it.checks].into_iter().chain(&it.units));
        rankings.flat_map(|it| &it.keys)
    }

    /// This node's reply to a peer, with as many keys as fit in it.
    pub(super) fn reply(node: &Node, options: &TopOptions) -> Vec<u8> {
        fitted(own_top(node, options), options.by, Some(node.startup()))
    }

    pub(super) fn from_top(top: &Top, by: RankedBy) -> Self {
        let of_limit = |(name, limit): (&String, &LimitTop)| LimitTopJson {
            name: name.clone(),
            shadow: limit.is_shadow,
            denials: RankingJson::new(&limit.denials),
            checks: RankingJson::new(&limit.checks),
            units: (by == RankedBy::Units).then(|| RankingJson::new(&limit.units)),
        };
        let mut limits: Vec<_> = top.limits.iter().map(of_limit).collect();
        // A limit may have had only debits.
        limits.retain(|it| it.units.is_some() || it.checks.total > 0 || it.denials.total > 0);
        limits.compact_sort_by_key(|it| std::cmp::Reverse((it.denials.total, it.checks.total)));
        Self {
            window_ms: top.window_ns / 1_000_000,
            untracked_checks: top.untracked_checks,
            untracked_denials: top.untracked_denials,
            limits,
            by: (by != RankedBy::default()).then_some(by),
            ..Self::default()
        }
    }

    pub(super) fn to_top(&self) -> Top {
        let of_limit = |it: &LimitTopJson| {
            let (checks, denials) = (it.checks.to_ranking(), it.denials.to_ranking());
            let units = it.units.as_ref().map(RankingJson::to_ranking).unwrap_or_default();
            (it.name.clone(), LimitTop { is_shadow: it.shadow, checks, denials, units })
        };
        Top {
            window_ns: self.window_ms.saturating_mul(1_000_000),
            limits: self.limits.iter().map(of_limit).collect(),
            untracked_checks: self.untracked_checks,
            untracked_denials: self.untracked_denials,
        }
    }
}

impl RankingJson {
    fn new(ranking: &KeyRanking) -> Self {
        let of_key = |it: &KeyCount| {
            let key = str::from_utf8(&it.key).ok().map(str::to_owned);
            KeyCountJson {
                key_b64: key.is_none().then(|| STANDARD.encode(&it.key)),
                key,
                masked: it.masked.as_deref().map(|it| String::from_utf8_lossy(it).into_owned()),
                limit_name: it.rule.clone(),
                id: it.denial_hash.map(|hash| format!("{hash:016x}")),
                reason: it.reason.as_str().to_owned(),
                count: it.count,
                missed_max: it.missed_max,
                sampling_error: it.sampling_error,
            }
        };
        let keys = ranking.keys.iter().map(of_key).collect();
        Self { total: ranking.total, unlisted_max: ranking.unlisted_max, keys }
    }

    fn to_ranking(&self) -> KeyRanking {
        let of_key = |it: &KeyCountJson| KeyCount {
            key: it.key_bytes(),
            masked: it.masked.clone().map(String::into_bytes),
            rule: it.limit_name.clone(),
            denial_hash: it.id.as_ref().and_then(|id| u64::from_str_radix(id, 16).ok()),
            // A later release may know further reasons.
            reason: (Reason::ALL.into_iter().find(|known| known.as_str() == it.reason))
                .unwrap_or(Reason::Limit),
            count: it.count,
            missed_max: it.missed_max,
            sampling_error: it.sampling_error,
        };
        let keys = self.keys.iter().map(of_key).collect();
        KeyRanking { total: self.total, unlisted_max: self.unlisted_max, keys }
    }
}

impl KeyCountJson {
    /// The key, from whichever field has it.
    pub fn key_bytes(&self) -> Vec<u8> {
        let decoded = || STANDARD.decode(self.key_b64.as_ref()?).ok();
        self.key.clone().map(String::into_bytes).or_else(decoded).unwrap_or_default()
    }
}

fn own_top(node: &Node, options: &TopOptions) -> Top {
    let minutes = options.minutes.min(TOP_MINUTES_MAX);
    let mut top = node.limiter().top(node.clock().now_ns(), minutes, CONTRIBUTED_KEYS);
    top.limits.retain(|name, _| options.limit.as_ref().is_none_or(|wanted| name == wanted));
    top
}

/// Labels each limit with the mode that it has in `plan`. The counts can reach back to before a
/// reload, and their own label would call a limit a shadow while it already denies requests.
pub(super) fn label_modes(top: &mut Top, plan: &Plan) {
    for limit in plan.limits() {
        if let Some(counts) = top.limits.get_mut(limit.name()) {
            counts.is_shadow = limit.is_shadow();
        }
    }
}

/// Encodes `top`, and halves its rankings until it fits in a reply. That widens their bounds.
fn fitted(mut top: Top, by: RankedBy, startup: Option<Startup>) -> Vec<u8> {
    let mut keys = CONTRIBUTED_KEYS;
    loop {
        let body = to_body(&TopJson { startup, ..TopJson::from_top(&top, by) });
        if body.len() <= QUERY_BODY_BYTES_MAX || keys == 0 {
            return body;
        }
        keys /= 2;
        top.truncate(keys);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn top_of(limits: usize, key_of: impl Fn(u64) -> Vec<u8>) -> Top {
        let count_of = |count| KeyCount {
            key: key_of(count),
            masked: (count == 1).then(|| b"masked".into()),
            rule: "l/pro".into(),
            denial_hash: (count == 1).then_some(u64::MAX),
            reason: Reason::Share,
            count,
            missed_max: 0,
            sampling_error: 2,
        };
        let keys = (1..=100).rev().map(count_of).collect();
        let checks = KeyRanking { total: 5_050, unlisted_max: 0, keys };
        let limit =
            LimitTop { is_shadow: true, denials: checks.clone(), units: checks.clone(), checks };
        let limits = (0..limits).map(|number| (number.to_string(), limit.clone())).collect();
        Top { window_ns: 7_000_000, limits, untracked_checks: 1, untracked_denials: 2 }
    }

    fn read(body: &[u8]) -> Top {
        serde_json::from_slice::<TopJson>(body).expect("a reply").to_top()
    }

    #[test]
    fn a_reply_keeps_keys_that_are_not_text() {
        let top = top_of(2, |count| (count * 3).to_le_bytes().to_vec());
        assert_eq!(read(&fitted(top.clone(), RankedBy::Units, None)), top);
    }

    #[test]
    fn a_large_reply_keeps_the_first_keys_and_a_bound_on_the_others() {
        let body = fitted(
            top_of(100, |count| format!("{count:0256}").into_bytes()),
            RankedBy::Checks,
            None,
        );
        assert!(body.len() <= QUERY_BODY_BYTES_MAX);
        let checks = &read(&body).limits["99"].checks;
        assert_eq!(checks.keys.iter().map(|it| it.count).collect::<Vec<_>>(), [100, 99]);
        assert_eq!(checks.unlisted_max, 98);
    }
}
