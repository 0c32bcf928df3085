"""A node for tests, with its own codec. Each key gets two requests, and never any more.

A reserve gets its minimums, and every settlement succeeds.
"""

import socket
import socketserver
import ssl
import struct
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

HEADER = struct.Struct("<2sBBIQHH")
GOAWAY = HEADER.pack(b"RL", 1, 7, 23, 0, 0, 0) + b"new"
NEVER = 2**64 - 1
# Tests that expect an answer wait this long, so a slow machine does not fail them.
PATIENCE_S = 20
RESET_AT_MS = 1_700_000_000_100
RESERVE, COMMIT, RELEASE, RENEW = 5, 6, 7, 8
RESERVATION_ID = bytes(range(16))


@dataclass
class Record:
    op: int
    max_wait_us: int
    key: bytes
    endpoint: bytes
    attributes: dict[bytes, bytes]
    costs: dict[bytes, int]
    ttl_ms: int = 0
    minimums: tuple[int, ...] = ()


@dataclass
class Request:
    id: int
    size: int
    records: list[Record]
    trailer: bytes = b""
    connection: socket.socket | None = None

    @classmethod
    def parse(cls, frame: bytes) -> "Request":
        _, _, _, size, frame_id, _, count = HEADER.unpack_from(frame)
        assert size == len(frame) <= 65_507
        records, rest = [], frame[HEADER.size :]
        for _ in range(count):
            length = int.from_bytes(rest[:2], "little")
            records.append(parse_record(rest[:length]))
            rest = rest[length:]
        return cls(frame_id, size, records, rest[:8])

    def reply(self, *answers: bytes) -> bytes:
        body = b"".join(answers)
        return HEADER.pack(b"RL", 1, 2, HEADER.size + len(body), self.id, 0, len(answers)) + body

    def welcome(self) -> bytes:
        return HEADER.pack(b"RL", 1, 6, 23, self.id, 0, 0) + b"new"

    def notice(self, wait_us: int) -> bytes:
        return HEADER.pack(b"RL", 1, 4, 24, self.id, 0, 0) + struct.pack("<I", wait_us)

    def error(self, code: int) -> bytes:
        return HEADER.pack(b"RL", 1, 3, 24, self.id, 0, 0) + struct.pack("<HBB", code, 1, 1)


def parse_record(data: bytes) -> Record:
    _, op, _, wait, attributes, costs, key_len, endpoint_len = struct.unpack_from("<HBBIBBHH", data)
    at = 14

    def take(size: int) -> bytes:
        nonlocal at
        at += size
        return data[at - size : at]

    record = Record(op, wait, take(key_len), take(endpoint_len), {}, {})
    for _ in range(attributes):
        name_len, value_len = struct.unpack("<BH", take(3))
        name = take(name_len)
        record.attributes[name] = take(value_len)
    for _ in range(costs):
        unit_len, amount = struct.unpack("<BQ", take(9))
        record.costs[take(unit_len)] = amount
    if op >= RESERVE:
        _, record.ttl_ms = struct.unpack("<BI", take(5))
    if op == RESERVE:
        record.minimums = struct.unpack(f"<{costs}Q", take(8 * costs))
    return record


def decision(
    *,
    allowed: bool = True,
    name: bytes = b"per-key",
    reason: int = 0,
    limit: int = 2,
    remaining: int = 1,
    retry_ns: int = 0,
    delay_ns: int = 0,
    granted: Sequence[int] | None = None,
) -> bytes:
    """A reply record with one detail, a reservation if `granted`, and the header values."""
    numbers = limit, remaining, 60 * 10**9
    tail = (
        struct.pack(
            "<H3B3x5Q", 48 + len(name), allowed, reason, len(name), *numbers, retry_ns, delay_ns
        )
        + name
    )
    flags = int(allowed)
    if granted is not None:
        flags |= 4
        tail += RESERVATION_ID + struct.pack(f"<IB{len(granted)}Q", 30_000, len(granted), *granted)
    for value in (b'"%b";r=%d' % (name, remaining), b'"%b";q=%d' % (name, limit)):
        tail += struct.pack("<H", len(value)) + value
    fields = 0, flags, reason, 4, len(name), 1, *numbers, RESET_AT_MS, retry_ns, delay_ns
    return struct.pack("<H6B6Q8x", 64 + len(name) + len(tail), *fields) + name + tail


def settled(outcome: int = 0, *, accepted: bool = True, ttl_ms: int = 0, unknown: int = 0) -> bytes:
    tail = bytes([unknown] if unknown else [])
    return struct.pack("<HBB60xBI", 69 + len(tail), 0, 8 | accepted, outcome, ttl_ms) + tail


def status(code: int) -> bytes:
    return struct.pack("<HB61x", 64, code)


