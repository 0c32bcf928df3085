//! Notes whether any check has carried the attributes that rules need, and the file does not declare.
//!
//! A sample would miss a rare attribute, so this sees every check until all have come.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use limiter::internals::ATTRIBUTES_MAX;

#[derive(Debug, Default)]
pub(super) struct AwaitedAttributes {
    /// Spares a check the list once nothing is awaited.
    is_waiting: AtomicBool,
    attributes: ArcSwap<Vec<Arc<Awaited>>>,
}

#[derive(Debug)]
struct Awaited {
    name: String,
    /// The node's forwarded requests when a rule began to need it.
    forwarded_before: u64,
    is_carried: AtomicBool,
}

impl AwaitedAttributes {
    /// Awaits the first of `names`, as many as one check can carry. It keeps what it knows of them.
    pub(super) fn replace<'n>(&self, names: impl Iterator<Item = &'n String>, forwarded: u64) {
        let known = self.attributes.load();
        let to_awaited = |name: &String| match known.iter().find(|it| it.name == *name) {
            Some(awaited) => Arc::clone(awaited),
            None => Arc::new(Awaited {
                name: name.clone(),
                forwarded_before: forwarded,
                is_carried: AtomicBool::new(false),
            }),
        };
        self.attributes.store(Arc::new(names.take(ATTRIBUTES_MAX).map(to_awaited).collect()));
        self.is_waiting.store(true, Ordering::SeqCst);
    }

    /// `carries` says whether the checks at hand have the attribute with a name.
    #[inline]
    pub(super) fn note(&self, carries: impl Fn(&[u8]) -> bool) {
        if self.is_waiting.load(Ordering::Relaxed) {
            self.inspect(&carries);
        }
    }

    pub(super) fn lacking(&self, forwarded: u64, requests_min: u64) -> Vec<String> {
        let attributes = self.attributes.load();
        let lacking = attributes.iter().filter(|it| {
            !it.is_carried() && forwarded.saturating_sub(it.forwarded_before) >= requests_min
        });
        lacking.map(|it| it.name.clone()).collect()
    }

    #[inline(never)]
    fn inspect(&self, carries: &dyn Fn(&[u8]) -> bool) {
        let attributes = self.attributes.load();
        for awaited in attributes.iter().filter(|it| !it.is_carried()) {
            if carries(awaited.name.as_bytes()) {
                awaited.is_carried.store(true, Ordering::Relaxed);
            }
        }
        if !attributes.iter().all(|it| it.is_carried()) {
            return;
        }
        self.is_waiting.store(false, Ordering::SeqCst);
        // A reload may have added a name since the list was read.
        if !self.attributes.load().iter().all(|it| it.is_carried()) {
            self.is_waiting.store(true, Ordering::SeqCst);
        }
    }
}

impl Awaited {
    fn is_carried(&self) -> bool {
        self.is_carried.load(Ordering::Relaxed)
    }
}
