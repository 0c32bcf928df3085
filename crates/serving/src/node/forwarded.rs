//! The entry point for requests that a gateway forwards, and for the reports of their responses.

use std::time::Duration;

use axum::http::StatusCode;
use config::{Dialect, LiveSettings};
use limiter::internals::{
    ATTRIBUTES_MAX, Ambiguity, CheckedReadings, Objection, Quotas, Readings, Reserving,
    ResponsePart, SlotAnswer, WantedReport,
};
use limiter::{Answer, Decision, Freshness, Reason, Request, Reservation, Reserved, Verdict, Wait};
use wire::forwarded::{MiddlewareRequest, RawRequest, ResponseStatus};
use wire::frame::HEADER_VALUES_BYTES_MAX;
use wire::problem::ABOUT_BLANK;

use super::ambiguous::Cause;
use super::check::wait_of;
use super::headers::{RateLimitHeaders, rate_limit_headers};
use super::labels::{CheckOutcome, ListenerFault, ListenerKind};
use super::{LOG_TARGET, Node, Submission, Undecided};
use crate::host::log::Throttle;

/// The status of a request that may pass.
pub const PASS: u16 = 200;
/// The status of a request that the node refuses to read.
pub const BAD_REQUEST: u16 = 400;
/// The reason that goes with [`BAD_REQUEST`].
pub const INVALID: &str = "invalid";

/// All that a gateway must do with a forwarded request.
#[derive(Clone, Debug)]
pub struct GatewayAnswer<'n> {
    /// 200 lets the request pass. Otherwise it is the response's status: 400, 403, 429 or 503.
    pub status: u16,
    /// The denying limit, if any.
    pub denied_by: &'n str,
    /// The word of the decision's [`limiter::Reason`], or `invalid` with 400.
    pub reason: &'static str,
    /// How long a request that passes must wait for its turn.
    pub delay: Wait,
    /// The headers for the response.
    pub headers: RateLimitHeaders,
    /// The token for [`Node::report_response`]. It is empty unless the node wants a report.
    pub report: Vec<u8>,
    /// Whether the node wants the size of the body too.
    pub report_needs_bytes: bool,
    /// The only statuses to report, if the gateway has asked for them. Without any, all are wanted.
    pub report_statuses: Vec<u16>,
    /// Holds the request's slots, and the costs of a middleware that reserves, until it is settled.
    pub slots: Option<Reservation>,
    /// The label of the first enforced rule in which `slots` has a slot.
    pub(crate) slot_limit: Option<&'n str>,
    /// The limiter's decision, or a denial in its place if the status is 400.
    pub(crate) decision: Decision<'n>,
    /// When the deciding bucket becomes idle, in milliseconds of Unix time.
    pub(crate) reset_at_ms: Option<u64>,
    /// Why the status is 400.
    pub(crate) fault: Option<Ambiguity>,
}

/// A forwarded request that has been read.
struct ReadRequest<'r> {
    raw: &'r RawRequest<'r>,
    readings: Readings<'r>,
    reserving: Reserving,
}

/// Whether a gateway tells the node when a response ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseEnd {
    /// The request takes slots, which the gateway renews and releases.
    Reported,
    /// It takes none, because nothing would free them.
    Unknown,
}

impl GatewayAnswer<'_> {
    /// Whether the request may pass.
    pub fn is_allowed(&self) -> bool {
        self.status == PASS
    }

    /// Whether the request was denied only because the node's share did not cover it.
    pub fn lacks_share(&self) -> bool {
        self.decision.lacks_share()
    }

    /// The body of a refusal, as `application/problem+json` of under 256 bytes. It leaves the
    /// limit's name and size to the headers, which the file can turn off.
    pub fn body(&self) -> String {
        let status = StatusCode::from_u16(self.status).expect("a status has three digits");
        let title = status.canonical_reason().expect("the node uses only standard statuses");
        let to_member =
            |fault: Ambiguity| format!(r#","detail":{}"#, serde_json::json!(fault.to_string()));
        let detail = self.fault.map(to_member).unwrap_or_default();
        let status = status.as_str();
        // Each request of a flood gets here, and `format!` would grow its buffer on the way.
        [
            r#"{"type":""#,
            ABOUT_BLANK,
            r#"","title":""#,
            title,
            r#"","status":"#,
            status,
            &detail,
            "}",
        ]
        .concat()
    }
}

