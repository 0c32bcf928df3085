"""Starts the adapter of the client that `--client` names."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from certificates import Authority
from stage import TOKEN, Client, Stage

CLIENTS = Path(__file__).parents[1]
ADAPTERS = {
    "blocking": [sys.executable, "-B", "python/tests/adapter.py", "blocking"],
    "asyncio": [sys.executable, "-B", "python/tests/adapter.py", "asyncio"],
    "node": ["node", "node/test/adapter.mjs"],
    "go": ["adapter-with-race-detector"],
}
ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "PYTHONPATH": "python",
    "PYTHONWARNINGS": "always::ResourceWarning",
    "GORACE": "halt_on_error=1 atexit_sleep_ms=0",
    # The client must verify certificates all the same.
    "NODE_TLS_REJECT_UNAUTHORIZED": "0",
}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--client", choices=ADAPTERS, required=True)


@pytest.fixture(scope="session")
def client(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Client]:
    name = pytestconfig.getoption("client")
    log_file = tmp_path_factory.mktemp("adapter") / "log"
    with (
        log_file.open("w") as stderr,
        subprocess.Popen(
            ADAPTERS[name],
            cwd=CLIENTS,
            env=ENVIRONMENT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
        ) as adapter,
    ):
        yield Client(name, adapter)
        # pytest shows this only after a failure, such as a data race.
        print(log := log_file.read_text())
    assert adapter.returncode == 0
    assert TOKEN not in log
    assert "ResourceWarning" not in log


@pytest.fixture(scope="session")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
def stage(client: Client, authority: Authority) -> Iterator[Stage]:
    with Stage(client, authority) as stage:
        yield stage
