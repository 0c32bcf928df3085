"""Decides which reports the node gets about a response. It does no I/O."""

from http import HTTPStatus

from ._forwarding import Headers, Verdict, encode_report


class Report:
    """What has become of a response whose verdict has a token. Each record is due once at most."""

    def __init__(self, verdict: Verdict, method: str) -> None:
        self.status = 0
        # A server drops the body of a response to `HEAD`.
        self.counts_bytes = verdict.needs_bytes and method != "HEAD"
        self._verdict = verdict
        self._body_bytes = 0
        self._is_head_reported = False

    def poll_head(self, status: int, headers: Headers) -> bytes | None:
        """Takes note of the response's head, and returns its record if the node wants that."""
        self.status = status
        grpc_status = next((value for name, value in headers if name.lower() == "grpc-status"), "")
        statuses = self._verdict.statuses
        if self._is_head_reported or not (grpc_status or not statuses or status in statuses):
            return None
        self._is_head_reported = True
        return encode_report(self._verdict.token, status, 0, grpc_status)

    def poll_exception(self) -> bytes | None:
        """Like `poll_head`, for an exception before the head has gone out."""
        return self.poll_head(HTTPStatus.INTERNAL_SERVER_ERROR, [])

    def handle_body(self, size: int) -> None:
        self._body_bytes += size

    def poll_body(self) -> bytes | None:
        """Returns the record of a body that has ended or broken off, if the node wants that."""
        size, self._body_bytes = self._body_bytes, 0
        is_due = size and self.counts_bytes
        return encode_report(self._verdict.token, self.status, size) if is_due else None
