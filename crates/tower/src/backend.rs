//! Decides forwarded requests: in this process, as a cluster member, or at a node.

use std::sync::{Arc, LazyLock};
#[cfg(feature = "member")]
use std::time::Duration;

use client::internals::{Forwarded, NodeRuling, clock};
use client::{Answer, Client, LocalLimiter, ReservationGuard, Silence, Source, Status};
use http::{HeaderMap, StatusCode};
#[cfg(feature = "member")]
use limiter::internals::SweepTimer;
use limiter::internals::{CheckedReadings, ReserveAnswer, SlotAnswer, WantedReport};
use limiter::{Limiter, RequestError, ReservationId, Reserved, Settled, Settlement};
use parking_lot::RwLock;
use wire::WriteError;
use wire::forwarded::{HeaderList, MiddlewareRequest, Pair, RequestReader};

use crate::response::{self, HeaderLines};
use crate::warning::NodeWarnings;

/// The longest wait of a member's deferred check, as on a node.
#[cfg(feature = "member")]
pub(crate) const MAX_WAIT_MAX: Duration = Duration::from_secs(1);

/// A limiter in this process has no file, and so reads a request like a node without `[request]`.
static READER: LazyLock<(RequestReader, Arc<HeaderList>)> = LazyLock::new(Default::default);

/// What decides the requests of a layer.
#[derive(Debug)]
pub(crate) enum LimitBackend {
    InProcess(LocalLimiter),
    /// The duration bounds the wait of a deferred check.
    #[cfg(feature = "member")]
    Member(member::Member, Duration, SweepTimer),
    Node(RemoteNode),
}

#[derive(Debug)]
pub(crate) struct RemoteNode {
    pub(crate) client: Client,
    pub(crate) warnings: NodeWarnings,
    /// The headers that the node reads, once it has named them.
    header_list: RwLock<Option<Arc<HeaderList>>>,
}

/// What to do with a request.
#[derive(Debug)]
pub(crate) struct Ruling {
    pub(crate) answer: Answer,
    /// That of a denial.
    pub(crate) status: StatusCode,
    pub(crate) lines: HeaderLines,
    pub(crate) report: WantedReport,
    pub(crate) grant: Option<Grant>,
}

/// Why a request has no decision. Nothing was spent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NoDecision {
    /// The request does not fit in a frame.
    TooLarge,
    /// The limiter cannot tell which buckets the request belongs to, for this reason.
    Ambiguous(String),
    /// The limiter does not answer, and the policy is to deny or the client is overloaded.
    Unavailable,
    /// The application built an invalid check, or the node is incompatible.
    Misconfigured(String),
}

/// The result of a backend that may leave a request to the client's policy.
#[expect(clippy::large_enum_variant, reason = "it is used at once, and a box would allocate")]
pub(crate) enum Verdict<'b> {
    Ruled(Ruling),
    Silent(&'b Client, Silence),
}

/// A reservation that a backend has granted.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) id: ReservationId,
    pub(crate) ttl_ns: u64,
    /// `None` if the reservation is in this process.
    pub(crate) guard: Option<ReservationGuard>,
}

impl Ruling {
    /// The ruling of a client's policy, or of the layer's own count.
    pub(crate) fn without_node(answer: Answer) -> Self {
        let status = StatusCode::TOO_MANY_REQUESTS;
        Self { answer, status, lines: Vec::new(), report: WantedReport::default(), grant: None }
    }
}

