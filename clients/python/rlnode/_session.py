"""Connections over TCP, with or without TLS, and the round that opens one."""

import socket
import time
from contextlib import suppress

from . import _codec as codec
from ._address import Address
from ._channel import Channel, find_shortage
from ._credentials import Credentials
from ._model import CredentialError
from ._resolver import Resolver

# An address gets this long for its welcome. Two dead hosts then fit in the wait for a round.
_ADDRESS_S = 0.4
# No other address is left to try, and TCP repeats a lost SYN only after a second.
_LAST_ADDRESS_S = 3.0
# It outlasts a retransmission, and still lets a client leave a frozen or slow host within a second.
_SILENT_S = 0.5
# It protects a caller from a flood.
_POLL_READS_MAX = 64
_REFUSALS = {
    8: "it requires a credential; give a token or a certificate",
    9: "it does not accept the token or the certificate's name",
    10: "the caller lacks the right `check`",
}


class Dialer:
    """Opens connections to one address. Threads may share it."""

    def __init__(self, address: Address, credentials: Credentials) -> None:
        self.address = address
        self.credentials = credentials
        self.resolver = Resolver(address)

    def run_round(self) -> "Session | CredentialError | OSError":
        """Tries each IP address until one welcomes the client. It may block for seconds."""
        refusal, failure = None, OSError("the host name has no address")
        ips = self.resolver.order()
        if not ips:
            return find_shortage() or failure
        for ip in ips:
            try:
                return self._open(ip, _LAST_ADDRESS_S if ip == ips[-1] else _ADDRESS_S)
            except CredentialError as error:
                refusal = error
            except OSError as error:
                failure = error
            except codec.MalformedError:
                failure = OSError("the reply is not a welcome; check the port and the scheme")
            self.resolver.avoid(ip)
        return refusal or failure

    def _open(self, ip: str, wait_s: float) -> "Session":
        """Tries again if the node ends the handshake, as the old process of a restart does."""
        with suppress(BrokenPipeError, ConnectionAbortedError, ConnectionResetError):
            return Session(self, ip, wait_s)
        return Session(self, ip, wait_s)


class Session(Channel):
    """A TCP connection that a node has welcomed."""

    def __init__(self, dialer: Dialer, ip: str, wait_s: float) -> None:
        """Blocks until the welcome. Raises `CredentialError`, `OSError` or `MalformedError`."""
        self.ip = ip
        self._resolver = dialer.resolver
        self._tls = dialer.credentials.begin_tls(dialer.address)
        self._answered_at = 0.0
        self._silent_since: float | None = None
        deadline = time.monotonic() + wait_s
        super().__init__(dialer.address, ip, wait_s)
        try:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._shake_hands(deadline)
            self._greet(dialer.credentials, deadline)
            self.socket.setblocking(False)
        except BaseException as error:
            with self.socket:
                self._raise_tls_refusal(error)
            raise

    def seal(self, frame: bytes) -> bytes:
        return self._tls.encrypt(frame) if self._tls else frame

    def receive(self) -> list[bytes]:
        data = self._read()
        if self._tls:
            data = self._tls.decrypt(data)
        frames, self._partial = codec.split_stream(self._partial + data)
        if any(map(codec.is_goaway, frames)) or (self._tls and self._tls.is_closed):
            self.leave()
        return frames

    def leave(self) -> None:
        self.is_leaving = True
        self._resolver.avoid(self.ip)

    def poll(self) -> None:
        """Notices a goaway or a close without waiting. It drops any replies."""
        try:
            for _ in range(_POLL_READS_MAX):
                self.receive()
        except BlockingIOError:
            return
        except (OSError, codec.MalformedError):
            self.leave()

    def handle_timely_reply(self) -> None:
        """Notes a sign of life. A late reply is none, because its request went unchecked."""
        self._answered_at, self._silent_since = time.monotonic(), None

    def handle_timeout(self, sent_at: float) -> None:
        """Notes that the frame which left at `sent_at` has timed out."""
        if self._silent_since is None and self._answered_at <= sent_at:
            self._silent_since = sent_at

    @property
    def is_silent(self) -> bool:
        """Whether the host seems gone, frozen or too slow. Read awaited replies before asking."""
        since = self._silent_since
        return since is not None and time.monotonic() - since >= _SILENT_S

    def _shake_hands(self, deadline: float) -> None:
        """The last flight of TLS 1.3 leaves with the hello."""
        received = b""
        while self._tls and not self._tls.shake_hands(received):
            self._limit_wait(deadline)
            self.socket.sendall(self._tls.poll_output())
            received = self._read()

    def _greet(self, credentials: Credentials, deadline: float) -> None:
        self.socket.sendall(self.seal(codec.encode_hello(credentials.token())))
        frames: list[bytes] = []
        while not frames:
            self._limit_wait(deadline)
            frames = self.receive()
        code = codec.decode_welcome(frames[0])
        if code in _REFUSALS:
            raise CredentialError(_REFUSALS[code])
        if code not in (None, codec.ERROR_OVERLOADED):
            raise ConnectionError(f"the node rejected the hello with error {code}")
        if code:
            raise ConnectionError("the node is starting or stopping")
        if self.is_leaving:
            raise ConnectionAbortedError("the node sent a goaway with its welcome")

    def _raise_tls_refusal(self, error: BaseException) -> None:
        if self._tls and isinstance(error, OSError) and (refusal := self._tls.to_refusal(error)):
            # An alert tells the node's operator why the client has left.
            with suppress(OSError):
                self.socket.send(self._tls.poll_output())
            raise refusal from error

    def _limit_wait(self, deadline: float) -> None:
        if (left_s := deadline - time.monotonic()) <= 0:
            raise TimeoutError("timed out")
        self.socket.settimeout(left_s)

    def _read(self) -> bytes:
        if not (data := self.socket.recv(codec.FRAME_BYTES_MAX)):
            raise ConnectionResetError("the node closed the connection")
        return data
