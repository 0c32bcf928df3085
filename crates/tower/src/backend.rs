//! Decides checks and reservations: in this process, as a cluster member, or at a node.

use std::time::Duration;

use client::internals::clock;
use client::{Answer, Client, LocalLimiter, RateLimitFields, ReservationGuard, Source};
use limiter::internals::ServiceLimit;
#[cfg(feature = "member")]
use limiter::internals::SweepTimer;
use limiter::{
    Decision, Limiter, Op, Request, RequestError, ReservationId, ReserveOptions, Settled,
    Settlement,
};
use wire::WriteError;

use crate::warning::NodeWarnings;

/// The size limit of both `RateLimit` headers. Proxies commonly allow 4 KiB for all headers.
const HEADER_BYTES_MAX: usize = 2 * 1024;
/// The longest wait of a member's deferred check, as on a node.
#[cfg(feature = "member")]
pub(crate) const MAX_WAIT_MAX: Duration = Duration::from_secs(1);

/// What decides the checks of a layer.
#[derive(Debug)]
pub(crate) enum LimitBackend {
    InProcess(LocalLimiter),
    /// The duration bounds the wait of a deferred check.
    #[cfg(feature = "member")]
    Member(member::Member, Duration, SweepTimer),
    Node(Client, NodeWarnings),
}

/// Why a request has no decision. It does not pass, and nothing was spent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NoDecision {
    /// The caller sent a key or path that is too long.
    TooLarge,
    /// The caller sent a path with a segment `.` or `..`.
    DotSegment,
    /// The key header has two different keys.
    AmbiguousKey,
    /// The limiter does not answer, and the policy is to deny or the client is overloaded.
    Unavailable,
    /// The application built an invalid check, or the node is incompatible.
    Misconfigured(String),
}

/// A reservation that a backend has granted.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) id: ReservationId,
    pub(crate) ttl_ns: u64,
    /// `None` if the reservation is in this process.
    pub(crate) guard: Option<ReservationGuard>,
}

impl LimitBackend {
    /// Returns the readings of a path that must be checked. If one meets all limits of the other, it
    /// is the only one, so that each limit counts the request once. An unanswered peek
    /// sheds no reading.
    pub(crate) async fn choose_readings<'r>(
        &self,
        [first, second]: [Request<'r>; 2],
    ) -> Result<Vec<Request<'r>>, NoDecision> {
        Ok(match self.peek(&first).await?.zip(self.peek(&second).await?) {
            Some((one, other)) if !meets_all_of(&one, &other) => {
                if meets_all_of(&other, &one) {
                    vec![second]
                } else {
                    vec![first, second]
                }
            }
            None => vec![first, second],
            Some(_) => vec![first],
        })
    }

    /// Returns `None` without a node's answer. A caller must not shed a reading by its length.
    async fn peek(&self, request: &Request<'_>) -> Result<Option<Answer>, NoDecision> {
        let peek = request.clone().with_op(Op::Peek);
        let answer = match self {
            Self::Node(client, _) => client.peek(&peek).await.map_err(NoDecision::from),
            _ => self.decide(&peek).await.map(|(answer, _)| answer),
        };
        match answer {
            Err(NoDecision::TooLarge) => Err(NoDecision::TooLarge),
            answer => Ok(answer.ok().filter(|it| it.source == Source::Node)),
        }
    }

    /// Returns the answer, and the values of the `RateLimit` headers.
    pub(crate) async fn decide(
        &self,
        request: &Request<'_>,
    ) -> Result<(Answer, RateLimitFields), NoDecision> {
        let mut limits = Vec::new();
        match self {
            Self::InProcess(local) => {
                match local.limiter().check_with_limits(
                    local.now_ns(),
                    request,
                    false,
                    &mut limits,
                )? {
                    limiter::Answer::Decided(decision) => Ok(describe(&decision, &limits)),
                    limiter::Answer::Held(_) => unreachable!("the check may not be deferred"),
                }
            }
            #[cfg(feature = "member")]
            Self::Member(member, max_wait, timer) => {
                let max_wait = member.wait_needed().min(*max_wait);
                let decision = member.acquire_with_limits(request, max_wait, &mut limits).await?;
                maintain_member(member, timer);
                Ok(describe(&decision, &limits))
            }
            Self::Node(client, warnings) => {
                apply_policy(client, warnings, request, client.check_with_headers(request).await)
            }
        }
    }

    /// Like [`Self::decide`], but reserves. A denial and a policy's answer have no grant.
    pub(crate) async fn reserve(
        &self,
        request: &Request<'_>,
        ttl: Option<Duration>,
    ) -> Result<((Answer, RateLimitFields), Option<Grant>), NoDecision> {
        let options = ReserveOptions::default().with_ttl(ttl);
        let (limiter, now_ns, reserved): (&Limiter, _, _) = match self {
            Self::InProcess(local) => {
                let now_ns = local.now_ns();
                let limiter = local.limiter();
                (limiter, now_ns, limiter.reserve(now_ns, std::slice::from_ref(request), &options)?)
            }
            #[cfg(feature = "member")]
            Self::Member(member, max_wait, timer) => {
                let max_wait = member.wait_needed().min(*max_wait);
                let reserved = member.reserve(request, &options, max_wait).await?;
                (member.limiter(), maintain_member(member, timer), reserved)
            }
            Self::Node(client, warnings) => {
                let (result, guard) = match client.reserve_with_headers(request, &options).await {
                    Ok((answer, fields, guard)) => (Ok((answer, fields)), guard),
                    Err(error) => (Err(error), None),
                };
                let grant = guard.and_then(|it| {
                    Some(Grant { id: it.id()?, ttl_ns: clock::to_ns(it.ttl()?), guard: Some(it) })
                });
                return Ok((apply_policy(client, warnings, request, result)?, grant));
            }
        };
        let limits = limiter.service_limits(now_ns, request, &reserved.decision);
        let grant =
            reserved.reservation.map(|it| Grant { id: it.id, ttl_ns: it.ttl.to_ns(), guard: None });
        Ok((describe(&reserved.decision, &limits), grant))
    }

    /// Repeats the time to live of a reservation. Returns `None` without a node's answer.
    pub(crate) async fn renew(&self, id: ReservationId) -> Option<Settled> {
        match self {
            Self::Node(client, _) => client.renew(id, None).await.ok(),
            _ => Some(self.settle_in_process(id, &Settlement::Renew(None))),
        }
    }

    /// Settles a [`Grant`] that has no guard.
    pub(crate) fn settle_in_process(
        &self,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Settled {
        let settled = match self {
            Self::InProcess(local) => local.settle_reservation(id, settlement),
            #[cfg(feature = "member")]
            Self::Member(member, ..) => {
                member.settle_reservation_at((member.clock().now_ns)(), id, settlement)
            }
            Self::Node(..) => unreachable!("a node's grant has a guard"),
        };
        settled.expect("the reserve has had the same unit")
    }

    /// Returns the limiter, if it is in this process.
    pub(crate) fn limiter(&self) -> Option<&Limiter> {
        match self {
            Self::InProcess(local) => Some(local.limiter()),
            #[cfg(feature = "member")]
            Self::Member(member, ..) => Some(member.limiter()),
            Self::Node(..) => None,
        }
    }
}

