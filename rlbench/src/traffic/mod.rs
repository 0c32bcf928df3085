//! The two loads that the commands give to the generator: a steady stream, and a drawn schedule.

pub(crate) mod codec;
mod pace;
pub(crate) mod playback;
mod sending;
mod steady;
mod tally;

use load_test::generator::ServerAddress;

use self::codec::Codec;
pub(crate) use self::sending::SendFigures;
pub(crate) use self::steady::{Shape, SteadyClient, Until};
pub(crate) use self::tally::LoadTally;

/// A server's address and protocol.
#[derive(Clone, Debug)]
pub(crate) struct LoadTarget {
    pub(crate) address: ServerAddress,
    pub(crate) codec: Codec,
}

impl LoadTarget {
    /// A listener for rlnode's binary frames.
    pub(crate) fn frames(address: ServerAddress) -> Self {
        Self { codec: Codec::Frame { is_padded: address.needs_padding() }, address }
    }
}
