//! The calls by which the tower layer forwards a request, and reports its response.

use limiter::internals::WantedReport;
use limiter::{Request, Reservation};
use wire::DecodedAnswer;
use wire::forwarded::{HeaderList, MiddlewareRequest, Mode};
use wire::frame::GatewayCall;

use crate::packing::{CallContent, FrameOutcome};
use crate::reservation::GuardState;
use crate::{Answer, Client, Error, ReservationGuard, Silence};

/// A node's answer to a forwarded request. See [`wire::frame::MiddlewareReply`].
#[derive(Debug)]
pub struct NodeRuling {
    /// The decision.
    pub answer: Answer,
    /// The HTTP status.
    pub status: u16,
    /// Why the status is 400.
    pub detail: String,
    /// The rate limit headers.
    pub lines: Vec<u8>,
    /// What the node wants to know of the response.
    pub report: WantedReport,
    /// The headers that the node reads, if the request has had all.
    pub header_list: Option<HeaderList>,
    pub(crate) reservation: Option<Reservation>,
}

impl NodeRuling {
    pub(crate) fn read(answer: &DecodedAnswer<'_>) -> Option<Self> {
        let reply = answer.middleware()?;
        Some(Self {
            answer: Answer::from_wire(answer.clone()),
            status: reply.status,
            detail: String::from_utf8_lossy(reply.detail).into_owned(),
            lines: reply.lines.to_vec(),
            report: WantedReport {
                token: reply.token.to_vec(),
                needs_bytes: reply.report_needs_bytes,
                statuses: reply.report_statuses.into_owned(),
            },
            header_list: (reply.list_id != 0)
                .then(|| HeaderList::from_answer(reply.list_id, reply.list)),
            reservation: answer.reservation(),
        })
    }
}

/// How a forwarded request has ended.
#[derive(Debug)]
pub enum Forwarded {
    /// A node has answered, and may have granted a reservation.
    Ruled(Box<NodeRuling>, Option<ReservationGuard>),
    /// No node has, so [`Client::answer_silence`] decides.
    Silent(Silence),
    /// A node is alive but has not answered, so the request is denied under every policy.
    Overloaded(Silence),
}

impl Client {
    /// Sends `request` like [`Self::check_with_headers`], or like [`Self::reserve_with_headers`].
    ///
    /// # Errors
    /// See [`Error`]; nothing was spent.
    #[doc(hidden)]
    pub async fn forward(&self, request: &MiddlewareRequest<'_>) -> Result<Forwarded, Error> {
        let is_strict = matches!(request.mode, Mode::Reserve(_));
        let content = CallContent::Forward(request);
        let (packed, outcome) = self.nodes().ask(content, self.nodes().style, is_strict).await;
        if let Some(error) = packed.first_error() {
            return Err(error);
        }
        let overloaded = |silence| {
            // The counters include each answer without a node.
            self.fallback().deny(silence);
            Ok(Forwarded::Overloaded(silence))
        };
        match outcome {
            FrameOutcome::Ruled(ruling) => {
                let state = ruling.reservation.as_ref().map(GuardState::new);
                let guard = state.map(|state| ReservationGuard::new(self.clone(), state));
                Ok(Forwarded::Ruled(ruling, guard))
            }
            FrameOutcome::Overloaded(silence) => overloaded(silence),
            FrameOutcome::Failed(Error::Busy) => overloaded(Silence::Overloaded),
            FrameOutcome::Failed(error) => Err(error),
            _ if let Some(silence) = outcome.silence() => Ok(Forwarded::Silent(silence)),
            FrameOutcome::Answered(list, _) if let [Err(status)] = list[..] => {
                Err(Error::Refused(status))
            }
            _ => Ok(Forwarded::Silent(Silence::Garbled)),
        }
    }

    /// Answers `request` by [`Options::on_silence`](crate::Options::on_silence).
    ///
    /// # Errors
    /// Fails if the policy counts locally, and the request is invalid.
    #[doc(hidden)]
    pub fn answer_silence(&self, request: &Request<'_>, silence: Silence) -> Result<Answer, Error> {
        self.fallback().answer(request, silence)
    }

    /// Sends a report once.
    #[doc(hidden)]
    pub async fn report(&self, call: &GatewayCall<'_>) {
        self.nodes().report(call).await;
    }
}
