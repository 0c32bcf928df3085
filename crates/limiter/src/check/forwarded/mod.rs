//! Requests that a gateway forwards. [`readings`] decides such a request, and [`report`] counts its
//! response. [`slots`] looks for its slots beforehand.

pub(crate) mod readings;
pub(crate) mod report;
mod slots;
mod spared;