impl Node {
    /// Reads and decides a forwarded request. It may defer the check like [`Node::submit`].
    ///
    /// # Errors
    /// The node is starting. Whatever the request has, it causes no error.
    pub fn submit_forwarded(
        &self,
        now_ns: u64,
        request: &RawRequest<'_>,
        listener: ListenerKind,
        max_wait: Option<Duration>,
    ) -> Result<Submission<'_, GatewayAnswer<'_>>, Undecided> {
        self.submit_forwarded_until(ResponseEnd::Unknown, now_ns, request, listener, max_wait)
    }

    /// Like [`Node::submit_forwarded`], for a gateway that may report the `end` of the response.
    pub fn submit_forwarded_until(
        &self,
        end: ResponseEnd,
        now_ns: u64,
        request: &RawRequest<'_>,
        listener: ListenerKind,
        max_wait: Option<Duration>,
    ) -> Result<Submission<'_, GatewayAnswer<'_>>, Undecided> {
        self.ensure_started(listener)?;
        if let Some(name) = request.unknown_addition() {
            warn_of_unknown_addition(now_ns, listener, name);
        }
        if let Some(name) = request.overruled_addition() {
            warn_of_overruled_addition(now_ns, listener, name);
        }
        let settings = self.settings();
        let readings = settings.request.read(request);
        self.evidence.note_forwarded(&settings.request, request, &readings, None, listener);
        let reserving = match end {
            ResponseEnd::Reported => Reserving::Slots,
            ResponseEnd::Unknown => Reserving::Nothing,
        };
        let read = ReadRequest { raw: request, readings, reserving };
        Ok(self.check_forwarded(now_ns, &settings, read, listener, wait_of(max_wait)))
    }

    /// Like [`Node::submit_forwarded`], for a middleware. Returns `None`, and spends nothing, if the
    /// request may lack a header that the node reads.
    pub(crate) fn submit_middleware(
        &self,
        now_ns: u64,
        request: &MiddlewareRequest<'_>,
        listener: ListenerKind,
        max_wait: Option<Duration>,
    ) -> Result<Option<Submission<'_, GatewayAnswer<'_>>>, Undecided> {
        self.ensure_started(listener)?;
        if let Err(error) = request.validate() {
            self.count_undecided(listener, ListenerFault::BadCheck);
            return Err(Undecided::Request(error));
        }
        // The same settings must judge the list and read the headers, even during a reload.
        let settings = self.settings();
        if request.list_id != 0 && request.list_id != settings.header_list.id() {
            return Ok(None);
        }
        let raw = &request.to_raw();
        let readings = settings.request.read_middleware(request);
        self.evidence.note_forwarded(&settings.request, raw, &readings, Some(request), listener);
        let read = ReadRequest { raw, readings, reserving: request.mode.reserving() };
        Ok(Some(self.check_forwarded(now_ns, &settings, read, listener, wait_of(max_wait))))
    }

    /// Counts a `part` of the response to a request whose answer had this `token`.
    pub fn report_response(
        &self,
        now_ns: u64,
        token: &[u8],
        status: ResponseStatus<'_>,
        part: ResponsePart,
        listener: ListenerKind,
    ) {
        if self.ensure_started(listener).is_err() {
            return;
        }
        match self.limiter().report_as(now_ns, token, &status.counts_as(), part) {
            Ok(()) => self.counters().count_report(listener),
            Err(_) => self.count_undecided(listener, ListenerFault::BadCheck),
        }
        self.engine.flush_if_wanted();
    }

