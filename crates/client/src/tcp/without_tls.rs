//! Takes the place of `tls.rs` without the feature `tls`. Its types have no values.

use std::io;
use std::net::TcpStream;

use crate::address::NEEDS_TLS_FEATURE;
use crate::{Credentials, Refusal};

#[derive(Clone, Debug)]
pub(super) enum TlsConfig {}

impl TlsConfig {
    pub(super) fn load(_: &Credentials, _: &str) -> Result<Self, String> {
        Err(NEEDS_TLS_FEATURE.to_owned())
    }

    pub(super) fn start(&self) -> io::Result<TlsSession> {
        match *self {}
    }
}

#[derive(Debug)]
pub(super) enum TlsSession {}

impl TlsSession {
    pub(super) fn encrypt(&mut self, _: &[u8], _: &mut impl io::Write) -> io::Result<()> {
        match *self {}
    }

    pub(super) fn read(&mut self, _: &TcpStream, _: &mut [u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(super) fn has_unread(&self) -> bool {
        match *self {}
    }

    pub(super) fn close(&mut self) {
        match *self {}
    }
}

pub(super) fn to_refusal(_: &io::Error) -> Option<Refusal> {
    None
}
