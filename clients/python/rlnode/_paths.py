"""The paths that middleware forwards, and the normal form of docs/reference/http.md#paths."""

import re
from urllib.parse import quote_from_bytes

# Braces count as unreserved, because applications use them in route names such as `/users/{id}`.
_UNRESERVED = rb"A-Za-z0-9._~{}\-"
_RESERVED = "!$&'()*+,;=:@[]/"
_IS_UNRESERVED = re.compile(rb"[%b]" % _UNRESERVED).fullmatch
_ESCAPE_OR_UNSAFE = re.compile(
    rb"%%([0-9A-Fa-f]{2})|[^%b%b]" % (_UNRESERVED, re.escape(_RESERVED).encode())
)
_ENDPOINT = re.compile(rb"(?P<word>[^ /]+ )?(?:(?i:https?)://[^/?#]*|(?=/))(?P<path>[^?#]*)")
# Most paths have nothing to escape.
_IS_PLAIN = re.compile(rb"/[\w/.~-]*").fullmatch


def normalise(endpoint: bytes) -> bytes:
    """Converts an endpoint such as `POST //login?x=1` as a node converts a gateway's.

    An endpoint that is not a path stays unchanged.
    """
    match = _ENDPOINT.match(endpoint)
    if not match:
        return endpoint
    segments = _ESCAPE_OR_UNSAFE.sub(_respell, match["path"]).split(b"/")
    kept: list[bytes] = []
    for segment in segments:
        if segment == b"..":
            del kept[-1:]
        elif segment not in (b"", b"."):
            kept.append(segment)
    if segments[-1] in (b"", b".", b".."):
        kept.append(b"")
    return (match["word"] or b"") + b"/" + b"/".join(kept)


def _respell(match: re.Match[bytes]) -> bytes:
    byte = bytes([int(match[1], 16)]) if match[1] else match[0]
    return byte if _IS_UNRESERVED(byte) else b"%%%02X" % byte[0]


def routed_paths(path: bytes, routed: bytes, prefix: str | None) -> list[bytes]:
    """The escaped paths that an application may route by, if it strips `prefix` from `path` itself.

    The first is `routed`, the decoded path without the prefix that the server knows of.
    """
    if not prefix and _IS_PLAIN(routed):
        return [routed]
    stripped = without_prefix(path, prefix) if prefix else path
    paths = [routed] if stripped in (path, routed) else [routed, stripped]
    # A route that ends in the regular expression `$` also matches before a final line break.
    if routed.endswith(b"\n"):
        paths += [it[:-1] for it in paths]
    return [it if _IS_PLAIN(it) else _escape(it) for it in paths]


def _escape(path: bytes) -> bytes:
    return b"/" + quote_from_bytes(path.removeprefix(b"/"), _RESERVED + "{}").encode()


def without_prefix(path: bytes, prefix: str) -> bytes:
    """The path below `prefix`, or the whole path if it lies elsewhere."""
    start = prefix.rstrip("/").encode(errors="surrogatepass")
    return path[len(start) :] if (path + b"/").startswith(start + b"/") else path
