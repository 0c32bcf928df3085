//! Decides a request with several [`Readings`]. It counts once in each bucket that any of them
//! selects, so an exemption holds only if every reading meets it.

use compact::SortedMap;

use super::report::{ReportToken, WantedReport};
use super::spared::is_shared_behind;
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::intent::{Intent, KeyFaults, RuleMatch, RuleMatches};
use crate::check::service_limits::{ServiceLimit, ShortResults, read_matches};
use crate::check::ticket::{Answer, TicketMatch, rematch};
use crate::denials::DenialKind;
use crate::handle::Limiter;
use crate::model::{
    Ambiguity, Decision, KEY_FIELD, Missing, Objection, Op, Readings, Reason, Request, Unmatched,
    Verdict,
};
use crate::plan::{Combinations, Listing, Routes, Rule};
use crate::store::StalePlan;

/// The result of [`Limiter::check_readings`].
#[derive(Debug)]
pub struct CheckedReadings<'l, A = Answer<'l>> {
    /// The decision, or the ticket of a deferred check.
    pub answer: A,
    /// The quotas for the response's headers.
    pub quotas: Quotas<'l>,
    /// The limits that count the response, which may be the node's own.
    pub report: WantedReport,
    /// Why the request will be refused once the shadow limits are enforced.
    pub shadow_ambiguity: Option<Ambiguity>,
    /// The label of the first enforced concurrency limit that applies.
    pub slot_limit: Option<&'l str>,
}

impl<'l, A> CheckedReadings<'l, A> {
    /// Converts the answer.
    pub fn map<B>(self, convert: impl FnOnce(A) -> B) -> CheckedReadings<'l, B> {
        let Self { answer, quotas, report, shadow_ambiguity, slot_limit } = self;
        CheckedReadings { answer: convert(answer), quotas, report, shadow_ambiguity, slot_limit }
    }
}

/// The [`ServiceLimit`]s of a request, or the buckets from which to read them.
#[derive(Debug, Default)]
pub struct Quotas<'l> {
    known: Vec<ServiceLimit<'l>>,
    unread: Vec<TicketMatch>,
    /// The request costs nothing, so its headers list every limit that applies.
    is_free: bool,
}

impl Quotas<'_> {
    /// The quotas that are yet to be read from the buckets of `matches`.
    pub(crate) fn of(matches: &[RuleMatch<'_>]) -> Self {
        let unread = matches.iter().copied().map(TicketMatch::without_key).collect();
        Self { unread, ..Self::default() }
    }
}

/// What the readings of a request select.
#[derive(Default)]
pub(crate) struct Selection<'p> {
    /// The ban of any reading, or the allow list if it has all readings.
    pub(in crate::check) listing: Option<Listing>,
    /// An outer middleware has counted the request in all its limits.
    is_paid: bool,
    pub(crate) matches: RuleMatches<'p>,
    pub(in crate::check) report: ReportToken,
    pub(in crate::check) shadow_ambiguity: Option<Ambiguity>,
    faults: KeyFaults,
    /// The request's routes in the `count` of each limit. All combinations of values share them.
    counted_routes: SortedMap<usize, Routes>,
}

