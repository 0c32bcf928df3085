//! Turns the descriptors of a call into requests to the limiter, for every method.

use config::descriptor::{MappedRequest, is_kuadrant_limit};
use limiter::internals::{ATTRIBUTES_MAX, CARRIED, DEFAULT_UNIT};
use limiter::{Decision, Freshness, Op, Reason, Request};
use tonic::Status;
use wire::path::Paths;

use super::descriptor_limit::{SuppliedLimit, multiplier};
use super::messages::RateLimitDescriptor;
use super::response::DescriptorDecision;
use crate::node::Node;
use crate::node::labels::ListenerKind;
use crate::node::odd_path::OddPath;

/// The maximum number of descriptors per call. Envoy sends one for each action list of a route.
pub(super) const DESCRIPTORS_MAX: usize = 64;

/// What one descriptor asks of the limiter, or one of the limits that Kuadrant has merged into it.
pub(super) struct DescriptorRequest {
    pub(super) op: Op,
    cost: u64,
    mapped: MappedRequest,
    /// The further spellings of the mapped endpoint.
    path: Option<Box<OddPath>>,
    /// With such spellings, what the descriptor maps to without them.
    sent: Vec<MappedRequest>,
    /// The descriptor's own limit, if that decides instead of the configuration.
    limit: Option<SuppliedLimit>,
    position: usize,
    has_multiplier: bool,
    wants_details: bool,
}

impl DescriptorRequest {
    /// Maps the descriptors of a call. `operation` gives the operation and the cost of each.
    ///
    /// # Errors
    /// The domain is empty, or there are no descriptors or too many.
    pub(super) fn from_call(
        node: &Node,
        domain: &str,
        descriptors: &[RateLimitDescriptor],
        operation: impl Fn(&RateLimitDescriptor, &MappedRequest) -> (Op, u64),
    ) -> Result<Vec<Self>, Status> {
        validate(domain, descriptors.len())?;
        let settings = node.settings();
        let (mappings, paths) = (&settings.envoy, settings.paths);
        let is_of_kuadrant =
            descriptors.iter().flat_map(|it| &it.entries).any(|it| is_kuadrant_limit(&it.key));
        let mut requests = Vec::with_capacity(descriptors.len());
        for (position, descriptor) in descriptors.iter().enumerate() {
            // Envoy has chosen a descriptor's own limit for the path as it was sent.
            let may_be_odd = paths == Paths::Normal
                && descriptor.limit.is_none()
                && descriptor.pairs().any(|(_, value)| may_be_odd_path(value));
            let spelled = may_be_odd
                .then(|| mappings.map_spellings(domain, descriptor.pairs(), is_of_kuadrant));
            let as_sent = if is_of_kuadrant && descriptor.limit.is_none() {
                mappings.map_merged(paths, domain, descriptor.pairs())
            } else {
                vec![mappings.map_descriptor(paths, domain, descriptor.pairs())]
            };
            let mut spellings = Vec::new().into_iter();
            let (mapped, sent) = match spelled.flatten() {
                Some(spelled) => {
                    let (mapped, of_each): (Vec<_>, Vec<_>) = spelled.into_iter().unzip();
                    spellings = of_each.into_iter();
                    (mapped, as_sent)
                }
                None => (as_sent, Vec::new()),
            };
            for mapped in mapped {
                let (op, cost) = operation(descriptor, &mapped);
                let has_multiplier =
                    mapped.unit_multiplier || descriptor.limit.is_some_and(|it| multiplier(it) > 1);
                let mut request = Self {
                    op,
                    cost,
                    mapped,
                    path: None,
                    sent: sent.clone(),
                    limit: None,
                    position,
                    has_multiplier,
                    wants_details: false,
                };
                request.path = spellings
                    .next()
                    .map(|it| Box::new(OddPath::new(&request.mapped_request(), it)));
                request.limit = descriptor.limit.and_then(|sent| {
                    let identity = mappings.identity(paths, domain, descriptor.pairs())?;
                    SuppliedLimit::new(sent, &identity).filter(|it| request.is_decided_by(node, it))
                });
                requests.push(request);
            }
        }
        // Only the details show whether a shadow limit has spent, and all checks must ask for them.
        if requests.iter().any(|it| it.mapped.always_charge) {
            requests.iter_mut().for_each(|it| it.wants_details = true);
        }
        // A caller's path can multiply the requests, and Envoy may fail open on an error.
        if requests.len() > DESCRIPTORS_MAX && requests.iter().any(|it| it.path.is_some()) {
            requests.dedup_by_key(|it| it.position);
        }
        validate(domain, requests.len()).map(|()| requests)
    }

