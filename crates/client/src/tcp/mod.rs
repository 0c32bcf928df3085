//! Frames over TCP, with or without TLS, as `docs/connect/clients.md` describes.
//!
//! Both clients share all modules but `driver`. The `dialer` decides when a `round` begins, whose
//! `race` opens a `connection` with the credentials of the `keyring`.

mod connection;
mod dialer;
mod driver;
mod keyring;
mod race;
mod round;
#[cfg_attr(not(feature = "tls"), path = "without_tls.rs")]
mod tls;
#[cfg(feature = "tls")]
pub(crate) mod verifier;

pub(crate) use connection::TcpConnection;
pub(crate) use dialer::{Dialer, ROUND_WAIT_MAX, RoundEnd, RoundWait};
pub(crate) use driver::TcpDriver;
pub(crate) use keyring::verify_credentials;
pub(crate) use race::RoundFailure;
