"""Measures each client and middleware beside its alternative with Redis."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

from . import sites
from .page import Json
from .runner import ROOT, Output, execute
from .servers import ON_FIRST_CPU, SCRIPT, Counters, StepFailed, counters

SECONDS = 0.2
ROUNDS = 5
TOOLS = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "clients"
PYTHON = [str(TOOLS / "python/bin/python"), "-B"]
GO = str(TOOLS / "go-programs/speed")
NODE_SERVER = ["node", str(ROOT / "clients/node/speed-server.mjs")]
PYTHON_SERVER = [*PYTHON, str(ROOT / "clients/python/speed_server.py")]
# Each framework, with its alternative and its program.
FRAMEWORKS = (
    ("FastAPI", "slowapi, no headers", [*PYTHON_SERVER, "fastapi"]),
    ("Flask", "limits, no headers", [*PYTHON_SERVER, "flask"]),
    ("Express", "rate-limiter-flexible", [*NODE_SERVER, "express"]),
    ("Fastify", "@fastify/rate-limit", [*NODE_SERVER, "fastify"]),
    ("net/http", "the script, no library", [GO, "--script", str(ROOT / SCRIPT)]),
)


def measure(binaries: Path) -> Output:
    try:
        for script in ("check-python", "check-node"):
            output_of([str(ROOT / "scripts" / script), "install"])
        output_of([str(ROOT / "scripts/check-go"), "speed"])
        with (
            tempfile.TemporaryDirectory() as folder,
            counters(binaries / "rlnode", Path(folder)) as servers,
        ):
            report = {
                "languages": languages(binaries, servers),
                "sites": middleware(servers),
            }
    except (
        StepFailed,
        OSError,
        json.JSONDecodeError,
        subprocess.CalledProcessError,
    ) as error:
        return None, "", str(error)
    return 0, json.dumps(report), ""


def languages(binaries: Path, servers: Counters) -> list[Json]:
    programs = [
        [str(binaries / "rlbench-clients")],
        [*PYTHON, str(ROOT / "clients/python/speed.py")],
        ["node", str(ROOT / "clients/node/speed.mjs")],
        [GO],
    ]
    flags = [*servers.arguments(), "--seconds", str(SECONDS), "--rounds", str(ROUNDS)]
    return [json.loads(output_of([*ON_FIRST_CPU, *it, *flags])) for it in programs]


def middleware(servers: Counters) -> list[Json]:
    installed = TOOLS / "traefik/bin/traefik"
    traefik = str(installed) if installed.exists() else "traefik"
    version = output_of([traefik, "version"]).split()[1]
    with sites.traefik(traefik, servers) as plugin:
        cases = [
            (name, alternative, sites.application(program, servers))
            for name, alternative, program in FRAMEWORKS
        ]
        cases.append((f"traefik/{version}, plugin", "rateLimit with Redis", plugin))
        return [
            {"name": name, "alternative": alternative, **sites.measure(site, servers)}
            for name, alternative, site in cases
        ]


def output_of(arguments: list[str]) -> str:
    status, stdout, stderr = execute(arguments)
    if status != 0:
        raise StepFailed(f"`{' '.join(arguments)}` failed: {stderr}")
    return stdout
