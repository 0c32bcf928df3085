"""A non-blocking socket that carries frames. The clients decide how to wait for it."""

import errno
import select
import socket
from contextlib import suppress

from ._address import Address
from ._codec import FRAME_BYTES_MAX, split_stream
from ._model import Silence

# Room for the replies to all frames in flight while the event loop is busy. Linux may grant less.
_RECEIVE_BYTES = 1 << 20
_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


def silence_of(error: Exception | None) -> Silence:
    """The cause after a failure to connect. A shortage of this process says nothing of the node."""
    is_shortage = isinstance(error, OSError) and error.errno in _SHORTAGES
    return "overloaded" if is_shortage else "unreachable"


def find_shortage() -> OSError | None:
    """Tries to open a socket, because a resolver without a descriptor reports an unknown name."""
    try:
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM).close()
    except OSError as error:
        return error if error.errno in _SHORTAGES else None
    return None


class Channel:
    """A connection to a node."""

    def __init__(self, address: Address, ip: str | None = None) -> None:
        """Connects, or raises `OSError`. A host name needs its resolved `ip`.

        The handshake of TCP goes on afterwards. The other transports succeed or fail at once.
        """
        target: str | tuple[str, int]
        if address.has_host:
            host = ip or address.location
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            kind = socket.SOCK_STREAM if address.is_tcp else socket.SOCK_DGRAM
            target = host, address.port
        else:
            kind = socket.SOCK_STREAM if address.transport == "unix" else socket.SOCK_SEQPACKET
            family, target = socket.AF_UNIX, address.location
        # Whether it takes no more frames. Replies may still arrive.
        self.is_leaving = False
        self._transport = address.transport
        self._partial = b""
        self.socket = socket.socket(family, kind)
        if address.transport == "udp":
            with suppress(OSError):
                self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BYTES)
        try:
            self.socket.setblocking(False)
            self.socket.connect(target)
        except OSError as error:
            if error.errno != errno.EINPROGRESS:
                self.socket.close()
                raise

    def seal(self, frame: bytes) -> bytes:
        """Returns the bytes to send. Unless they are `frame` itself, they must be sent next."""
        return frame

    def await_bytes(self, wait_s: float) -> bool:
        """Blocks the thread until `receive` has something to report, and returns whether it has."""
        # eventlet removes `poll`. Unlike the system's, its `select` takes any descriptor.
        if not hasattr(select, "poll"):
            return bool(select.select([self.socket], [], [], wait_s)[0])
        # Each wait has its own poller, because gevent ties one to the thread that has made it.
        poller = select.poll()
        poller.register(self.socket, select.POLLIN)
        return bool(poller.poll(wait_s * 1000))

    def receive(self) -> list[bytes]:
        """Reads once, and returns the frames that are complete.

        Raises `BlockingIOError` if nothing has arrived. After another `OSError` or a
        `MalformedError`, the connection is unusable.
        """
        data = self.socket.recv(FRAME_BYTES_MAX)
        if not data and self._transport != "udp":
            raise ConnectionResetError
        if self._transport != "unix":
            return [data]
        frames, self._partial = split_stream(self._partial + data)
        return frames

    def leave(self) -> None:
        """Notes that the connection must take no more frames."""
        self.is_leaving = True
