"""TLS on bytes in memory, so the clients wait for a plain socket on every transport.

Only a client with a `tls://` address imports this module, because Python may lack `ssl`.
"""

import ssl
from pathlib import Path
from typing import NoReturn

from ._model import CredentialError

_RECORD_BYTES_MAX = 16_384


class TlsSettings:
    """Whom a client trusts, and the certificate that it shows."""

    def __init__(self, ca_file: Path | None, cert_file: Path | None, key_file: Path | None) -> None:
        """Reads the files, or raises `ValueError`."""
        self._context = context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # Like the other clients, this one trusts an intermediate in `ca_file`, and no common name.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.hostname_checks_common_name = False
        if ca_file:
            try:
                context.load_verify_locations(ca_file)
            except OSError as error:
                raise ValueError(f"`{ca_file}` has no certificate in PEM format") from error
        else:
            context.load_default_certs()
        if cert_file:
            try:
                context.load_cert_chain(cert_file, key_file, _refuse_password)
            except (OSError, ValueError) as error:
                raise ValueError(
                    f"`{cert_file}` and `{key_file}` are not a certificate"
                    " and its unencrypted key in PEM format"
                ) from error

    def begin(self, server_name: str) -> "Tls":
        return Tls(self._context, server_name)


class Tls:
    """The encryption of one connection. Its methods raise `OSError` once that is unusable."""

    def __init__(self, context: ssl.SSLContext, server_name: str) -> None:
        self.is_closed = False
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=server_name)

    def shake_hands(self, received: bytes) -> bool:
        """Continues the handshake, and returns whether it is complete."""
        self._incoming.write(received)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def poll_output(self) -> bytes:
        """Returns what the handshake has to send."""
        return self._outgoing.read()

    def encrypt(self, data: bytes) -> bytes:
        self._tls.write(data)
        return self._outgoing.read()

    def decrypt(self, received: bytes) -> bytes:
        """Returns the content of all complete records, so nothing readable stays behind."""
        self._incoming.write(received)
        data = b""
        while self._incoming.pending and not self.is_closed:
            try:
                record = self._tls.read(_RECORD_BYTES_MAX)
            except ssl.SSLWantReadError:
                break
            self.is_closed = not record
            data += record
        return data

    @staticmethod
    def to_refusal(error: OSError) -> CredentialError | None:
        """Recognises that one side has refused the other."""
        if isinstance(error, ssl.SSLCertVerificationError):
            return CredentialError(
                f"its certificate is not trusted ({error.verify_message});"
                " check `ca_file` and `server_name`"
            )
        if isinstance(error, ssl.SSLError) and "_ALERT_" in (error.reason or ""):
            alert = error.reason.partition("_ALERT_")[2].lower()
            return CredentialError(
                f"it sent the TLS alert `{alert}`; check the certificate in `cert_file`"
            )
        return None


def _refuse_password() -> NoReturn:
    """OpenSSL would otherwise prompt on the terminal."""
    raise ValueError("the key is encrypted")