    fn check_forwarded(
        &self,
        now_ns: u64,
        settings: &LiveSettings,
        ReadRequest { raw: request, mut readings, reserving }: ReadRequest<'_>,
        listener: ListenerKind,
        wait: Duration,
    ) -> Submission<'_, GatewayAnswer<'_>> {
        readings.details |=
            settings.headers.has(Dialect::RateLimit06) || settings.own_denials.are_counted();
        let may_defer = self.engine.may_defer(wait);
        let checked = match self.limiter().reserve_readings(now_ns, &readings, reserving, may_defer)
        {
            Ok(checked) => checked,
            Err(fault) => {
                self.note_objection(now_ns, listener, Objection::Enforced(fault), request);
                return Submission::Decided(self.refuse(listener, fault));
            }
        };
        let CheckedReadings { answer, quotas, mut report, shadow_ambiguity, slot_limit, .. } =
            checked;
        if !request.wants_statuses {
            report.statuses.clear();
        }
        if let Some(ambiguity) = shadow_ambiguity {
            self.note_objection(now_ns, listener, Objection::Shadow(ambiguity), request);
        }
        self.counters().count_forwarded();
        self.engine.flush_if_wanted();
        let key = readings.key.first();
        let note_denial = |decision: &Decision<'_>| {
            if !decision.verdict.allowed {
                self.note_other_method(now_ns, decision, &readings, request);
            }
        };
        match answer {
            SlotAnswer::Checked(Answer::Decided(decision)) if readings.is_peek => {
                self.count(listener, CheckOutcome::Peek, &decision, key, wait);
                // The request that this peek repeats has counted its own denial.
                let report =
                    if decision.verdict.allowed { report } else { WantedReport::default() };
                Submission::Decided(self.answer(now_ns, decision, quotas, report))
            }
            SlotAnswer::Checked(Answer::Decided(decision)) => {
                self.count(listener, CheckOutcome::from_check(&decision), &decision, key, wait);
                note_denial(&decision);
                Submission::Decided(self.answer(now_ns, decision, quotas, report))
            }
            SlotAnswer::Checked(Answer::Held(ticket)) => {
                Submission::Deferred(self.defer(ticket, key, listener, wait))
                    .map(|decision| self.answer(self.clock().now_ns(), decision, quotas, report))
            }
            SlotAnswer::Reserved(answer) => {
                if reserving == Reserving::Slots {
                    self.gateway_slots.note_taken();
                }
                let submitted = self.follow_reservation(answer, listener, key, wait);
                if let Submission::Decided(reserved) = &submitted {
                    note_denial(&reserved.decision);
                }
                submitted.map(move |Reserved { decision, reservation, .. }| GatewayAnswer {
                    slots: reservation,
                    slot_limit,
                    ..self.answer(self.clock().now_ns(), decision, quotas, report)
                })
            }
        }
    }

    fn answer<'n>(
        &'n self,
        now_ns: u64,
        decision: Decision<'n>,
        quotas: Quotas<'n>,
        report: WantedReport,
    ) -> GatewayAnswer<'n> {
        let settings = self.settings();
        let verdict = decision.verdict;
        let dialects = settings.headers;
        let limits = if dialects.lists_limits() {
            self.limiter().read_quotas(now_ns, quotas, &decision)
        } else {
            Vec::new()
        };
        let reset_at_ms = self.clock().unix_ms(now_ns, verdict.reset_after);
        let passing = GatewayAnswer {
            status: PASS,
            denied_by: "",
            reason: verdict.reason.as_str(),
            delay: verdict.delay,
            headers: rate_limit_headers(
                dialects,
                &decision,
                reset_at_ms,
                &limits,
                HEADER_VALUES_BYTES_MAX,
            ),
            report: report.token,
            report_needs_bytes: report.needs_bytes,
            report_statuses: report.statuses,
            slots: None,
            slot_limit: None,
            fault: None,
            decision,
            reset_at_ms,
        };
        if verdict.allowed {
            // A gateway that reports only some statuses may rightly stay silent for days.
            if !passing.report.is_empty() && passing.report_statuses.is_empty() {
                self.counters().count_wanted_report();
            }
            return passing;
        }
        let status = settings.denial_status(verdict.limit_name);
        if !passing.report.is_empty() && settings.counts_denial(&passing.decision) {
            let counted =
                self.limiter().report(now_ns, &passing.report, status, ResponsePart::Head);
            counted.expect("this limiter has just issued the token");
            self.engine.flush_if_wanted();
        }
        GatewayAnswer {
            status,
            denied_by: verdict.limit_name,
            report: Vec::new(),
            report_needs_bytes: false,
            report_statuses: Vec::new(),
            ..passing
        }
    }

    /// Tells the status if `decision` denies `request` only under a method that overrides its own.
    fn note_other_method(
        &self,
        now_ns: u64,
        decision: &Decision<'_>,
        readings: &Readings<'_>,
        request: &RawRequest<'_>,
    ) {
        let own_method = method_of(&readings.endpoints[0]);
        let is_own = |endpoint: &&Vec<u8>| method_of(endpoint) == own_method;
        if readings.endpoints.iter().all(|it| is_own(&it)) {
            return;
        }
        let present = readings.attributes.iter().filter(|it| !it.first().is_empty());
        let attributes = present.map(|it| (it.name.as_bytes(), it.first())).take(ATTRIBUTES_MAX);
        let sent = readings.endpoints.iter().filter(is_own).map(|endpoint| {
            let mut sent = Request::check(endpoint, readings.key.first());
            sent.attributes.extend(attributes.clone());
            sent
        });
        if self.denies_other_reading(decision, sent, None) {
            self.note_request(now_ns, Cause::OtherMethod, request);
        }
    }

    fn note_request(&self, now_ns: u64, cause: Cause, request: &RawRequest<'_>) {
        let address = self.settings().request.address_of(request);
        self.ambiguous.add(now_ns, cause, &RawRequest { address: &address, ..*request });
    }

    #[cold]
    fn note_objection(
        &self,
        now_ns: u64,
        listener: ListenerKind,
        objection: Objection,
        request: &RawRequest<'_>,
    ) {
        static THROTTLE: Throttle = Throttle::new();
        self.note_request(now_ns, Cause::Objection(objection), request);
        let fault = objection.ambiguity();
        // Scanners cause the other faults all day, and an operator can do nothing about them.
        if matches!(fault, Ambiguity::Cost | Ambiguity::TooManyAttributes)
            && let Some(held_back) = THROTTLE.pass(now_ns)
        {
            let door = listener.as_str();
            let effect =
                if objection.is_shadow() { "would get 400 without `shadow`" } else { "got 400" };
            tracing::warn!(target: LOG_TARGET, door, held_back, "a request {effect}: {fault}");
        }
    }

    #[cold]
    fn refuse(&self, listener: ListenerKind, fault: Ambiguity) -> GatewayAnswer<'_> {
        self.count_undecided(listener, ListenerFault::BadCheck);
        GatewayAnswer {
            status: BAD_REQUEST,
            denied_by: "",
            reason: INVALID,
            delay: Wait::ZERO,
            headers: RateLimitHeaders::default(),
            report: Vec::new(),
            report_needs_bytes: false,
            report_statuses: Vec::new(),
            slots: None,
            slot_limit: None,
            fault: Some(fault),
            decision: Decision::new(Verdict::uncounted("", Reason::Deny), Freshness::Alone),
            reset_at_ms: None,
        }
    }
}