/// Passes on a node's answer. After a silence or a refused credential, it warns and follows the policy.
fn apply_policy(
    client: &Client,
    warnings: &NodeWarnings,
    request: &Request<'_>,
    result: Result<(Answer, RateLimitFields), client::Error>,
) -> Result<(Answer, RateLimitFields), NoDecision> {
    let (answer, fields) = match result {
        Ok(decided) => {
            let Source::Fallback(cause) = decided.0.source else { return Ok(decided) };
            warnings.handle_silence(clock::now_ns(), cause);
            decided
        }
        Err(error) => {
            warnings.handle_refusal(clock::now_ns(), error.refusal().ok_or(error)?);
            (client.answer_by_policy(request)?, RateLimitFields::default())
        }
    };
    // Only `OnSilence::Closed` and an overload deny without consulting a limit.
    let is_closed = !answer.allowed && answer.reason.is_none();
    if is_closed { Err(NoDecision::Unavailable) } else { Ok((answer, fields)) }
}

/// Sweeps if that is due, and returns the member's time.
#[cfg(feature = "member")]
fn maintain_member(member: &member::Member, timer: &SweepTimer) -> u64 {
    let now_ns = (member.clock().now_ns)();
    timer.sweep(member.limiter(), now_ns);
    now_ns
}

fn meets_all_of(one: &Answer, other: &Answer) -> bool {
    let meets = |name: &String| one.details.iter().any(|it| it.limit_name == *name);
    !other.details_cut && other.details.iter().all(|it| meets(&it.limit_name))
}

fn describe(decision: &Decision<'_>, limits: &[ServiceLimit<'_>]) -> (Answer, RateLimitFields) {
    let answer = Answer::from_decision(Source::Node, decision, clock::wall());
    (answer, RateLimitFields::of(&decision.verdict, limits, HEADER_BYTES_MAX))
}

impl From<RequestError> for NoDecision {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::KeyTooLong | RequestError::EndpointTooLong => Self::TooLarge,
            _ => Self::Misconfigured(error.to_string()),
        }
    }
}

impl From<client::Error> for NoDecision {
    fn from(error: client::Error) -> Self {
        match error {
            client::Error::Request(error) => error.into(),
            client::Error::Unwritable(WriteError::TooLong) => Self::TooLarge,
            _ => Self::Misconfigured(error.to_string()),
        }
    }
}

#[cfg(feature = "member")]
impl From<member::CheckError> for NoDecision {
    fn from(error: member::CheckError) -> Self {
        match error {
            member::CheckError::Request(error) => error.into(),
            _ => Self::Unavailable,
        }
    }
}
