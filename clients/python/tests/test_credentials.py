"""Credentials from the environment, and what only this client checks or logs about them."""

from pathlib import Path

import pytest
from awaiting import Connect
from scripted_node import ScriptedNode

from rlnode import Client


@pytest.fixture
def transport() -> str:
    return "tls"


def test_an_argument_overrides_the_environment(
    node: ScriptedNode, connect: Connect, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    connect().peek("a")
    monkeypatch.setenv("RLNODE_TOKEN", "variable\n")
    (file := tmp_path / "token").write_text("first")
    for client in (connect(), connect(token="given"), connect(token_file=file)):
        client.peek("a")
    assert node.tokens == ["", "variable", "given", "first"]


def test_warns_once_of_an_unusable_file(
    node: ScriptedNode, connect: Connect, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (file := tmp_path / "token").write_text("old")
    client = connect(token_file=file)
    for content in ("old", "", "not secret", "new"):
        file.write_text(content)
        assert not client.peek("a").silence
        node.hang_up()
    assert len(caplog.messages) == 1


def test_refuses_an_endless_file_and_a_name_with_a_port() -> None:
    with pytest.raises(ValueError, match="more than"):
        Client("tls://tier.test:1", ca_file="/dev/zero")
    with pytest.raises(ValueError, match="not a host name"):
        Client("tls://tier.test:1", server_name="tier.test:7400")
