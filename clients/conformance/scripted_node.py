"""A node on a real socket that does what a test tells it, and the usual scripts for it."""

import os
import socket
import ssl
import tempfile
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

from frames import (
    FRAME_BYTES_MAX,
    HEADER,
    HELLO,
    OVERLOADED,
    SETTLEMENTS,
    Op,
    Record,
    Request,
    decision,
    settled,
)

# Only a failing test waits this long.
PATIENCE_S = 30
# Each process has its own addresses, so a stopped node gets its port back.
IPS = [f"127.255.{os.getpid() % 256}.{host}" for host in (1, 2, 3)]

Script = Callable[[Request], Iterable[bytes]]
"""Returns the messages that answer a request. Its connection is not read meanwhile."""


class ScriptedNode:
    """Serves `udp`, `unix`, `seqpacket`, `tcp` or `tls`, with a thread for each socket."""

    def __init__(
        self, transport: str, tls: ssl.SSLContext | None = None, ip: str = IPS[0], port: int = 0
    ) -> None:
        self.respond: Script = allow
        self.greet: Callable[[Request], bytes] = Request.welcome
        self.handle_close: Callable[[], object] = lambda: None
        self.requests: list[Request] = []
        self.tokens: list[str] = []
        self.connections: list[socket.socket] = []
        self.tls = tls
        self.port = port
        self._ip = ip
        self._transport = transport
        self._is_unix = transport in ("unix", "seqpacket")
        self._folder = tempfile.TemporaryDirectory()
        self._path = Path(self._folder.name, "node")
        self._readers: list[threading.Thread] = []
        self.start()

    def __enter__(self) -> "ScriptedNode":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self._folder.cleanup()

    @property
    def address(self) -> str:
        location = self._path if self._is_unix else f"{self._ip}:{self.port}"
        return f"{self._transport}://{location}"

    @property
    def records(self) -> list[Record]:
        return [record for request in self.requests for record in request.records]

    @property
    def ops(self) -> list[Op]:
        return [record.op for record in self.records]

    def start(self) -> None:
        """Listens, at the same address as before a `stop`."""
        if self._is_unix:
            kind = socket.SOCK_STREAM if self._transport == "unix" else socket.SOCK_SEQPACKET
            self._socket = socket.socket(socket.AF_UNIX, kind)
            self._socket.bind(str(self._path))
            self._socket.listen()
        elif self._transport == "udp":
            self._socket = socket.socket(type=socket.SOCK_DGRAM)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
            self._socket.bind((self._ip, self.port))
        else:
            self._socket = socket.create_server((self._ip, self.port))
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if not self._is_unix:
            self.port = self._socket.getsockname()[1]
        self._listener = _spawn(self._read_datagrams if self._transport == "udp" else self._accept)

    def stop(self) -> None:
        _shut(self._socket)
        self._listener.join()
        self._socket.close()
        self._path.unlink(missing_ok=True)
        self.hang_up()
        for reader in self._readers:
            reader.join()

    def hang_up(self) -> None:
        for connection in self.connections:
            _shut(connection)

    def _read_datagrams(self) -> None:
        def send(client: tuple[str, int], message: bytes) -> None:
            self._socket.sendto(message, client)

        while True:
            frame, client = self._socket.recvfrom(FRAME_BYTES_MAX)
            if not frame:
                return
            request = Request.parse(frame)
            request.send = partial(send, client)
            self._answer(request)

    def _accept(self) -> None:
        while True:
            connection, _ = self._socket.accept()
            if self.tls:
                try:
                    connection = self.tls.wrap_socket(
                        connection, server_side=True, do_handshake_on_connect=False
                    )
                except OSError:
                    continue
            self.connections.append(connection)
            self._readers.append(_spawn(partial(self._serve, connection)))

    def _serve(self, connection: socket.socket) -> None:
        try:
            self._read_stream(connection)
        except ssl.SSLError:
            # A close with unread bytes is a reset, which could overtake the alert.
            while socket.socket.recv(connection, FRAME_BYTES_MAX):
                pass
        finally:
            connection.close()
            self.handle_close()

    def _read_stream(self, connection: socket.socket) -> None:
        needs_hello = not self._is_unix
        with connection.makefile("rb", FRAME_BYTES_MAX) as stream:
            while len(header := stream.read(HEADER.size)) == HEADER.size:
                size = int.from_bytes(header[4:8], "little")
                if len(frame := header + stream.read(size - HEADER.size)) < size:
                    return
                request = Request.parse(frame, HELLO) if needs_hello else Request.parse(frame)
                request.send = connection.sendall
                request.connection = connection
                if needs_hello:
                    needs_hello = False
                    self.tokens.append(request.rest.decode())
                    request.send(self.greet(request))
                else:
                    self._answer(request)

    def _answer(self, request: Request) -> None:
        # A test that sees the request may change the script, but only for later ones.
        respond = self.respond
        self.requests.append(request)
        for message in respond(request):
            request.send(message)


