"""The normal form of paths, as docs/reference/http.md#paths specifies it."""

import re
from urllib.parse import quote_from_bytes

from ._model import UnfitRequestError

# Braces count as unreserved, because applications use them in route names such as `/users/{id}`.
_UNRESERVED = rb"A-Za-z0-9._~{}\-"
_RESERVED = "!$&'()*+,;=:@[]/"
_IS_UNRESERVED = re.compile(rb"[%b]" % _UNRESERVED).fullmatch
_ESCAPE_OR_UNSAFE = re.compile(
    rb"%%([0-9A-Fa-f]{2})|[^%b%b]" % (_UNRESERVED, re.escape(_RESERVED).encode())
)
_ENDPOINT = re.compile(rb"(?P<word>[^ /]+ )?(?:(?i:https?)://[^/?#]*|(?=/))(?P<path>[^?#]*)")
_SLASHES = re.compile("//+")
# A path in normal form with nothing to escape, as most are. No segment begins with a dot.
_IS_PLAIN = re.compile(rb"(?:/[\w~-][\w.~-]*)+/?|/").fullmatch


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


def routed_endpoints(method: str, decoded_paths: list[bytes]) -> list[str]:
    """The endpoints of a request, from the decoded paths that a framework may route by.

    Raises:
        UnfitRequestError: A path has a segment `.` or `..`. Routers match those literally, and
            file servers resolve them. Under either reading, some path would escape its limit.
    """
    # Routers accept any case of a method, and answer HEAD with the handler of GET.
    if (method := method.upper()) == "HEAD":
        method = "GET"
    endpoints, lone = [], []
    for path in decoded_paths:
        endpoints.append(f"{method} {path.decode() if _IS_PLAIN(path) else _escape(path)}")
        # A line break alone can also be the value of a parameter.
        if path.endswith(b"/\n"):
            lone.append(endpoints[-1] + "%0A")
    return endpoints + lone


def _escape(decoded_path: bytes) -> str:
    if not {b".", b".."}.isdisjoint(decoded_path.split(b"/")):
        raise UnfitRequestError("the path has a `.` or `..` segment; resolve it")
    # A route that ends in the regular expression `$` also matches before a final line break.
    path = quote_from_bytes(decoded_path.removesuffix(b"\n"), _RESERVED + "{}")
    return _SLASHES.sub("/", "/" + path)


def readings(path: bytes, routed: bytes, prefix: str | None) -> list[bytes]:
    """The paths that an application may route by, if it strips `prefix` from `path` itself.

    `routed` is the path without the prefix that the server knows of.
    """
    stripped = without_prefix(path, prefix) if prefix else path
    return [routed] if stripped in (path, routed) else [stripped, routed]


def without_prefix(path: bytes, prefix: str) -> bytes:
    """The path below `prefix`, or the whole path if it lies elsewhere."""
    start = prefix.rstrip("/").encode(errors="surrogatepass")
    return path[len(start) :] if (path + b"/").startswith(start + b"/") else path
