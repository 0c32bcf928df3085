"""A client's token and certificates. No message of this module contains a token."""

from __future__ import annotations

import codecs
import os
import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Generic, TypeVar

from ._address import Address, parse_ip
from ._codec import TOKEN_BYTES_MAX
from ._routing import log

if TYPE_CHECKING:
    from ._tls import Tls, TlsSettings

File = str | os.PathLike[str]

# A bundle of all public authorities has about 200 kB.
_FILE_BYTES_MAX = 4 << 20
_TOKEN = re.compile(rb"[!-~]{1,%d}" % TOKEN_BYTES_MAX)
_HOST_NAME = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*\.?", re.ASCII)

_T = TypeVar("_T")


class Credentials:
    """What a TCP connection shows and trusts. Threads may share it."""

    def __init__(
        self,
        addresses: Sequence[Address],
        *,
        token: str | None,
        token_file: File | None,
        ca_file: File | None,
        cert_file: File | None,
        key_file: File | None,
        server_name: str | None,
    ) -> None:
        """Reads what `addresses` need, with defaults from the environment. Raises `ValueError`."""
        self._token: _Renewed[bytes] | bytes = b""
        self._tls: _Renewed[TlsSettings] | None = None
        self._server_name: str | None = None
        if any(address.is_tcp for address in addresses):
            self._token = _read_token(token, token_file)
        if any(address.transport == "tls" for address in addresses):
            self._tls = _read_tls(ca_file, cert_file, key_file)
            self._server_name = name = server_name or os.environ.get("RLNODE_SERVER_NAME")
            if name and not (parse_ip(name) or _HOST_NAME.fullmatch(name)):
                raise ValueError(f"the server name `{name}` is not a host name or an IP address")

    def token(self) -> bytes:
        """Returns the token for a new connection. It is empty if the client has none."""
        return self._token if isinstance(self._token, bytes) else self._token.current()

    def begin_tls(self, address: Address) -> Tls | None:
        """Returns the encryption for a new connection, if `address` has any."""
        if not self._tls or address.transport != "tls":
            return None
        # A certificate has neither the zone of an IPv6 address nor the final dot of a name.
        name = (self._server_name or address.location).partition("%")[0].removesuffix(".")
        return self._tls.current().begin(name)


class _Renewed(Generic[_T]):
    """A value that follows its files, and stays as it was while they are unusable."""

    def __init__(self, files: list[Path], load: Callable[[], _T]) -> None:
        self._files, self._load = files, load
        # One assignment replaces both, so threads need no lock.
        self._loaded = list(map(_read, files)), load()
        self._is_stale = False

    def current(self) -> _T:
        try:
            if (contents := list(map(_read, self._files))) != self._loaded[0]:
                self._loaded = contents, self._load()
            self._is_stale = False
        except ValueError as error:
            if not self._is_stale:
                log.warning("%s; the client keeps the last usable content", error)
            self._is_stale = True
        return self._loaded[1]


def _read_token(token: str | None, token_file: File | None) -> _Renewed[bytes] | bytes:
    names = "`token` or `token_file`"
    if not (token or token_file):
        token, token_file = os.environ.get("RLNODE_TOKEN"), os.environ.get("RLNODE_TOKEN_FILE")
        names = "`RLNODE_TOKEN` or `RLNODE_TOKEN_FILE`"
    if token and token_file:
        raise ValueError(f"give {names}, not both")
    if file := _to_path(token_file):
        return _Renewed([file], lambda: _first_token(file))
    return _valid_token(token.encode(errors="surrogatepass"), "the token") if token else b""


def _first_token(file: Path) -> bytes:
    lines = map(bytes.strip, _read(file).removeprefix(codecs.BOM_UTF8).split(b"\n"))
    line = next((it for it in lines if it and not it.startswith(b"#")), b"")
    return _valid_token(line, f"the token in `{file}`")


def _valid_token(text: bytes, subject: str) -> bytes:
    if not _TOKEN.fullmatch(token := text.strip()):
        raise ValueError(f"{subject} must have 1 to {TOKEN_BYTES_MAX} visible ASCII characters")
    return token


def _read_tls(
    ca_file: File | None, cert_file: File | None, key_file: File | None
) -> _Renewed[TlsSettings]:
    from ._tls import TlsSettings

    ca = _to_path(ca_file or os.environ.get("RLNODE_CA_FILE"))
    cert = _to_path(cert_file or os.environ.get("RLNODE_CERT_FILE"))
    key = _to_path(key_file or os.environ.get("RLNODE_KEY_FILE"))
    if bool(cert) != bool(key):
        raise ValueError("give both `cert_file` and `key_file`, or neither")
    return _Renewed([it for it in (ca, cert, key) if it], lambda: TlsSettings(ca, cert, key))


def _to_path(file: File | None) -> Path | None:
    """A server may change its folder later. Links stay unresolved, since a rotation swaps them."""
    return Path(file).absolute() if file else None


def _read(file: Path) -> bytes:
    try:
        with file.open("rb") as stream:
            content = stream.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ValueError(f"cannot read `{file}`: {error.strerror}") from None
    if len(content) > _FILE_BYTES_MAX:
        raise ValueError(f"`{file}` has more than {_FILE_BYTES_MAX} bytes")
    return content