/// # Requests that a gateway forwards
impl Limiter {
    /// Like [`Limiter::check_with_limits`], for all `readings` of one request.
    ///
    /// # Errors
    /// Fails if an enforced rule depends on an ambiguity. Only the history of denials changes then.
    #[doc(hidden)]
    pub fn check_readings(
        &self,
        now_ns: u64,
        readings: &Readings<'_>,
        may_defer: bool,
    ) -> Result<CheckedReadings<'_>, Ambiguity> {
        loop {
            let plan = self.state.plan();
            let stages = Stages { state: &self.state, plan: &plan, now_ns };
            let endpoint = plan.endpoint_in_keys(readings);
            let combinations = stages.combinations(readings, &endpoint);
            let requests = &combinations.requests;
            let selection = stages.select_for_check(readings, &combinations)?;
            if let Ok(decided) = stages.decide_selection(requests, &selection, may_defer) {
                return Ok(stages.conclude_selection(&requests[0], selection, decided));
            }
        }
    }

    /// Denies a check with [further endpoints](crate::internals::PATH_IGNORES) where a forwarded
    /// request would be refused: an enforced rule depends on their `ambiguity`, or the file lists
    /// what may pass and lacks one of them. Also returns the objection, which a shadow limit raises
    /// without a denial.
    #[doc(hidden)]
    pub fn refuse_endpoints(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        ambiguity: Option<Ambiguity>,
    ) -> (Option<Decision<'_>>, Option<Objection>) {
        let plan = self.state.plan();
        let stages = Stages { state: &self.state, plan: &plan, now_ns };
        if matches!(self.state.listing(now_ns, &plan, request), Ok(Some(_))) {
            return (None, None);
        }
        let denial = |reason| Some(stages.decision(Verdict::uncounted("", reason)));
        let objection = ambiguity.and_then(|it| plan.objection_to(it));
        if let Some(objection) = objection {
            stages.keep_objection(request, objection);
            if !objection.is_shadow() {
                return (denial(Reason::Deny), Some(objection));
            }
        }
        if plan.unmatched() != Unmatched::Deny {
            return (None, objection);
        }
        let is_enforced = |index| !plan.rule_at(index).shadow;
        let is_matched =
            |route: &[_]| plan.matcher.matched_on(route, request).into_iter().any(is_enforced);
        if plan.matcher.routes_of_check(request).chunks(1).all(is_matched) {
            return (None, objection);
        }
        let objection = Objection::Enforced(Ambiguity::Path);
        stages.keep_objection(request, objection);
        (denial(Reason::Unmatched), Some(objection))
    }

    /// Like [`Limiter::service_limits`], for the `decision` on checked readings.
    #[doc(hidden)]
    pub fn read_quotas<'l>(
        &'l self,
        now_ns: u64,
        quotas: Quotas<'l>,
        decision: &Decision<'l>,
    ) -> Vec<ServiceLimit<'l>> {
        let mut limits = quotas.known;
        if !quotas.unread.is_empty() && decision.verdict.limit.is_some() {
            limits = loop {
                let plan = self.state.plan();
                let stages = Stages { state: &self.state, plan: &plan, now_ns };
                let matches = quotas.unread.iter().filter_map(|it| rematch(&plan, it)).collect();
                let intent = Intent { is_peek: quotas.is_free, ..Intent::CHECK };
                if let Ok(read) = read_matches(stages, intent, matches, &decision.verdict) {
                    break read;
                }
            };
        }
        // A header names each limit once, so the emptiest of its buckets stands for all.
        limits.dedup_by(|later, earlier| {
            let is_same = later.limit_name == earlier.limit_name;
            if is_same && later.remaining < earlier.remaining {
                std::mem::swap(later, earlier);
            }
            is_same
        });
        limits
    }
}

impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// See [`crate::Plan::combinations`]. This counts nothing.
    pub(crate) fn combinations<'r>(
        &self,
        readings: &'r Readings<'_>,
        endpoint: &'r [u8],
    ) -> Combinations<'r> {
        let lookup = |it: &Request<'_>| self.state.listing(self.now_ns, self.plan, it).ok()?;
        self.plan.combinations(readings, endpoint, &lookup)
    }

    /// Like [`Self::select`], and counts the skipped rules and an objection.
    #[inline]
    pub(crate) fn select_for_check(
        &self,
        readings: &Readings<'_>,
        combinations: &Combinations<'_>,
    ) -> Result<Selection<'p>, Ambiguity> {
        let listing_of = |it: &Request<'_>| self.listing(it, Op::Check);
        let first = &combinations.requests[0];
        self.select(readings, combinations, listing_of, Rule::count_skip)
            .inspect_err(|it| self.keep_objection(first, Objection::Enforced(*it)))
    }

    /// Counts the faults of a decided `selection`, and completes its result.
    #[inline]
    pub(crate) fn conclude_selection<A>(
        &self,
        request: &Request<'_>,
        selection: Selection<'p>,
        (answer, quotas): (A, Quotas<'l>),
    ) -> CheckedReadings<'l, A> {
        self.count_faults(selection.faults);
        let shadow_ambiguity = selection.shadow_ambiguity;
        if let Some(ambiguity) = shadow_ambiguity {
            self.keep_objection(request, Objection::Shadow(ambiguity));
        }
        let with_slots = selection.matches.iter().find(|it| it.rule.has_slots() && !it.rule.shadow);
        let slot_limit = with_slots.map(|it| self.state.names.get(it.rule.name_at));
        let report = selection.report.seal(&self.state.hasher);
        CheckedReadings { answer, quotas, report, shadow_ambiguity, slot_limit }
    }

    /// Stages 1 and 2 for the `combinations` of `readings`.
    pub(in crate::check) fn select(
        &self,
        readings: &Readings<'_>,
        combinations: &Combinations<'_>,
        listing_of: impl Fn(&Request<'_>) -> Option<Listing>,
        skipped: impl Fn(&Rule, &Request<'_>),
    ) -> Result<Selection<'p>, Ambiguity> {
        let matcher = &self.plan.matcher;
        let routes = matcher.routes(readings);
        // Such a file lists what may pass, so it exempts only what every reading of one path meets.
        let required_routes = match self.plan.unmatched() {
            Unmatched::Deny => matcher.lenient_routes(readings),
            Unmatched::Allow => Vec::new(),
        };
        let paid_rules = readings.paid.as_ref().map(|it| self.paid_rules(readings, it));
        let mut has_exemption = false;
        let has_listings = self.state.has_listings(self.plan);
        let mut selection = Selection { listing: Some(Listing::Allowed), ..Selection::default() };
        for request in &combinations.requests {
            let exempt_proxy = match has_listings.then(|| listing_of(request)).flatten() {
                Some(Listing::Allowed) => match self.exempt_proxy(readings, request) {
                    None => continue,
                    relay => relay,
                },
                listing @ Some(_) => return Ok(Selection { listing, ..Selection::default() }),
                None => None,
            };
            selection.listing = None;
            has_exemption |= exempt_proxy.is_some();
            selection.heed(combinations.objection)?;
            let is_enforced = |index| !self.plan.rule_at(index).shadow;
            let is_matched =
                |route: &[_]| matcher.matched_on(route, request).into_iter().any(is_enforced);
            let is_listed = |routes: &Routes| routes.chunks(1).all(is_matched);
            if !required_routes.is_empty() && !required_routes.iter().any(is_listed) {
                return Ok(Selection::default());
            }
            for index in matcher.matched_on(&routes, request) {
                let rule = self.plan.rule_at(index);
                if exempt_proxy.is_some_and(|relay| is_shared_behind(relay, rule, request))
                    || paid_rules.as_ref().is_some_and(|it| it.contains(&index))
                {
                    continue;
                }
                match self.hash_reading(rule, request, &mut selection.faults) {
                    Some(matched) => selection.add(matched, readings, request)?,
                    None => skipped(rule, request),
                }
            }
        }
        if has_exemption || paid_rules.is_some() {
            selection.pass_if_spared(self.plan.unmatched(), has_exemption);
        }
        selection.matches.sort_by_key(|it| (it.rule.at.limit, it.rule.at.override_index));
        Ok(selection)
    }

    /// Like [`Self::hash`], but an absent key is like an absent attribute.
    pub(in crate::check) fn hash_reading(
        &self,
        rule: &'p Rule,
        request: &Request<'_>,
        faults: &mut KeyFaults,
    ) -> Option<RuleMatch<'p>> {
        let matched = self.hash(rule, request, faults)?;
        if request.key.is_empty() && matched.hash.is_some() && rule.template.reads(KEY_FIELD) {
            faults.missing += 1;
            return (rule.missing == Missing::Deny).then_some(RuleMatch { hash: None, ..matched });
        }
        Some(matched)
    }

    /// Passes an objection to `request` to the history of denials.
    #[cold]
    fn keep_objection(&self, request: &Request<'_>, objection: Objection) {
        let Self { state, plan, now_ns } = *self;
        let kind = DenialKind::Ambiguous(objection);
        state.denials.add_without_bucket(now_ns, plan, &state.hasher, None, request, kind);
    }

    /// The decision on a request that is banned, exempt or paid for.
    #[inline]
    pub(crate) fn answer_without_rules(&self, selection: &Selection<'p>) -> Option<Decision<'l>> {
        if selection.is_paid {
            return Some(self.decision(Verdict::uncounted("", Reason::Ok)));
        }
        selection.listing.map(|listing| self.answer_listed(listing))
    }

    /// Stages 3 to 6.
    pub(crate) fn decide_selection(
        &self,
        requests: &[Request<'_>],
        selection: &Selection<'p>,
        may_defer: bool,
    ) -> Result<(Answer<'l>, Quotas<'l>), StalePlan> {
        let mut quotas = Quotas::default();
        if let Some(decision) = self.answer_without_rules(selection) {
            return Ok((Answer::Decided(decision), quotas));
        }
        let matches = &selection.matches;
        let callers = Callers::Requests(requests);
        let intent = Intent { has_one_caller: true, ..Intent::of(&requests[0], may_defer) };
        self.prefetch(matches);
        let mut results = ShortResults::new();
        let report = |verdict, next_unit| results.push((verdict, next_unit));
        if intent.op == Op::Check && self.decide_short(callers, matches, true, report).is_some() {
            let decision = self.answer_short(intent.details, matches, &results, &mut quotas.known);
            return Ok((Answer::Decided(decision), quotas));
        }
        let is_free = intent.is_peek && intent.op == Op::Check;
        Ok((self.decide(&intent, callers, matches)?, Quotas { is_free, ..Quotas::of(matches) }))
    }
}

impl<'p> Selection<'p> {
    /// Lets a request pass whose rules have all been left out. It would otherwise count as unmatched.
    #[cold]
    fn pass_if_spared(&mut self, unmatched: Unmatched, has_exemption: bool) {
        let is_enforced = self.matches.iter().any(|it| !it.rule.shadow);
        if is_enforced || (unmatched == Unmatched::Allow && !self.matches.is_empty()) {
            return;
        }
        self.matches.clear();
        self.listing = has_exemption.then_some(Listing::Allowed);
        self.is_paid = !has_exemption;
    }

    /// Adds a rule that applies to `request`, which is one of the `readings`.
    fn add(
        &mut self,
        matched: RuleMatch<'p>,
        readings: &Readings<'_>,
        request: &Request<'_>,
    ) -> Result<(), Ambiguity> {
        let RuleMatch { rule, hash, .. } = matched;
        if !self.matches.iter().any(|it| it.hash == hash && it.rule.id == rule.id) {
            self.matches.push(matched);
        }
        let Some(hash) = hash else { return Ok(()) };
        let mut contradictory = readings.fields().filter(|field| field.is_contradictory());
        if contradictory
            .any(|field| rule.template.reads(field.name) || rule.reads_plan_from(field.name))
        {
            self.heed(Some(Objection::new(Ambiguity::TwoKeys, rule.shadow)))?;
        }
        let Some(counted) = rule.response_matcher() else { return Ok(()) };
        if counted.has_conditions() {
            let routes = self
                .counted_routes
                .entry(rule.at.limit)
                .or_insert_with(|| counted.routes(readings));
            if counted.matched_on(routes, request).is_empty() {
                return Ok(());
            }
        }
        let objection = self.report.add(rule, hash);
        self.heed(objection)
    }

    fn heed(&mut self, objection: Option<Objection>) -> Result<(), Ambiguity> {
        match objection {
            Some(Objection::Enforced(ambiguity)) => return Err(ambiguity),
            Some(Objection::Shadow(ambiguity)) => self.shadow_ambiguity = Some(ambiguity),
            None => {}
        }
        Ok(())
    }
}
