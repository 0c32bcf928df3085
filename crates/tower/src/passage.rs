//! Records in a request which layers it has passed, so that it counts once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::request::Parts;

use crate::attempt::Tally;
use crate::backend::LimitBackend;
use crate::check::HttpCheck;

/// The check that one layer has made for a request.
pub(crate) struct Passage {
    backend: Arc<LimitBackend>,
    check: HttpCheck,
    /// `None` unless the layer counts by outcome.
    pub(crate) tally: Option<Tally>,
    is_superseded: AtomicBool,
}

#[derive(Clone, Default)]
struct Passages(Vec<Arc<Passage>>);

impl Passage {
    pub(crate) fn record(
        request: &mut Parts,
        backend: Arc<LimitBackend>,
        check: HttpCheck,
        tally: Option<Tally>,
    ) -> Arc<Self> {
        let passage = Arc::new(Self { backend, check, tally, is_superseded: false.into() });
        request.extensions.get_or_insert_default::<Passages>().0.push(Arc::clone(&passage));
        passage
    }

    /// Returns the passages of the outer layers that have made the same check.
    pub(crate) fn find_equal<'r>(
        request: &'r Parts,
        backend: &Arc<LimitBackend>,
        check: &HttpCheck,
    ) -> Vec<&'r Self> {
        let all = request.extensions.get().into_iter().flat_map(|Passages(all)| all);
        let equal = all.filter(|it| Arc::ptr_eq(&it.backend, backend) && it.check == *check);
        equal.map(Arc::as_ref).collect()
    }

    /// Leaves the headers to an inner layer, which has a later answer from the same limits.
    pub(crate) fn supersede(&self) {
        self.is_superseded.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Relaxed)
    }
}
