"""Tokens and certificates: their sources, their rotation and their refusal."""

import shutil
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from awaiting import Connect, wait_until
from certificates import Authority
from fake_node import RESERVATION_ID, FakeNode

from rlnode import Check, Client, CredentialError


@pytest.fixture
def transport() -> str:
    return "tls"


@pytest.fixture(scope="module")
def stranger(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("stranger"))


def is_answered(client: Any) -> bool:
    with suppress(CredentialError):
        return not client.peek("a").silence
    return False


def test_an_argument_overrides_the_environment(
    node: FakeNode, connect: Connect, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    connect().peek("a")
    monkeypatch.setenv("RLNODE_TOKEN", "variable\n")
    (file := tmp_path / "token").write_bytes(b"\xef\xbb\xbf#old\r\n\r\n  first \r\nsecond\r\n")
    for client in (connect(), connect(token="given"), connect(token_file=file)):
        client.peek("a")
    assert node.tokens == [b"", b"variable", b"given", b"first"]


def test_follows_a_token_file_and_keeps_its_last_usable_content(
    node: FakeNode, connect: Connect, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (file := tmp_path / "token").write_text("old")
    client = connect(token_file=file)
    for content in ("old", "new", "", "not secret", "newest"):
        file.write_text(content)
        assert is_answered(client)
        node.hang_up()
    assert node.tokens == [b"old", b"new", b"new", b"new", b"newest"]
    assert len(caplog.messages) == 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"token": "a secret"}, "visible ASCII"),
        ({"token": "secret" * 43}, "1 to 256"),
        ({"token": "secret", "token_file": "ca.crt"}, "not both"),
        ({"token_file": "missing"}, "cannot read `.*missing`: No such file"),
        ({"token_file": "/dev/null"}, "the token in `/dev/null`"),
        ({"ca_file": "/dev/zero"}, "more than"),
        ({"ca_file": "ca.key"}, "no certificate"),
        ({"cert_file": "shop.crt"}, "give both"),
        ({"cert_file": "shop.crt", "key_file": "node.key"}, "its unencrypted key"),
        ({"server_name": "tier.test:7400"}, "not a host name"),
    ],
)
def test_unusable_setting_is_an_error_only_if_an_address_needs_it(
    options: dict[str, Any], message: str, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(authority.folder)
    with pytest.raises(ValueError, match=message) as caught:
        Client("tls://tier.test:1", **options)
    assert "secret" not in str(caught.value)
    Client("./node.sock", **options)


@pytest.mark.parametrize(("code", "message"), [(8, "requires"), (9, "not accept"), (10, "right")])
def test_refusal_fails_every_call_until_the_node_relents(
    node: FakeNode, connect: Connect, code: int, message: str, caplog: pytest.LogCaptureFixture
) -> None:
    node.greet = lambda hello: hello.error(code)
    client = connect(token="secret")
    for call in [client.check, client.reserve, client.release] * 30:
        with pytest.raises(CredentialError, match=message) as caught:
            call(RESERVATION_ID.hex())
    assert node.connection_count < 30
    assert {type(it) for it in client.batch([Check("a")] * 300)} == {CredentialError}
    assert "secret" not in caplog.text + repr(caught.value)
    node.greet = lambda hello: hello.welcome()
    wait_until(lambda: is_answered(client))


def test_another_entry_of_the_list_hides_a_refusal(
    node: FakeNode, connect: Connect, tmp_path: Path
) -> None:
    node.greet = lambda hello: hello.error(9)
    with FakeNode("tcp", tmp_path) as other:
        client = connect([node.address, other.address])
        assert is_answered(client)
    with pytest.raises(CredentialError):
        client.check("a")


def test_verifies_the_node(
    node: FakeNode, connect: Connect, stranger: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert is_answered(connect(server_name="tier.test."))
    clients = [connect(server_name="other.test"), connect(ca_file=stranger.folder / "ca.crt")]
    monkeypatch.delenv("RLNODE_CA_FILE")
    for client in (*clients, connect()):
        with pytest.raises(CredentialError, match="not trusted"):
            client.check("a")
    assert len(node.tokens) == 1


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_follows_its_certificate(
    node: FakeNode,
    connect: Connect,
    authority: Authority,
    stranger: Authority,
    tmp_path: Path,
    version: ssl.TLSVersion,
) -> None:
    assert node.tls
    node.tls.verify_mode, node.tls.maximum_version = ssl.CERT_REQUIRED, version
    shutil.copytree(stranger.folder, tmp_path, dirs_exist_ok=True)
    client = connect(cert_file=tmp_path / "shop.crt", key_file=tmp_path / "shop.key")
    with pytest.raises(CredentialError, match="alert `unknown_ca`"):
        client.check("a")
    shutil.copytree(authority.folder, tmp_path, dirs_exist_ok=True)
    wait_until(lambda: is_answered(client))
    # Half of a rotation leaves a key that does not match.
    shutil.copy(stranger.folder / "shop.key", tmp_path)
    node.hang_up()
    assert is_answered(client)
