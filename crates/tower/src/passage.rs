//! Records in a request which layers it has passed, so that it counts once.

use std::sync::Arc;

use http::Uri;
use http::request::Parts;

use crate::attempt::Tally;
use crate::backend::{LimitBackend, lines_of};
use crate::caller::CallerAddress;
use crate::check::HttpCheck;

/// What one layer has forwarded of a request.
#[derive(Clone)]
pub(crate) struct Passage {
    pub(crate) backend: Arc<LimitBackend>,
    pub(crate) check: HttpCheck,
    pub(crate) address: Option<CallerAddress>,
    pub(crate) uri: Uri,
    /// The header lines that the limiter has got.
    pub(crate) lines: Vec<(Vec<u8>, Vec<u8>)>,
    /// `None` unless the layer counts by outcome.
    pub(crate) tally: Option<Tally>,
}

#[derive(Clone, Default)]
struct Passages(Vec<Passage>);

impl Passage {
    pub(crate) fn record(self, request: &mut Parts) {
        request.extensions.get_or_insert_default::<Passages>().0.push(self);
    }

    /// Returns the passages of the outer layers that have counted the same request, apart from its path.
    pub(crate) fn find_outer<'r>(&self, request: &'r Parts) -> Vec<&'r Self> {
        let all = request.extensions.get().into_iter().flat_map(|Passages(all)| all);
        let is_equal = |it: &&Self| {
            Arc::ptr_eq(&it.backend, &self.backend)
                && it.check == self.check
                && it.address == self.address
                && it.uri.query() == self.uri.query()
                && it.has_lines_of(request)
        };
        all.filter(is_equal).collect()
    }

    /// A layer in between may have put a verified user in place of the caller's claim.
    fn has_lines_of(&self, request: &Parts) -> bool {
        let Some(list) = self.backend.header_list() else { return true };
        let sent = self.lines.iter().map(|(name, value)| (&name[..], &value[..]));
        sent.filter(|(name, _)| list.contains(name)).eq(lines_of(&request.headers, Some(&list)))
    }
}