impl LimitBackend {
    /// Gives `request` those of `headers` that the limiter reads, and decides it.
    pub(crate) async fn decide<'r>(
        &self,
        request: &mut MiddlewareRequest<'r>,
        headers: &'r HeaderMap,
    ) -> Result<Verdict<'_>, NoDecision> {
        let (limiter, now_ns, may_defer) = match self {
            Self::Node(node) => return node.decide(request, headers).await,
            Self::InProcess(local) => (local.limiter(), local.now_ns(), false),
            #[cfg(feature = "member")]
            Self::Member(member, ..) if !member.has_started() => {
                return Err(NoDecision::Unavailable);
            }
            #[cfg(feature = "member")]
            Self::Member(member, max_wait, timer) => {
                let now_ns = (member.clock().now_ns)();
                timer.sweep(member.limiter(), now_ns);
                (member.limiter(), now_ns, member.may_defer(member.wait_needed().min(*max_wait)))
            }
        };
        let (reader, list) = &*READER;
        request.validate()?;
        request.headers = lines_of(headers, Some(list));
        let readings = reader.read_middleware(request);
        let CheckedReadings { answer, quotas, report, .. } = limiter
            .reserve_readings(now_ns, &readings, request.mode.reserving(), may_defer)
            .map_err(|fault| NoDecision::Ambiguous(fault.to_string()))?;
        self.flush_if_wanted();
        let (reserved, now_ns) = match answer {
            SlotAnswer::Checked(limiter::Answer::Decided(it)) => ((it, None), now_ns),
            SlotAnswer::Reserved(ReserveAnswer::Decided(Reserved {
                decision,
                reservation,
                ..
            })) => ((decision, reservation), now_ns),
            #[cfg(feature = "member")]
            deferred if let Self::Member(member, max_wait, _) = self => {
                let wait = member.wait_needed().min(*max_wait);
                let decided = Box::pin(await_peers(member, deferred, wait)).await;
                (decided, (member.clock().now_ns)())
            }
            _ => unreachable!("only a member defers"),
        };
        let (decision, reservation) = reserved;
        let answer = Answer::from_decision(Source::Node, &decision, clock::wall());
        let limits = limiter.read_quotas(now_ns, quotas, &decision);
        Ok(Verdict::Ruled(Ruling {
            lines: response::lines_of(&answer, &decision.verdict, &limits),
            report,
            grant: reservation.map(|it| Grant { id: it.id, ttl_ns: it.ttl.to_ns(), guard: None }),
            ..Ruling::without_node(answer)
        }))
    }

    /// The headers that the limiter reads, unless its node has not named them yet.
    pub(crate) fn header_list(&self) -> Option<Arc<HeaderList>> {
        match self {
            Self::Node(node) => node.header_list.read().clone(),
            _ => Some(Arc::clone(&READER.1)),
        }
    }

    /// Repeats the time to live of a reservation. Returns `None` without a node's answer.
    pub(crate) async fn renew(&self, id: ReservationId) -> Option<Settled> {
        match self {
            Self::Node(node) => node.client.renew(id, None).await.ok(),
            _ => Some(self.settle_in_process(id, &Settlement::Renew(None))),
        }
    }

    /// Settles a [`Grant`] that has no guard.
    pub(crate) fn settle_in_process(
        &self,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Settled {
        let (limiter, now_ns) = self.limiter().expect("a node's grant has a guard");
        let settled = limiter.settle_reservation(now_ns, id, settlement);
        self.flush_if_wanted();
        settled.expect("the reserve has had the same unit")
    }

    /// Returns the limiter and its time, if it is in this process.
    pub(crate) fn limiter(&self) -> Option<(&Limiter, u64)> {
        match self {
            Self::InProcess(local) => Some((local.limiter(), local.now_ns())),
            #[cfg(feature = "member")]
            Self::Member(member, ..) => Some((member.limiter(), (member.clock().now_ns)())),
            Self::Node(_) => None,
        }
    }

    /// Lets a member tell its peers early, after each use of its limiter.
    #[cfg_attr(
        not(feature = "member"),
        expect(clippy::unused_self, reason = "only a member flushes")
    )]
    pub(crate) fn flush_if_wanted(&self) {
        #[cfg(feature = "member")]
        if let Self::Member(member, ..) = self {
            member.flush_if_wanted();
        }
    }
}

impl RemoteNode {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, warnings: NodeWarnings::default(), header_list: RwLock::new(None) }
    }

    async fn decide<'r>(
        &self,
        request: &mut MiddlewareRequest<'r>,
        headers: &'r HeaderMap,
    ) -> Result<Verdict<'_>, NoDecision> {
        let mut list = self.header_list.read().clone();
        let forwarded = loop {
            request.list_id = list.as_ref().map_or(0, |it| it.id());
            request.headers = lines_of(headers, list.as_deref());
            match self.client.forward(request).await {
                Err(client::Error::Refused(Status::OTHER_HEADERS)) if list.is_some() => list = None,
                forwarded => break forwarded,
            }
        };
        let silence = match forwarded {
            Ok(Forwarded::Ruled(ruling, guard)) => return self.adopt(*ruling, guard),
            Ok(Forwarded::Overloaded(silence)) => {
                self.warnings.handle_silence(clock::now_ns(), silence);
                return Err(NoDecision::Unavailable);
            }
            Ok(Forwarded::Silent(silence)) => {
                self.warnings.handle_silence(clock::now_ns(), silence);
                silence
            }
            Err(client::Error::Refused(Status::UnsupportedOp)) => {
                self.warnings.handle_old_node(clock::now_ns());
                client::internals::REFUSED
            }
            Err(error) => {
                self.warnings.handle_refusal(clock::now_ns(), error.refusal().ok_or(error)?);
                client::internals::REFUSED
            }
        };
        Ok(Verdict::Silent(&self.client, silence))
    }

    fn adopt(
        &self,
        ruling: NodeRuling,
        guard: Option<ReservationGuard>,
    ) -> Result<Verdict<'_>, NoDecision> {
        let NodeRuling { answer, status, detail, lines, report, header_list, .. } = ruling;
        if let Some(list) = header_list {
            *self.header_list.write() = Some(Arc::new(list));
        }
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::TOO_MANY_REQUESTS);
        if status == StatusCode::BAD_REQUEST {
            return Err(NoDecision::Ambiguous(detail));
        }
        let grant = guard.and_then(|it| {
            Some(Grant { id: it.id()?, ttl_ns: clock::to_ns(it.ttl()?), guard: Some(it) })
        });
        let lines = response::parse_lines(lines);
        Ok(Verdict::Ruled(Ruling { answer, status, lines, report, grant }))
    }
}

/// The lines of the `headers` that are in `list`, or of all.
pub(crate) fn lines_of<'r>(headers: &'r HeaderMap, list: Option<&HeaderList>) -> Vec<Pair<'r>> {
    let lines = headers.iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes()));
    lines.filter(|(name, _)| list.is_none_or(|it| it.contains(name))).collect()
}

#[cfg(feature = "member")]
async fn await_peers<'m>(
    member: &'m member::Member,
    deferred: SlotAnswer<'m>,
    wait: Duration,
) -> (limiter::Decision<'m>, Option<limiter::Reservation>) {
    match deferred {
        SlotAnswer::Checked(limiter::Answer::Held(ticket)) => {
            (member.await_decision(ticket, wait).await, None)
        }
        SlotAnswer::Reserved(ReserveAnswer::Deferred(ticket)) => {
            let reserved = member.await_reserve(ticket, wait).await;
            (reserved.decision, reserved.reservation)
        }
        _ => unreachable!("a decided request does not wait"),
    }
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
