"""Connections over TCP, with or without TLS."""

import os
import socket
import time
from collections.abc import Iterator
from contextlib import suppress

from . import _codec as codec
from ._address import Address
from ._channel import Channel
from ._credentials import Credentials
from ._model import CredentialError
from ._resolver import Resolver

# A handshake waits to write only if a chain of certificates exceeds the socket's buffer.
_WRITE_S = 1.0
# It outlasts a retransmission, and still lets a client leave a frozen or slow host within a second.
_SILENT_S = 0.5
# It protects a caller from a flood.
_POLL_READS_MAX = 64
_REFUSALS = {
    8: "it requires a credential; give a token or a certificate",
    9: "it does not accept the token or the certificate's name",
    10: "the caller lacks the right `check`",
}


class Session(Channel):
    """A TCP connection. It takes frames once `greet` has ended."""

    def __init__(
        self, address: Address, ip: str, credentials: Credentials, resolver: Resolver
    ) -> None:
        """Begins to connect, or raises `OSError`."""
        self.ip = ip
        self._resolver = resolver
        self._tls = credentials.begin_tls(address)
        self._answered_at = 0.0
        self._silent_since: float | None = None
        super().__init__(address, ip)

    def greet(self, credentials: Credentials) -> Iterator[None]:
        """Starts on a writable socket, yields before each read, and ends with the welcome.

        Raises `CredentialError` or `OSError`.
        """
        if code := self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.settimeout(_WRITE_S)
        try:
            yield from self._shake_hands()
            yield from self._say_hello(credentials.token())
        except codec.MalformedError:
            raise OSError("the reply is not a welcome; check the port and the scheme") from None
        except OSError as error:
            self._raise_tls_refusal(error)
            raise
        self.socket.setblocking(False)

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

    def _shake_hands(self) -> Iterator[None]:
        """The last flight of TLS 1.3 leaves with the hello."""
        received = b""
        while self._tls and not self._tls.shake_hands(received):
            self.socket.sendall(self._tls.poll_output())
            yield
            received = self._read()

    def _say_hello(self, token: bytes) -> Iterator[None]:
        self.socket.sendall(self.seal(codec.encode_hello(token)))
        frames: list[bytes] = []
        while not frames:
            yield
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

    def _raise_tls_refusal(self, error: OSError) -> None:
        if self._tls and (refusal := self._tls.to_refusal(error)):
            # An alert tells the node's operator why the client has left.
            with suppress(OSError):
                self.socket.send(self._tls.poll_output())
            raise refusal from error

    def _read(self) -> bytes:
        if not (data := self.socket.recv(codec.FRAME_BYTES_MAX)):
            raise ConnectionResetError("the node closed the connection")
        return data
