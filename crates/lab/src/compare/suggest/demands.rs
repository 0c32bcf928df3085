//! Notes what each call demands of each of its buckets, whatever the replay decides.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::io;
use std::net::IpAddr;

use config::Config;
use limiter::Plan;
use limiter::internals::AppliedRule;
use rng::Rng;
use wire::forwarded::TrustedProxies;

use super::doubts::Coverage;
use super::peak::Demand;
use crate::compare::progress::Progress;
use crate::compare::record::RecordReader;
use crate::compare::sort::{Merge, Sorter};
use crate::compare::trace::TraceCall;

/// The demands that one bucket keeps apart, in 96 MiB. Beyond that, neighbours count as simultaneous,
/// which shifts the peak by a few calls.
const DEMANDS_MAX: usize = if cfg!(test) { 1 << 12 } else { 1 << 22 };
/// The calls that tell a caller's most frequent path and user agent.
const SAMPLES_MAX: usize = 1_000;

/// The demands of all calls so far, keyed by the hash of their bucket.
pub(in crate::compare) struct Demands {
    sorter: Sorter,
    calls: u64,
    proxies: TrustedProxies,
    pub(super) coverage: Coverage,
    pub(super) listed_max: usize,
    /// Whether the plan has only this cluster's part of each limit.
    pub(super) is_regional: bool,
}

/// Reads the demands back.
pub(super) struct Buckets {
    merge: Merge,
    from_unix_ns: u64,
    bucket: Bucket,
    rng: Rng,
}

/// The calls of one bucket.
#[derive(Default)]
pub(super) struct Bucket {
    pub(super) hash: u64,
    pub(super) rule_number: u16,
    /// In time order.
    pub(super) demands: Vec<Demand>,
    /// The calls that have spent something. The fields below describe only those.
    pub(super) calls: u64,
    /// The positions in the trace of a random sample of the calls.
    pub(super) samples: Vec<u64>,
    /// The calls whose key is their address.
    pub(super) keyed_by_address: u64,
    /// The calls from private addresses and trusted proxies.
    pub(super) internal: u64,
    /// The calls from trusted proxies alone.
    pub(super) trusted: u64,
    /// Each user agent sets one bit, by its hash.
    pub(super) agent_bits: u64,
    /// Likewise each pair of an endpoint and a user agent that comes from a trusted proxy.
    pub(super) trusted_bits: u64,
    /// How often `demands` was halved.
    halvings: u32,
    calls_in_last: u64,
}

impl Demands {
    pub(in crate::compare) fn new(config: &Config, from_unix_ns: u64, listed_max: usize) -> Self {
        Self {
            sorter: Sorter::default(),
            calls: 0,
            proxies: config.live.request.trusted_proxies.clone(),
            coverage: Coverage::new(from_unix_ns),
            listed_max,
            is_regional: config.cluster.as_ref().is_some_and(|it| it.share.is_some()),
        }
    }

    /// Takes the next call of the trace. Each of its `rules` comes with whether the response counts.
    pub(in crate::compare) fn handle_call(
        &mut self,
        plan: &Plan,
        call: &TraceCall,
        rules: &[(AppliedRule, bool)],
    ) -> io::Result<()> {
        self.coverage.handle_time(call.unix_ns);
        let agent_bit = bit_of(&call.agent);
        let address = str::from_utf8(&call.address).ok().and_then(|it| it.parse().ok());
        let address = address.map(|it: IpAddr| it.to_canonical());
        let is_trusted = address.is_some_and(|it| self.proxies.contains(it));
        let is_internal = is_trusted || address.is_some_and(is_private);
        // The key of an IPv6 caller is its network.
        let is_keyed_by_address = call.key == call.address || call.key.ends_with(b"::/64");
        for &(AppliedRule { rule_number, cost, bucket }, counts_response) in rules {
            let Some(hash) = bucket else { continue };
            let rule = plan.rule(rule_number).expect("a replay has no reload");
            let (status, part) = call.response();
            let (needed, spent) = match rule.counted_event() {
                Some(event) if counts_response => (1, event.cost_of_response(status, part)),
                Some(_) => (1, 0),
                None => (cost, cost),
            };
            self.sorter.push(hash, |mut record| {
                record.number(rule_number.into());
                record.number(self.calls);
                record.number(call.unix_ns - self.coverage.from_unix_ns);
                record.number(needed);
                record.number(spent);
                record.number(is_keyed_by_address.into());
                record.number(is_internal.into());
                record.number(agent_bit);
                record.number(is_trusted.into());
                if is_trusted {
                    record.number(bit_of((&call.endpoint, &call.agent)));
                }
            })?;
        }
        self.calls += 1;
        Ok(())
    }

    pub(super) fn into_buckets(self, progress: Progress) -> io::Result<Buckets> {
        Ok(Buckets {
            merge: self.sorter.finish()?.merge(progress, "measuring the callers")?,
            from_unix_ns: self.coverage.from_unix_ns,
            bucket: Bucket::default(),
            rng: Rng::new(0),
        })
    }
}

fn bit_of(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value) % 64
}

fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(it) => it.is_private() || it.is_link_local() || it.is_loopback(),
        IpAddr::V6(it) => it.is_unique_local() || it.is_unicast_link_local() || it.is_loopback(),
    }
}

impl Buckets {
    /// Returns the next bucket that has counted something. Most visitors never fail a login, and
    /// they would make one failure look like enough for 99 % of the callers.
    pub(super) fn next_bucket(&mut self) -> io::Result<Option<&Bucket>> {
        while let Some(hash) = self.merge.peek_key() {
            self.bucket = Bucket { hash, ..Bucket::default() };
            while self.merge.peek_key() == Some(hash)
                && let Some((_, record)) = self.merge.next_record()?
            {
                self.bucket.add(record, self.from_unix_ns, &mut self.rng);
            }
            if self.bucket.calls > 0 {
                return Ok(Some(&self.bucket));
            }
        }
        Ok(None)
    }
}

impl Bucket {
    fn add(&mut self, mut record: RecordReader<'_>, from_unix_ns: u64, rng: &mut Rng) {
        self.rule_number = record.number().try_into().expect("it was written as a rule's number");
        let position = record.number();
        let unix_ns = from_unix_ns + record.number();
        let demand = Demand { unix_ns, needed: record.number(), spent: record.number() };
        self.add_demand(demand);
        if demand.spent == 0 {
            return;
        }
        self.calls += 1;
        self.keyed_by_address += record.number();
        self.internal += record.number();
        self.agent_bits |= 1 << record.number();
        if record.number() != 0 {
            self.trusted += 1;
            self.trusted_bits |= 1 << record.number();
        }
        // Reservoir sampling (Vitter, 1985).
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push(position);
        } else if rng.below(self.calls) < SAMPLES_MAX as u64 {
            self.samples[rng.index(SAMPLES_MAX)] = position;
        }
    }

    fn add_demand(&mut self, demand: Demand) {
        if let Some(last) = self.demands.last_mut()
            && (last.unix_ns == demand.unix_ns || self.calls_in_last < 1 << self.halvings)
        {
            *last = last.followed_by(demand);
            self.calls_in_last += 1;
            return;
        }
        if self.demands.len() == DEMANDS_MAX {
            let pairs = self.demands.as_chunks().0.iter();
            self.demands = pairs.map(|[first, second]| first.followed_by(*second)).collect();
            self.halvings += 1;
        }
        self.demands.push(demand);
        self.calls_in_last = 1;
    }
}
