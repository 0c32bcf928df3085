//! Requests that a gateway forwards. [`readings`] decides such a request, and [`report`] counts its
//! response.

pub(crate) mod readings;
pub(crate) mod report;
