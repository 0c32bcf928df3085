"""The section that measures `rlnode compare --config` on generated access logs."""

import json
import os
import statistics
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .access_log import generate
from .page import Json, Reader, Section, table
from .runner import Output

COMMAND = "scripts/figures replay"
MILLION = 1_000_000
ROUNDS = 3
FILES = {
    "one limit": 'limit = [{ name = "per-key", rate = "100/min" }]',
    "a site's policy": """request.attributes.agent = "header:User-Agent"
        limit = [
          { name = "per-address", key = "{ip}", rate = "3000/min" },
          { name = "crawlers", match.agent = "*GPTBot*", key = "*", rate = "60/min" },
          { name = "search", endpoint = "/search*", key = "{ip}", rate = "10/min" },
        ]""",
}


def cost_of(command: list[str]) -> tuple[float, float]:
    """Returns the CPU seconds and the peak MiB of one run."""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        raise subprocess.CalledProcessError(status, command)
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024


def rows_of(name: str, binaries: Path, folder: Path) -> Iterator[Json]:
    config = folder / "cluster.toml"
    config.write_text(FILES[name])
    cases = [
        ("rlnode", 1, ["--no-suggestions"]),
        ("rlnode", 1, []),
        ("rlnode", 10, []),
    ]
    if (binaries / "rlnode-earlier").is_file():
        cases.insert(0, ("rlnode-earlier", 1, []))
    costs: list[list[tuple[float, float]]] = [[] for _ in cases]
    for _ in range(ROUNDS):
        for runs, (program, millions, flags) in zip(costs, cases, strict=True):
            files = ["--config", str(config), "--trace", f"{folder}/{millions}.log"]
            runs.append(cost_of([str(binaries / program), "compare", *files, *flags]))
    for runs, (program, millions, flags) in zip(costs, cases, strict=True):
        seconds = statistics.median(cpu for cpu, _ in runs)
        yield {
            "file": name,
            "program": " ".join([program, *flags]),
            "million lines": millions,
            "CPU µs per line": round(seconds / millions, 2),
            "peak MiB": round(max(memory for _, memory in runs)),
        }


def measure(binaries: Path) -> Output:
    with tempfile.TemporaryDirectory() as folder:
        for millions in (1, 10):
            with Path(folder, f"{millions}.log").open("w") as log:
                log.writelines(generate(millions * MILLION, millions * MILLION // 10))
        rows = [row for name in FILES for row in rows_of(name, binaries, Path(folder))]
    return 0, json.dumps({"rows": rows}), ""


def body(reader: Reader) -> Iterator[str]:
    yield reader.block(COMMAND, lambda report: table(report["rows"]))


SECTIONS = [
    Section(
        "Replay",
        """`rlnode compare --config` reads one day in the combined format, with ten
        lines per caller. The cases take turns, and times are medians of three runs. A
        binary `rlnode-earlier` beside `rlnode` is measured too.""",
        [COMMAND],
        body,
        programs=["rlnode"],
        procedure=measure,
    )
]
