//! Sends a check or a settlement to the node: in a binary frame if its address may accept one, and
//! over HTTP otherwise.

use std::io::ErrorKind;
use std::time::Duration;

use clap::Args;
use client::{
    Addresses, Answer, Credentials, DEFAULT_TIMEOUT, OnSilence, Options, Silence, Source, blocking,
};
use config::wait::MAX_WAIT_MAX;
use serving::host::environment;

use super::address::NodeAddress;
use super::http_client::{HttpTarget, NO_NODE, Operator, RequestFailure, TargetArgs};

/// The options that say where a request goes.
#[derive(Debug, Args)]
pub(super) struct DeliveryArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// How long to wait for the answer, such as 250ms; a bare number means milliseconds
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_timeout)]
    timeout: Duration,
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    match text.parse() {
        Ok(ms) => Ok(Duration::from_millis(ms)),
        Err(_) => config::parse_time(text).map(Duration::from_nanos),
    }
}

/// A request that has a form for each of the two protocols.
pub(super) trait Deliverable {
    /// The node's answer.
    type Reply;

    fn send_frame(&self, client: &mut blocking::Client) -> Result<Self::Reply, Undelivered>;

    fn send_http(&self, node: &Operator, timeout: Duration) -> Result<Self::Reply, RequestFailure>;

    /// Tells the user what follows from a missing answer.
    fn consequence(&self, may_have_applied: bool) -> &'static str;
}

/// Why a frame has no result.
pub(super) enum Undelivered {
    /// The node did not answer.
    Silent(Silence),
    /// The client or the node refused the request. Nothing was changed.
    Refused(String),
    /// One side does not accept the other's credentials.
    Distrusted(client::Refusal),
}

impl From<client::Error> for Undelivered {
    fn from(error: client::Error) -> Self {
        error.refusal().map_or_else(|| Self::Refused(error.to_string()), Self::Distrusted)
    }
}

/// Returns `answer` unless the client's fallback made it up.
pub(super) fn from_node(answer: Answer) -> Result<Answer, Undelivered> {
    match answer.source {
        Source::Fallback(silence) => Err(Undelivered::Silent(silence)),
        Source::Node => Ok(answer),
    }
}

/// How long the node may defer an HTTP request, so that its answer arrives within `timeout`.
pub(super) fn max_wait_ms(timeout: Duration) -> u128 {
    (timeout / 2).min(MAX_WAIT_MAX).as_millis()
}

impl DeliveryArgs {
    /// Sends `request` and returns the node's answer.
    ///
    /// # Errors
    /// The address is invalid, or the node refuses the request or does not answer.
    pub(super) fn send<D: Deliverable>(&self, request: &D) -> Result<D::Reply, String> {
        let environment = environment::of_process();
        let given = NodeAddress::given(self.target.addr.as_deref(), &environment)?;
        let address = match &given {
            Some(given) => match given.to_frames() {
                Some(address) => address,
                None => return self.send_http(given, request),
            },
            None => NodeAddress::default_frames(&environment).into(),
        };
        let options = &self.target.credentials;
        let credentials = match &given {
            Some(NodeAddress::Tls(_)) => options.to_client()?,
            Some(NodeAddress::TcpFrames(_)) => {
                options.allow_plain(&address).and(options.to_client())?
            }
            Some(NodeAddress::Port(port) | NodeAddress::Udp(port)) => {
                options.allow_plain(port).map(|()| Credentials::default())?
            }
            _ => Credentials::default(),
        };
        let silence = match request.send_frame(&mut self.client(&address, credentials)?) {
            Ok(reply) => return Ok(reply),
            Err(Undelivered::Refused(message)) => return Err(message),
            Err(Undelivered::Distrusted(refusal)) => {
                let consequence = request.consequence(false);
                return Err(format!("no connection to `{address}`: {refusal}; {consequence}"));
            }
            Err(Undelivered::Silent(silence)) => silence,
        };
        let (cause, may_have_applied) = match &given {
            _ if !is_closed(silence) => (silence.to_string(), silence.may_have_been_spent()),
            // No socket received the datagram, so a second attempt cannot spend twice.
            Some(port @ NodeAddress::Port(_)) => return self.send_http(port, request),
            _ => (NO_NODE.to_owned(), false),
        };
        let consequence = request.consequence(may_have_applied);
        Err(format!("no answer from `{address}`: {cause}; {consequence}"))
    }

    fn client(
        &self,
        address: &Addresses,
        credentials: Credentials,
    ) -> Result<blocking::Client, String> {
        let timeout = self.timeout;
        let options = Options {
            timeout,
            // The default time-out alone would let the node extend it.
            max_wait: (timeout == DEFAULT_TIMEOUT).then_some(timeout / 2),
            on_silence: OnSilence::Closed,
            ..Options::default()
        };
        blocking::Client::with_credentials(address.clone(), options, credentials)
            .map_err(|error| error.to_string())
    }

    fn send_http<D: Deliverable>(
        &self,
        address: &NodeAddress,
        request: &D,
    ) -> Result<D::Reply, String> {
        let timeout = self.timeout;
        let target = match address.find_http(timeout)? {
            // The frame has already found the UDP port closed.
            HttpTarget::TcpOrUdp(port) => HttpTarget::Tcp(port),
            target => target,
        };
        request.send_http(&Operator::at(target, &self.target.credentials)?, timeout).map_err(
            |failure| {
                format!("{}; {}", failure.message, request.consequence(failure.may_have_applied))
            },
        )
    }
}

/// Whether no socket received the frame. A client that sends many datagrams cannot tell which one
/// a closed port refused, but a command has only one in flight.
fn is_closed(silence: Silence) -> bool {
    matches!(
        silence,
        Silence::Unreachable(ErrorKind::NotFound | ErrorKind::ConnectionRefused)
            | Silence::Lost(ErrorKind::ConnectionRefused)
    )
}
