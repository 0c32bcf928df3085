//! Matches several requests that are decided as one.

use smallvec::SmallVec;

use super::context::Stages;
use super::intent::{KeyFaults, RuleMatch, RuleMatches};
use super::rule_check::RuleCheck;
use crate::model::{Op, Request, RequestError, Terms};
use crate::plan::{Listing, Matched};

/// The rules of several requests. Each bucket appears once.
#[derive(Default)]
pub(crate) struct GatheredRules<'p> {
    pub(crate) matches: RuleMatches<'p>,
    /// For each match, the parameters that came with its request.
    pub(super) terms: SmallVec<[Option<Terms>; 4]>,
}

/// What decides one of the requests.
#[derive(Debug)]
pub(crate) enum DecidedBy {
    Listing(Listing),
    /// Indices into the matches of all requests.
    Rules(SmallVec<[usize; 4]>),
}

impl<'p> GatheredRules<'p> {
    /// Adds the rules of a valid `request`. For a bucket that is already there, `combine` gives the
    /// cost of both requests.
    pub(crate) fn add<'l: 'p>(
        &mut self,
        stages: Stages<'l, 'p>,
        request: &Request<'_>,
        combine: fn(u64, u64) -> u64,
    ) -> Result<DecidedBy, RequestError> {
        let mut buffer = Matched::new();
        let rules = stages.plan.deciding(request, &mut buffer)?;
        if stages.state.has_listings(stages.plan)
            && let Some(listing) = stages.listing(request, Op::Check)
        {
            return Ok(DecidedBy::Listing(listing));
        }
        let (mut own, mut faults) = (SmallVec::new(), KeyFaults::default());
        let start = self.matches.len();
        for rule in rules.iter().map(|index| stages.plan.rule_at(*index)) {
            let Some(new) = stages.hash(rule, request, &mut faults) else {
                rule.count_skip(request);
                continue;
            };
            let same = self.matches.iter().position(|it| it.hash.is_some() && it.hash == new.hash);
            own.push(same.unwrap_or(self.matches.len()));
            match same {
                Some(at) => self.matches[at].cost = combine(self.matches[at].cost, new.cost),
                None => self.push(new, request.terms),
            }
        }
        stages.prefetch(&self.matches[start..]);
        stages.count_faults(faults);
        Ok(DecidedBy::Rules(own))
    }

    pub(super) fn push(&mut self, matched: RuleMatch<'p>, terms: Option<Terms>) {
        self.matches.push(matched);
        self.terms.push(terms);
    }

    /// Whether no enforced limit applies to the request that `decided_by` belongs to.
    pub(crate) fn is_unmatched(&self, decided_by: &DecidedBy) -> bool {
        matches!(decided_by, DecidedBy::Rules(own) if own.iter().all(|at| self.matches[*at].rule.shadow))
    }

    /// Gives the rule check of each match the parameters of its request.
    pub(crate) fn pass_terms(&self, rule_checks: &mut [RuleCheck<'p>]) {
        rule_checks.iter_mut().zip(&self.terms).for_each(|(it, terms)| it.terms = *terms);
    }
}
