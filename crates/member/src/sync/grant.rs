//! Resets and grants in transit to the sync thread.
//!
//! They must run there, because only that thread knows which batches have arrived from each peer.

use limiter::internals::{Attributes, Terms, unknown_variant};
use limiter::{Operation, Request};

/// An owned [`Operation::Reset`] or [`Operation::Grant`].
#[derive(Clone, Debug)]
pub(crate) struct OwnedGrant {
    endpoint: Vec<u8>,
    key: Vec<u8>,
    attributes: Vec<(Vec<u8>, Vec<u8>)>,
    terms: Option<Terms>,
    limit: Option<String>,
    /// `None` means a reset.
    units: Option<u64>,
}

impl OwnedGrant {
    /// Returns `None` for any other operation.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn from_operation(operation: &Operation<'_>) -> Option<Self> {
        let (request, limit, units) = match operation {
            Operation::Reset { request, limit } => (request, limit, None),
            Operation::Grant { request, limit, units } => (request, limit, Some(*units)),
            Operation::Ban { .. }
            | Operation::Unban { .. }
            | Operation::Override { .. }
            | Operation::EndOverride { .. } => return None,
            _ => unknown_variant(),
        };
        let attributes = request.attributes.iter();
        Some(Self {
            endpoint: request.endpoint.to_vec(),
            key: request.key.to_vec(),
            attributes: attributes.map(|(name, value)| (name.to_vec(), value.to_vec())).collect(),
            terms: request.terms,
            limit: limit.map(str::to_owned),
            units,
        })
    }

    pub(crate) fn to_operation(&self) -> Operation<'_> {
        let attributes: Attributes<'_> =
            self.attributes.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        let mut request = Request::check(&self.endpoint, &self.key);
        request.attributes = attributes;
        request.terms = self.terms;
        let limit = self.limit.as_deref();
        match self.units {
            None => Operation::Reset { request, limit },
            Some(units) => Operation::Grant { request, limit, units },
        }
    }
}
