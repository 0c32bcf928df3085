"""Lets tests in Node and Go steer scripted nodes. README.md lists the messages.

It prints the path of a unix socket, and runs until its input ends. Each connection to that socket
has a node of its own.
"""

import json
import socketserver
import sys
import tempfile
import threading
from contextlib import suppress
from typing import Any

from frames import GOAWAY, Request, decision, settled, status
from scripted_node import ScriptedNode, allow, deny, hang_up, late


class Remote(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self._lock = threading.RLock()
        self._requests: list[Request] = []
        self._frozen: set[object] = set()
        self._is_over = threading.Event()
        settings = json.loads(self.rfile.readline())
        with ScriptedNode(settings["transport"]) as node:
            if script := settings.get("script"):
                node.respond = {"allow": allow, "deny": deny, "deny_late": late(0.2, deny)}[script]
            else:
                node.respond = lambda request: self._pass_on("request", request)
                node.greet = lambda hello: b"".join(self._pass_on("hello", hello))
                node.handle_close = lambda: self._report(event="close")
            self._report(event="start", address=node.address)
            for order in map(json.loads, self.rfile):
                # The client may have left.
                with suppress(OSError):
                    self._obey(self._requests[order["frame"]], order)
            self._is_over.set()

    def _pass_on(self, event: str, request: Request) -> list[bytes]:
        if request.connection in self._frozen:
            self._is_over.wait()
            return []
        with self._lock:
            self._requests.append(request)
            records = list(map(vars, request.records))
            self._report(
                event=event, frame=len(self._requests) - 1, size=request.size, records=records
            )
        return []

    def _report(self, **fields: object) -> None:
        with self._lock:
            self.wfile.write(json.dumps(fields).encode() + b"\n")

    def _obey(self, request: Request, order: dict[str, Any]) -> None:
        match order["do"]:
            case "reply":
                request.send(request.reply(*map(_encode, order["with"])))
            case "reject":
                request.send(request.error(order["with"]))
            case "notice":
                request.send(request.notice(order["with"]))
            case "welcome":
                request.send(request.welcome())
            case "go_away":
                request.send(GOAWAY)
            case "hang_up":
                hang_up(request)
            case "freeze":
                self._frozen.add(request.connection)
            case other:
                raise ValueError(f"`{other}` is not an order")


def _encode(answer: dict[str, Any]) -> bytes:
    if "status" in answer:
        return status(answer["status"])
    return settled(**answer["settled"]) if "settled" in answer else decision(**answer)


class Server(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True
    request_queue_size = 128


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        server = Server(f"{folder}/remote", Remote)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        print(server.server_address, flush=True)
        sys.stdin.read()
