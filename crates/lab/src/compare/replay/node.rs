//! Puts the calls of a trace to one exact node, as their gateway or application would.

use config::{Config, LiveSettings};
use limiter::internals::{
    Ambiguity, AppliedRule, Field, KEY_FIELD, MatchedBan, Readings, ResponsePart,
};
use limiter::{Answer, Decision, Limiter, Request, StoreConfig};
use sim::compare::ExactNode;

use crate::compare::trace::{COST_PREFIX, CallKind, CallValue, ENDPOINT, IP, TraceCall};

pub(super) struct ReplayNode {
    node: ExactNode,
    settings: LiveSettings,
}

impl ReplayNode {
    pub(super) fn new(config: Config, start_unix_ns: u64) -> Self {
        let store = StoreConfig::new(config.memory.max_bytes, *b"compare, no node")
            .with_entries_max(config.memory.max_entries)
            .with_when_full(config.memory.when_full);
        Self {
            node: ExactNode::new(config.plan, store, start_unix_ns).with_rare_sweeps(),
            settings: config.live,
        }
    }

    pub(super) fn limiter(&self) -> &Limiter {
        self.node.limiter()
    }

    /// Decides `call`, and counts its response. Returns `None` if a node would answer 400.
    pub(super) fn decide(&mut self, call: &TraceCall) -> Option<Decision<'_>> {
        let check = to_check(call)?;
        match call.kind {
            CallKind::Check => self.node.decide(call.unix_ns, &check).ok(),
            CallKind::Forwarded(ambiguity) => {
                self.forward(call, &self.readings(call, check, ambiguity))
            }
        }
    }

    /// The rules that apply to `call`, each with whether it counts the response.
    pub(super) fn applied_rules(&self, call: &TraceCall) -> Vec<(AppliedRule, bool)> {
        let mut applied = Vec::new();
        let Some(check) = to_check(call) else { return applied };
        match call.kind {
            CallKind::Check => {
                let rules = self.limiter().applied_rules(&check).unwrap_or_default();
                applied.extend(rules.into_iter().map(|rule| (rule, false)));
            }
            CallKind::Forwarded(ambiguity) => {
                let readings = self.readings(call, check, ambiguity);
                let mut add = |rule, counts_response| applied.push((rule, counts_response));
                self.limiter().visit_applied_rules(&readings, &mut add);
            }
        }
        applied
    }

    /// The entry of `[ban]` that denies `call`. Such bans never end, so the time does not matter.
    pub(super) fn matched_ban(&self, call: &TraceCall) -> Option<MatchedBan> {
        let check = to_check(call)?;
        match call.kind {
            CallKind::Check => self.limiter().matched_ban(0, &check),
            CallKind::Forwarded(ambiguity) => {
                self.limiter().matched_ban_of_readings(0, &self.readings(call, check, ambiguity))
            }
        }
    }

    fn readings<'c>(
        &self,
        call: &'c TraceCall,
        check: Request<'c>,
        ambiguity: Option<Ambiguity>,
    ) -> Readings<'c> {
        let mut address = Field::new(IP);
        address.add(&call.address[..]);
        let endpoints = match call.value(ENDPOINT) {
            Some(spellings) => spellings.readings.clone(),
            None => vec![call.endpoint.clone()],
        };
        let key = call.value(KEY_FIELD).map_or(Field::new(KEY_FIELD), to_field);
        Readings {
            endpoints: endpoints.into(),
            is_case_sensitive: self.settings.request.has_case_sensitive_paths,
            attributes: call.attributes().map(to_field).chain([address]).collect(),
            costs: check.costs,
            details: check.details,
            ambiguity,
            ..Readings::new(Vec::new(), key)
        }
    }

    fn forward(&mut self, call: &TraceCall, readings: &Readings<'_>) -> Option<Decision<'_>> {
        let now_ns = self.node.advance(call.unix_ns);
        let limiter = self.node.limiter();
        let checked = limiter.check_readings(now_ns, readings, false).ok()?;
        let Answer::Decided(decision) = checked.answer else {
            unreachable!("the check may not be deferred")
        };
        let token = checked.report.token;
        let verdict = &decision.verdict;
        if !token.is_empty() && (verdict.allowed || self.settings.counts_denial(&decision)) {
            let (status, part) = if verdict.allowed {
                call.response()
            } else {
                (self.settings.denial_status(verdict.limit_name), ResponsePart::Head)
            };
            limiter.report(now_ns, &token, status, part).expect("this limiter issued the token");
        }
        Some(decision)
    }
}

/// A forwarded request has its attributes in its readings instead. `None` means too many values.
fn to_check(call: &TraceCall) -> Option<Request<'_>> {
    let mut check = Request::check(&call.endpoint, &call.key).with_cost(call.cost);
    check.details = true;
    for (name, cost) in &call.numbers {
        if let Some(unit) = name.strip_prefix(COST_PREFIX) {
            check.costs.try_push((unit.as_bytes(), *cost)).ok()?;
        }
    }
    if call.kind == CallKind::Check {
        let named = call.attributes().map(|it| (it.name.as_str(), it.first()));
        for (name, value) in named.chain(call.text(IP).map(|address| (IP, address))) {
            check.attributes.try_push((name.as_bytes(), value)).ok()?;
        }
    }
    Some(check)
}

fn to_field(value: &CallValue) -> Field<'_> {
    let mut field = Field::new(&value.name);
    field.may_differ = value.may_differ;
    for reading in &value.readings {
        field.add(&reading[..]);
    }
    field
}