    /// The denial of the whole call, if the path of one of its `descriptors` is refused.
    pub(super) fn refusal<'n>(
        node: &'n Node,
        descriptors: &[Self],
    ) -> Option<DescriptorDecision<'n>> {
        descriptors.iter().find_map(|it| {
            let path = it.path.as_ref()?;
            Some(it.decided(node, node.refuse_path(&it.request(), path, ListenerKind::Envoy)?))
        })
    }

    /// Whether `limit` decides. Bans and lists come first, but they name the mapped caller and not
    /// the limit's bucket. The mapped request therefore goes to the limiter if one of them applies.
    fn is_decided_by(&self, node: &Node, limit: &SuppliedLimit) -> bool {
        let caller = self.mapped_request().with_terms(limit.terms());
        // The only possible error is a plan without the per-request limit.
        node.limiter().why(node.clock().now_ns(), &caller).is_ok_and(|why| {
            let verdict = why.next.verdict;
            let is_listed = verdict.limit_name != CARRIED;
            // A banned caller's debits and refunds still count, as in a configured limit.
            !is_listed || (!verdict.allowed && !self.may_deny())
        })
    }

    /// The request to submit.
    pub(super) fn request(&self) -> Request<'_> {
        let mut request = match &self.limit {
            Some(limit) => limit.request(self.op, self.cost),
            None => self.mapped_request(),
        };
        request.details = self.wants_details;
        if let Some(path) = &self.path {
            path.apply(&mut request);
        }
        request
    }

    /// The debit that `always_charge` owes if the check with this `decision` has spent nothing.
    pub(super) fn owed_debit(
        &self,
        decision: &Decision<'_>,
        is_call_denied: bool,
    ) -> Option<Request<'_>> {
        if !self.mapped.always_charge || self.op != Op::Check || decision.details.is_empty() {
            return None;
        }
        let verdicts = &decision.details;
        let has_spent = !is_call_denied && verdicts.iter().any(|it| it.allowed);
        // Charging each retry would keep an empty token bucket from ever refilling.
        let is_split = decision.freshness == Freshness::Split;
        let is_empty = |reason| reason == Reason::Limit || (is_split && reason == Reason::Share);
        let is_retry = self.cost <= 1 && verdicts.iter().any(|it| is_empty(it.reason));
        (!has_spent && !is_retry).then(|| self.request().with_op(Op::Debit))
    }

    fn mapped_request(&self) -> Request<'_> {
        let unit = self.mapped_unit();
        let mut request = check_of(&self.mapped);
        request.op = self.op;
        request.costs.push((unit.as_bytes(), self.cost));
        if unit != DEFAULT_UNIT {
            // A descriptor with another unit must not also count as one request.
            request.costs.push((DEFAULT_UNIT.as_bytes(), 0));
        }
        request
    }

    /// The unit of the request's cost. The per-request limit counts the default unit.
    pub(super) fn unit(&self) -> &str {
        if self.limit.is_some() { DEFAULT_UNIT } else { self.mapped_unit() }
    }

    fn mapped_unit(&self) -> &str {
        self.mapped.unit.as_deref().unwrap_or(DEFAULT_UNIT)
    }

    /// Debits and refunds always succeed.
    pub(super) fn may_deny(&self) -> bool {
        matches!(self.op, Op::Check | Op::Peek)
    }

    /// Prepares the request's `decision` for the response.
    pub(super) fn decided<'d>(
        &self,
        node: &Node,
        mut decision: Decision<'d>,
    ) -> DescriptorDecision<'d> {
        if let Some(path) = &self.path {
            let sent = self.sent.iter().map(check_of);
            node.note_other_reading(&decision, sent, &self.request(), path);
        }
        if let Some(limit) = &self.limit {
            limit.restate(&mut decision.verdict);
        }
        let Self { position, has_multiplier, .. } = *self;
        DescriptorDecision { decision, may_deny: self.may_deny(), position, has_multiplier }
    }
}

fn check_of(mapped: &MappedRequest) -> Request<'_> {
    let mut request = Request::check(&mapped.endpoint, &mapped.key);
    let attributes = mapped.attributes.iter().map(|(name, value)| (&**name, &**value));
    request.attributes.extend(attributes.take(ATTRIBUTES_MAX));
    request
}

fn may_be_odd_path(value: &[u8]) -> bool {
    let mut path = value.iter().take_while(|byte| **byte != b'?');
    value.starts_with(b"/") && path.any(|byte| matches!(byte, b'%' | b';' | b'\\' | 0))
}

fn validate(domain: &str, descriptors: usize) -> Result<(), Status> {
    let message = match descriptors {
        _ if domain.is_empty() => "the domain is empty; name one in Envoy's filter".to_owned(),
        0 => "there is no descriptor; send at least one".to_owned(),
        1..=DESCRIPTORS_MAX => return Ok(()),
        _ => format!("there are {descriptors} descriptors; send {DESCRIPTORS_MAX} at most"),
    };
    Err(Status::invalid_argument(message))
}
