//! Forwards one request with the values of the layer's options.

use std::sync::Arc;

use client::{Answer, Client, Silence};
use http::request::Parts;
use limiter::internals::{Ambiguity, NO_KEY, PATH_IGNORES, most_lenient};
use wire::forwarded::{MiddlewareRequest, Mode, Note};

use crate::attempt::Attempt;
use crate::backend::{NoDecision, Ruling, Verdict};
use crate::caller::{CallerAddress, CallerKey, UnknownPeer, client_address};
use crate::check::{HttpCheck, original_uri, usual_endpoint};
use crate::layer::RateLimitLayer;
use crate::local_failures::Guesser;
use crate::passage::Passage;

const NO_ADDRESS: &str = "the rate limiter does not know the client's address; serve the router \
                          with `into_make_service_with_connect_info::<SocketAddr>()`";
const TOO_MANY: &str = "the check has more than 16 attributes or 3 other costs; add fewer";

impl RateLimitLayer {
    /// Checks the request, or reserves for `attempt`. Returns `None` if the request is skipped, or an
    /// outer layer has done the same.
    pub(crate) async fn decide(
        &self,
        request: &mut Parts,
        is_preflight: bool,
        mut attempt: Option<&mut Attempt>,
    ) -> Result<Option<Ruling>, NoDecision> {
        let Some(mut passage) = self.passage_of(request, is_preflight)? else { return Ok(None) };
        let outer = passage.find_outer(request);
        let mut on_path = outer.iter().filter(|it| it.uri.path() == passage.uri.path());
        let is_covered = match &mut attempt {
            Some(attempt) => on_path.flat_map(|it| &it.tally).any(|it| attempt.try_join(it)),
            None => on_path.next().is_some(),
        };
        if is_covered {
            return Ok(None);
        }
        passage.tally = attempt.as_ref().map(|it| it.tally.clone());

        let outcome = attempt.as_ref().map(|it| it.outcome());
        let units = Vec::from_iter(outcome.into_iter().flat_map(|it| it.reserved_units()));
        let address = passage.address.map(CallerAddress::to_attribute).unwrap_or_default();
        let record = passage.check.to_record(request, &address, &units);
        let mut record = record.ok_or_else(|| NoDecision::Misconfigured(TOO_MANY.to_owned()))?;
        record.mode = outcome.map_or(Mode::Check, |it| Mode::Reserve(it.ttl));
        record.notes = notes_of(&outer, outcome.map(|_| &units[..]));
        let mut ruling = match self.backend.decide(&mut record, &request.headers).await? {
            Verdict::Ruled(ruling) => ruling,
            Verdict::Silent(client, silence) => {
                let alone = Unanswered { request, record: &record, address: passage.address };
                Ruling::without_node(alone.decide(client, silence, attempt.as_deref())?)
            }
        };
        let lines = record.headers.iter().map(|(name, it)| (name.to_vec(), it.to_vec())).collect();
        drop(record);
        passage.lines = lines;
        if let Some((attempt, grant)) = attempt.zip(ruling.grant.take()) {
            attempt.hold(grant);
        }
        passage.record(request);
        Ok(Some(ruling))
    }

    /// Returns `None` if the request is skipped.
    fn passage_of(
        &self,
        request: &Parts,
        is_preflight: bool,
    ) -> Result<Option<Passage>, NoDecision> {
        let address = client_address(request, self.proxies.as_ref())
            .map_err(|UnknownPeer| NoDecision::Misconfigured(NO_ADDRESS.to_owned()))?;
        let key = self.key.key(request);
        let is_ambiguous = key.is_none();
        let mut check = HttpCheck::adding(key.unwrap_or_default());
        // A preflight never has the caller's key.
        let mut adds_key =
            !check.key.is_empty() || !(is_preflight || matches!(self.key, CallerKey::Address));
        if let Some(adjust) = &self.adjust {
            if !adds_key {
                check.key = address.map(CallerAddress::to_key).unwrap_or_default();
            }
            check.endpoint = usual_endpoint(request);
            check.attributes.extend(address.map(|it| ("ip".to_owned(), it.to_attribute())));
            let shown = check.clone();
            adjust(request, &mut check);
            // The node reads the values that the function has left as they were.
            adds_key |= check.key != shown.key;
            if check.endpoint == shown.endpoint {
                check.endpoint.clear();
            }
            check.attributes.retain(|it| !shown.attributes.contains(it));
        }
        if check.is_skipped {
            return Ok(None);
        }
        if is_ambiguous {
            return Err(NoDecision::Ambiguous(Ambiguity::TwoKeys.to_string()));
        }
        if !adds_key {
            check.key.clear();
        } else if check.key.is_empty() {
            check.key = NO_KEY.to_vec();
        }
        let backend = Arc::clone(&self.backend);
        let uri = original_uri(request).clone();
        Ok(Some(Passage { backend, check, address, uri, lines: Vec::new(), tally: None }))
    }
}

/// Says what the `outer` layers have counted, and which of the `reserved_units` they have not.
fn notes_of<'r>(outer: &[&'r Passage], reserved_units: Option<&[&'r str]>) -> Vec<Note<'r>> {
    let mut notes = Vec::from_iter(outer.iter().map(|it| Note::Paid(it.uri.path().as_bytes())));
    notes.dedup();
    let Some(units) = reserved_units.filter(|_| !outer.is_empty()) else { return notes };
    let tallies = || outer.iter().flat_map(|it| &it.tally);
    let owed = units.iter().filter(|unit| !tallies().any(|it| it.has_reserved(unit)));
    notes.extend(owed.map(|unit| Note::Owed(unit.as_bytes())));
    notes.extend(tallies().next().is_none().then_some(Note::OwedSlots));
    notes
}

/// A request that no node has answered.
struct Unanswered<'r> {
    request: &'r Parts,
    record: &'r MiddlewareRequest<'r>,
    address: Option<CallerAddress>,
}

impl Unanswered<'_> {
    /// Applies the client's policy, and then the local count of the `attempt`.
    #[cold]
    fn decide(
        &self,
        client: &Client,
        silence: Silence,
        attempt: Option<&Attempt>,
    ) -> Result<Answer, NoDecision> {
        let address_key = self.address.map(CallerAddress::to_key);
        let endpoint = usual_endpoint(self.request);
        let mut check = self.record.added.clone();
        if check.key.is_empty() {
            check.key = address_key.as_deref().unwrap_or(NO_KEY);
        }
        if check.endpoint.is_empty() {
            check.endpoint = &endpoint;
        }
        for (name, value) in [("ip", self.record.address), (PATH_IGNORES, most_lenient(false))] {
            if !value.is_empty() && check.attributes.iter().all(|it| it.0 != name.as_bytes()) {
                // A local limit does without the values that find no room.
                let _ = check.attributes.try_push((name.as_bytes(), value));
            }
        }
        let answer = client.answer_silence(&check, silence)?;
        // Only `OnSilence::Closed` denies without consulting a limit.
        if !answer.allowed && answer.reason.is_none() {
            return Err(NoDecision::Unavailable);
        }
        let Some((attempt, key)) = attempt.zip(address_key.as_deref()).filter(|_| answer.allowed)
        else {
            return Ok(answer);
        };
        Ok(attempt
            .handle_silence(Guesser::new(key, check.endpoint), answer.source)
            .unwrap_or(answer))
    }
}