def allow(request: Request) -> list[bytes]:
    """Grants a reserve its minimums, and accepts a settlement.

    It names each limit after its key, so a test can see a reply go to the wrong call.
    """

    def answer(record: Record) -> bytes:
        if record.op in SETTLEMENTS:
            return settled(ttl_ms=record.ttl_ms)
        if record.op == "forward":
            return decision(name=record.key[:100] or "per-key", details=(), headers=())
        granted = record.minimums if record.op == "reserve" else None
        return decision(name=record.key[:100], granted=granted, details=(), headers=())

    return [request.reply(*map(answer, request.records))]


def deny(request: Request) -> list[bytes]:
    return [request.reply(*[decision(allowed=False)] * len(request.records))]


def ignore(_: Request) -> list[bytes]:
    return []


def hang_up(request: Request) -> list[bytes]:
    assert request.connection
    _shut(request.connection)
    return []


def replying(*answers: bytes) -> Script:
    return lambda request: [request.reply(*answers)]


def rejecting(code: int) -> Script:
    return lambda request: [request.error(code)]


overloaded = rejecting(OVERLOADED)


def in_turn(*scripts: Script) -> Script:
    """Gives each script one request, and allows the later ones."""
    left = iter(scripts)
    return lambda request: next(left, allow)(request)


def by_op(other: Script = allow, **scripts: Script) -> Script:
    """Chooses a script by the operation, as in `by_op(commit=ignore)`."""
    return lambda request: scripts.get(request.op, other)(request)


def after(event: threading.Event, script: Script = allow) -> Script:
    """Freezes the connection until the event."""
    return lambda request: script(request) if event.wait(PATIENCE_S) else []


def late(delay_s: float, script: Script) -> Script:
    """Delays each answer, like a long way to the node. It does not work over TLS."""
    # Starting a thread for each request of a burst would add seconds on a busy machine.
    sender = ThreadPoolExecutor(1)

    def answer(request: Request, due_s: float) -> None:
        if (wait_s := due_s - time.monotonic()) > 0:
            time.sleep(wait_s)
        for message in script(request):
            request.send(message)

    def respond(request: Request) -> list[bytes]:
        sender.submit(answer, request, time.monotonic() + delay_s)
        return []

    return respond


def wait_until(holds: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < deadline_s, "the condition never held"
        time.sleep(0.005)


def _spawn(work: Callable[[], None]) -> threading.Thread:
    """Starts a thread that ends quietly when either side closes its socket."""

    def run() -> None:
        with suppress(OSError):
            work()

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


def _shut(end: socket.socket) -> None:
    """Wakes the thread that reads. Linux does that for UDP too, although it reports an error."""
    with suppress(OSError):
        # The method of a TLS socket would take the encryption from that thread.
        socket.socket.shutdown(end, socket.SHUT_RDWR)
