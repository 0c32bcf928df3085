"""Runs the benchmarks and stores their raw results."""

import json
import os
import platform
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ATTEMPTS = 2
TIMEOUT_SECONDS = 600
# A command may begin with this script, which runs the rest of it.
NGINX_MODULE = "scripts/nginx-module"

# Exit status 1 of these benchmarks means a missed target. That is a result, and a retry
# would select the better figure. For every other command it means a broken run.
WITH_TARGETS = (
    "rlbench added",
    "rlbench busy",
    "rlbench core",
    "rlbench sync --ceiling",
)
# Whatever the exit status, a run is broken if it prints such a line.
BROKEN_LINE = re.compile(
    r"^\W*(?:BROKEN|MISSED|STUCK)\b.*|^\|.*\b(?:inf|nan|NaN)\b.*", re.MULTILINE
)

# The exit status, output and error output of a run.
Output = tuple[int | None, str, str]
# A measurement in Python. It receives the folder of the binaries.
Procedure = Callable[[Path], Output]


@dataclass(frozen=True)
class Result:
    """One run of a command. The status is `None` if the command could not finish."""

    command: str
    machine: str
    status: int | None
    stdout: str
    stderr: str
    seconds: float

    @property
    def problem(self) -> str | None:
        """The reason why the run has no figures, if there is one."""
        if lines := BROKEN_LINE.findall(self.stdout):
            return "\n".join(["is broken:", *lines])
        if self.status not in (0, 1):
            return "failed"
        benchmark = self.command.removeprefix(f"{NGINX_MODULE} ")
        if self.status == 1 and not benchmark.startswith(WITH_TARGETS):
            return "did not count"
        return None


@dataclass(frozen=True)
class Store:
    """A folder with the latest result of each command."""

    folder: Path

    def path(self, command: str) -> Path:
        # The name holds all arguments, so a changed command never finds an old result.
        return self.folder / (re.sub(r"[^\w.]+", "-", command) + ".json")

    def load(self, command: str) -> Result | None:
        path = self.path(command)
        return Result(**json.loads(path.read_bytes())) if path.exists() else None

    def save(self, result: Result) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        path = self.path(result.command)
        draft = path.with_suffix(".tmp")
        draft.write_text(json.dumps(asdict(result), indent=1), encoding="utf-8")
        draft.replace(path)


@dataclass(frozen=True)
class Runner:
    """Adds the local paths to a command, which the page shows without them."""

    store: Store
    binaries: Path
    envoy: Path | None

    def measure(self, command: str, procedure: Procedure | None = None) -> None:
        words = command.split()
        wrappers = [str(ROOT / it) for it in words if it == NGINX_MODULE]
        program, *arguments = words[len(wrappers) :]
        if program == "rlbench" and "--json" not in arguments:
            # The page combines many runs of `overshoot` in one table.
            is_combined = arguments[0] == "overshoot"
            arguments.append("--json" if is_combined else "--markdown")
        if "--front envoy" in command:
            if self.envoy is None:
                self.store.path(command).unlink(missing_ok=True)
                return
            arguments += ["--envoy", str(self.envoy)]
        for _ in range(ATTEMPTS):
            started = time.monotonic()
            status, stdout, stderr = (
                procedure(self.binaries)
                if procedure and program == "scripts/figures"
                else execute([*wrappers, str(self.binaries / program), *arguments])
            )
            seconds = time.monotonic() - started
            # Cargo names the folder of a build after its profile.
            setup = f"{machine()}; build profile `{self.binaries.name}`"
            result = Result(command, setup, status, stdout, stderr, seconds)
            self.store.save(result)
            log(f"{seconds:5.0f} s  {command}")
            if result.problem is None:
                return
            log(f"         {result.problem}: {stderr.strip()}")


def execute(arguments: list[str], timeout_seconds: int = TIMEOUT_SECONDS) -> Output:
    """Returns the exit status, output and error output of a program."""
    try:
        process = subprocess.Popen(
            arguments,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            start_new_session=True,
        )
    except OSError as error:
        return None, "", str(error)
    with process:
        try:
            stdout, stderr = process.communicate(timeout=timeout_seconds)
        except subprocess.TimeoutExpired:
            return None, "", f"no result within {timeout_seconds} s"
        finally:
            # After a timeout or Ctrl-C, leftover servers would disturb later runs.
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGKILL)
    return process.returncode, stdout, stderr


def machine() -> str:
    """Describes the hardware and the kernel without identifying the host."""
    cpuinfo = Path("/proc/cpuinfo").read_text(encoding="utf-8")
    model = re.search(r"^model name\s*: (.+)$", cpuinfo, re.MULTILINE)
    processor = model[1] if model else platform.machine()
    cpus = len(os.sched_getaffinity(0))
    kind = "virtual CPUs" if "hypervisor" in cpuinfo else "CPUs"
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    kernel = platform.release().partition("-")[0]
    return f"{processor}, {cpus} {kind}, {gib:.0f} GiB of memory, Linux {kernel}"


def log(message: str) -> None:
    print(message, file=sys.stderr)