def echo(request: Request) -> list[bytes]:
    """Names each answer's limit after its key, so a test can see a reply go to the wrong call."""
    return [request.reply(*(decision(name=record.key[:100]) for record in request.records))]


class FakeNode:
    """Serves one transport in threads. `respond` returns the messages that answer a request."""

    def __init__(
        self,
        transport: str,
        folder: Path,
        tls: ssl.SSLContext | None = None,
        ip: str = "127.0.0.1",
        port: int = 0,
    ) -> None:
        self.tls = tls
        self.port = port
        self.tokens: list[bytes] = []
        self.greet: Callable[[Request], bytes] = Request.welcome
        self.requests: list[Request] = []
        self.respond: Callable[[Request], list[bytes]] = self.count
        self._transport = transport
        self._path = folder / ("node.seq" if transport == "seqpacket" else "node.sock")
        self._is_tcp = transport in ("tcp", "tls")
        self._ip = ip
        self._usage: Counter[bytes] = Counter()
        self._connections: list[socket.socket] = []
        self.start()

    def __enter__(self) -> "FakeNode":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def address(self) -> str:
        if self._is_tcp:
            return f"{self._transport}://{self._ip}:{self.port}"
        return f"{self._ip}:{self.port}" if self._transport == "udp" else str(self._path)

    @property
    def records(self) -> list[Record]:
        return [record for request in self.requests for record in request.records]

    def count(self, request: Request) -> list[bytes]:
        answers = []
        for record in request.records:
            self._usage[record.key] += record.op in (1, RESERVE)
            if record.op > RESERVE:
                answers.append(settled(ttl_ms=record.ttl_ms))
            elif (remaining := 2 - self._usage[record.key]) >= 0:
                granted = record.minimums if record.op == RESERVE else None
                answers.append(decision(remaining=remaining, granted=granted))
            else:
                answers.append(
                    decision(allowed=False, reason=1, remaining=0, retry_ns=1_500_000_001)
                )
        return [request.reply(*answers)]

    def start(self) -> None:
        node = self

        class Handler(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                with suppress(OSError):
                    if node._transport == "udp":
                        for message in node._answer(self.request[0]):
                            self.request[1].sendto(message, self.client_address)
                    else:
                        node._serve(self.request)

        class Datagrams(socketserver.UDPServer):
            max_packet_size = 65_507

        class Connections(socketserver.ThreadingUnixStreamServer):
            socket_type = socket.SOCK_STREAM if node._transport == "unix" else socket.SOCK_SEQPACKET
            request_queue_size = 128

            def verify_request(self, request: object, client_address: object) -> bool:
                assert isinstance(request, socket.socket)
                node._connections.append(request)
                return True

        class Sessions(socketserver.ThreadingTCPServer):
            allow_reuse_address = True
            request_queue_size = 128

            def get_request(self) -> tuple[socket.socket, object]:
                stream, peer = super().get_request()
                stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if node.tls:
                    stream = node.tls.wrap_socket(
                        stream, server_side=True, do_handshake_on_connect=False
                    )
                node._connections.append(stream)
                return stream, peer

        self._server: socketserver.BaseServer
        if self._transport == "udp" or self._is_tcp:
            self._server = (Sessions if self._is_tcp else Datagrams)((self._ip, self.port), Handler)
            self.port = self._server.socket.getsockname()[1]
        else:
            self._server = Connections(str(self._path), Handler)
        self._thread = threading.Thread(target=self._server.serve_forever, args=[0.005])
        self._thread.start()

    def stop(self) -> None:
        self._server.shutdown()
        self._thread.join()
        self.hang_up()
        self._server.server_close()
        self._path.unlink(missing_ok=True)

    def hang_up(self) -> None:
        for connection in self._connections:
            with suppress(OSError):
                # The method of a TLS socket would take the encryption from the serving thread.
                socket.socket.shutdown(connection, socket.SHUT_RDWR)

    def send_to_all(self, message: bytes) -> None:
        for connection in self._connections:
            connection.sendall(message)

    @property
    def connection_count(self) -> int:
        return len(self._connections)

    def _serve(self, connection: socket.socket) -> None:
        if self._is_tcp and (hello := connection.recv(65_507)):
            assert hello[3] == 5
            self.tokens.append(hello[HEADER.size :])
            connection.sendall(self.greet(Request.parse(hello)))
        pending = b""
        while data := connection.recv(65_507):
            pending += data
            while len(pending) >= max(size := int.from_bytes(pending[4:8], "little"), HEADER.size):
                frame, pending = pending[:size], pending[size:]
                for message in self._answer(frame, connection):
                    connection.sendall(message)

    def _answer(self, frame: bytes, connection: socket.socket | None = None) -> list[bytes]:
        request = Request.parse(frame)
        request.connection = connection
        self.requests.append(request)
        return self.respond(request)