fn method_of(endpoint: &[u8]) -> Option<&[u8]> {
    endpoint.split(|byte| *byte == b' ').next()
}

/// A typo in the gateway must neither close the site nor go unnoticed.
#[cold]
fn warn_of_unknown_addition(now_ns: u64, listener: ListenerKind, name: &[u8]) {
    static THROTTLE: Throttle = Throttle::new();
    if let Some(held_back) = THROTTLE.pass(now_ns) {
        tracing::warn!(
            target: LOG_TARGET,
            door = listener.as_str(),
            held_back,
            "the node ignores the gateway's value `{}`; name it key, endpoint, cost, cost.UNIT or \
             attr.NAME",
            name[..name.len().min(limiter::internals::ATTRIBUTE_NAME_BYTES_MAX)].escape_ascii()
        );
    }
}

/// The limits then count by another value than the operator thinks, such as the address of a CDN.
#[cold]
fn warn_of_overruled_addition(now_ns: u64, listener: ListenerKind, name: &str) {
    static THROTTLE: Throttle = Throttle::new();
    let Some(held_back) = THROTTLE.pass(now_ns) else { return };
    let advice = match name {
        "ip" => {
            "it takes the caller's address; behind a proxy, restore that address in the gateway, \
             as with `real_ip` in nginx or `set-src` in HAProxy"
        }
        _ => "it takes the request's `Host`; add the value under another name, such as `server`",
    };
    tracing::warn!(
        target: LOG_TARGET,
        door = listener.as_str(),
        held_back,
        "the node ignores the `{name}` that the gateway adds, because {advice}"
    );
}
