"""Makes certificates with the program `openssl`, so the repository needs no private key."""

import ssl
import subprocess
from pathlib import Path

from scripted_node import IPS


class Authority:
    """Has `ca`, `node` and `shop` in its folder, each as `.crt` and `.key`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._issue("ca", "-addext basicConstraints=critical,CA:TRUE")
        signed = "-CA ca.crt -CAkey ca.key -addext subjectAltName="
        self._issue("node", f"{signed}DNS:tier.test,IP:{IPS[0]}")
        self._issue("shop", f"{signed}DNS:shop")

    def node_context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.folder / "node.crt", self.folder / "node.key")
        context.load_verify_locations(self.folder / "ca.crt")
        return context

    def _issue(self, name: str, options: str) -> None:
        command = (
            "openssl req -config /dev/null -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
            f" -subj /CN={name}-{self.folder.name} -keyout {name}.key -out {name}.crt {options}"
        )
        subprocess.run(command.split(), cwd=self.folder, check=True, capture_output=True)
