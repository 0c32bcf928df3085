"""Tokens and certificates: their verification, refusal and rotation."""

import re
import shutil
import ssl
from pathlib import Path

import pytest

from certificates import Authority
from frames import BAD_CREDENTIAL, GOAWAY, NO_CREDENTIAL, NO_RIGHT, RESERVATION_ID, Request
from scripted_node import IPS, ScriptedNode, allow, wait_until
from stage import TOKEN, Json, Stage, gist, gists


@pytest.fixture(scope="module")
def stranger(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of an authority that no node trusts."""
    return Authority(tmp_path_factory.mktemp("stranger")).folder


@pytest.fixture(params=[ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])
def node(stage: Stage, request: pytest.FixtureRequest) -> ScriptedNode:
    """It requires a certificate, and a new connection for each frame."""
    node = stage.node("tls", lambda it: [GOAWAY, *allow(it)])
    assert node.tls
    node.tls.verify_mode = ssl.CERT_REQUIRED
    node.tls.maximum_version = request.param
    return node


def certificate(folder: Path) -> Json:
    return {"cert_file": folder / "shop.crt", "key_file": folder / "shop.key"}


def test_each_side_verifies_the_other_before_the_hello(
    stage: Stage, node: ScriptedNode, stranger: Path
) -> None:
    valid = {"token": TOKEN, **certificate(stage.authority.folder)}
    mistakes: list[tuple[Json, str]] = [
        ({"ca_file": None}, "not trusted"),
        ({"ca_file": stranger / "ca.crt"}, "not trusted"),
        ({"server_name": "other.test"}, "not trusted"),
        ({"server_name": IPS[1]}, "not trusted"),
        (certificate(stranger), "alert.*unknown.c"),
        ({"cert_file": None, "key_file": None}, "alert"),
    ]
    for changes, hint in mistakes:
        result = stage.connect(node, **valid | changes).check()
        assert gist(result) == "credential", changes
        assert re.search(hint, result.message, re.IGNORECASE)
    for name in (None, "tier.test", "tier.test."):
        assert stage.connect(node, server_name=name, **valid).is_answered()
    assert node.tokens == [TOKEN] * 3


def test_files_rotate_and_their_last_usable_content_serves(
    stage: Stage, node: ScriptedNode, stranger: Path, tmp_path: Path
) -> None:
    shutil.copytree(stranger, tmp_path, dirs_exist_ok=True)
    ca_file = tmp_path / "ca.crt"
    token_file = tmp_path / "token"
    token_file.write_bytes(b"\xef\xbb\xbf#old\r\n\r\n  first \r\nother\r\n")
    client = stage.connect(node, ca_file=ca_file, token_file=token_file, **certificate(tmp_path))
    assert gist(client.check()) == "credential"
    shutil.copytree(stage.authority.folder, tmp_path, dirs_exist_ok=True)
    wait_until(client.is_answered)
    # Half of a rotation leaves a key that does not match.
    shutil.copy(stranger / "shop.key", tmp_path)
    assert client.is_answered()
    ca_file.unlink()
    for content in ("second", "", f"{TOKEN} with spaces", "third"):
        token_file.write_text(content)
        assert client.is_answered()
    assert node.tokens == ["first", "first", "second", "second", "second", "third"]


@pytest.mark.parametrize(
    ("code", "hint"),
    [
        (NO_CREDENTIAL, "requires a credential"),
        (BAD_CREDENTIAL, "not accept"),
        (NO_RIGHT, "`check`"),
    ],
)
def test_a_refusal_fails_every_call_until_the_node_relents(
    stage: Stage, code: int, hint: str
) -> None:
    node = stage.node("tcp")
    node.greet = lambda hello: hello.error(code)
    client = stage.connect(node, token=TOKEN)
    results = [client.check() for _ in range(100)]
    assert len(node.tokens) < 50, "the client backs off"
    results += [
        *client.batch("a" * 257),
        client.reserve(),
        client.settle("release", RESERVATION_ID),
    ]
    assert set(gists(results)) == {"credential"}
    assert all(hint in it.message for it in results)
    node.greet = Request.welcome
    wait_until(client.is_answered)


def test_only_a_node_that_answers_hides_a_refusal(stage: Stage) -> None:
    refusing = stage.node("tcp")
    refusing.greet = lambda hello: hello.error(BAD_CREDENTIAL)
    other = stage.node()
    assert stage.connect(refusing, other).is_answered()
    other.stop()
    client = stage.connect(refusing, other)
    assert set(gists(map(client.check, "abc"))) == {"credential"}
    other.start()
    wait_until(client.is_answered)


@pytest.mark.parametrize(
    ("settings", "hint"),
    [
        ({"token": f"{TOKEN} x"}, "ASCII"),
        ({"token": "x" * 257}, "1 to 256"),
        ({"token": TOKEN, "token_file": "ca.crt"}, "not both"),
        ({"token_file": "missing"}, "missing`.*[Nn]o such file"),
        ({"token_file": "/dev/null"}, "`/dev/null`"),
        ({"ca_file": "ca.key"}, "no (PEM )?certificate"),
        ({"cert_file": "shop.crt"}, "or neither"),
        ({"cert_file": "shop.crt", "key_file": "node.key"}, "node.key`"),
    ],
)
def test_an_unusable_setting_is_an_error_only_if_an_address_needs_it(
    stage: Stage, settings: Json, hint: str
) -> None:
    files = {name: stage.authority.folder / it for name, it in settings.items() if name != "token"}
    (error,) = stage.open(addresses=["tls://tier.test:1"], **settings | files)
    assert re.search(hint, error.message)
    assert stage.connect(stage.node(), **settings | files).is_answered()
