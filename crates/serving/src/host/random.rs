//! Random bytes from the kernel, for secrets and ids.

use std::io;

use rustix::rand::{GetRandomFlags, getrandom};

/// Returns `N` random bytes. The kernel fills up to 256 in one call.
///
/// # Errors
/// The kernel refuses the call.
pub fn bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom(&mut bytes, GetRandomFlags::empty())?;
    Ok(bytes)
}
