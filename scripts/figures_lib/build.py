"""The section that measures a release build from an empty cache."""

import json
import os
import resource
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from .page import Json, Reader, Section, table
from .runner import ROOT, Output, execute

COMMAND = "scripts/figures build"
TIMEOUT_SECONDS = 1_800


def cpu_seconds_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(_binaries: Path) -> Output:
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "empty-cache"
    shutil.rmtree(target, ignore_errors=True)
    manifest = ["--locked", "--manifest-path", str(ROOT / "Cargo.toml")]
    execute(["cargo", "fetch", *manifest])
    build = ["cargo", "build", "--release", "--message-format", "json", *manifest]
    started, cpu_before = time.monotonic(), cpu_seconds_of_children()
    status, stdout, stderr = execute(
        [*build, "--target-dir", str(target)], TIMEOUT_SECONDS
    )
    if status != 0:
        return None, "", stderr
    messages = map(json.loads, stdout.splitlines())
    report = {
        "seconds": round(time.monotonic() - started),
        "CPU seconds": round(cpu_seconds_of_children() - cpu_before),
        "packages": len({it["package_id"] for it in messages if "package_id" in it}),
        "binary, MB": round((target / "release/rlnode").stat().st_size / 1e6),
    }
    return 0, json.dumps(report), ""


def costs(report: Json) -> str:
    return table([report])


def build(reader: Reader) -> Iterator[str]:
    yield reader.block(COMMAND, costs)


SECTIONS = [
    Section(
        "Build",
        "`cargo build --release` from an empty cache, without the downloads.",
        [COMMAND],
        build,
        programs=[],
        procedure=measure,
    )
]
