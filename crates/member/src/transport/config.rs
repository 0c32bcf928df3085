//! The QUIC parameters for peer connections.

use std::sync::Arc;
use std::time::Duration;

use quinn::{
    AckFrequencyConfig, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt,
};

/// A connection is idle after this many failure timeouts. The cluster has lost a silent peer long before,
/// so this only cleans up. It must outlast a stall of both ends, which then keep their link. Two peers use
/// the shorter of their idle times.
const IDLE_FAILURE_TIMEOUTS: u32 = 20;

/// The window fits the largest frame, so that a frame never waits for the reader twice.
pub(super) const STREAM_WINDOW: u32 = 4 << 20;

/// One stream for pings and one for bulk data.
pub(super) const UNI_STREAMS_MAX: u32 = 2;

/// The ordered stream.
pub(super) const BIDI_STREAMS_MAX: u32 = 1;

/// One stream window more than all streams need. An unread stream thus cannot starve the ping
/// stream of credit, and a slow reader does not look dead.
const CONNECTION_WINDOW: u32 = STREAM_WINDOW * (UNI_STREAMS_MAX + BIDI_STREAMS_MAX + 1);

/// The least delay that Quinn allows. It only matters on tail loss, which QUIC repairs after two round
/// trips, this delay and its timers. That should happen before the peer counts as late. On loopback
/// such a batch measured 29 ms with the default of 25 ms, and 6 ms with this value.
const ACK_DELAY_MAX: Duration = Duration::from_millis(1);

/// With this estimate QUIC retransmits a lost first packet after 100 ms. The default of 333 ms
/// would make that a second.
const INITIAL_RTT: Duration = Duration::from_millis(33);

/// Datagrams carry only gossip, a few hundred bytes at a time.
const DATAGRAM_BUFFER: usize = 64 << 10;

/// The upper bound of path MTU discovery. Replication costs CPU per packet, so it gains from
/// networks with jumbo frames. Quinn passes up to ten packets to the kernel as one UDP datagram
/// (GSO), and a larger bound would exceed that datagram's 65,507 bytes.
const PACKET_BYTES_MAX: u16 = 6_500;

/// Returns the parameters of the endpoint.
pub(super) fn endpoint() -> EndpointConfig {
    let mut config = EndpointConfig::default();
    // Without greasing, a datagram that lacks the fixed bit is known not to be QUIC.
    config.grease_quic_bit(false);
    config.max_udp_payload_size(PACKET_BYTES_MAX).expect("QUIC allows 1,200 to 65,527 bytes");
    config
}

/// Returns the parameters for both incoming and outgoing connections.
pub(super) fn transport(failure_timeout: Duration) -> Arc<TransportConfig> {
    let idle = IdleTimeout::try_from(failure_timeout * IDLE_FAILURE_TIMEOUTS);
    let mut ack_frequency = AckFrequencyConfig::default();
    ack_frequency.max_ack_delay(Some(ACK_DELAY_MAX));
    let mut mtu_discovery = MtuDiscoveryConfig::default();
    mtu_discovery.upper_bound(PACKET_BYTES_MAX);

    let mut config = TransportConfig::default();
    config
        .max_idle_timeout(Some(idle.expect("a failure timeout is a few seconds")))
        // Each link sends its own pings.
        .keep_alive_interval(None)
        .max_concurrent_bidi_streams(VarInt::from_u32(BIDI_STREAMS_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(UNI_STREAMS_MAX))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW))
        .send_window(u64::from(CONNECTION_WINDOW))
        .ack_frequency_config(Some(ack_frequency))
        .mtu_discovery_config(Some(mtu_discovery))
        .initial_rtt(INITIAL_RTT)
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER))
        .datagram_send_buffer_size(DATAGRAM_BUFFER);
    Arc::new(config)
}
