"""Measures rlnode and writes docs/internals/figures.md.

Needs `dist` binaries, the programs that rlbench/README.md lists, and a quiet Linux
machine. The sections of the page take about seventeen minutes. One without stored
results keeps its text. The section `build` is measured only if named, and is printed.
Exits with 1 if the page lacks a required measurement. If any run is broken, it exits
with 1 and leaves the page as it is.
"""

import argparse
import time
from pathlib import Path

from . import accuracy, build, fleet, interfaces, performance, simulation
from .page import NOT_MEASURED, ExistingPage, Reader, Section, paragraph
from .runner import BROKEN_LINE, ROOT, Runner, Store, log

SECTIONS = [
    *interfaces.SECTIONS,
    *performance.SECTIONS,
    *accuracy.SECTIONS,
    *fleet.SECTIONS,
    *simulation.SECTIONS,
    *build.SECTIONS,
]
BY_NAME = {section.name: section for section in SECTIONS}
PAGE_NAMES = [
    "interfaces",
    "in-process",
    "three-limits",
    "busy-hosts",
    "sizing",
    "overshoot",
    "attacks",
]
PAGE = [BY_NAME[name] for name in PAGE_NAMES]
INTRODUCTION = """`scripts/figures` generates this page; do not edit it.
[rlbench/README.md](../../rlbench/README.md) explains the methods, and has the commands for
all other figures. All processes share one machine, so no figure
includes a real network. The packages have the build profile `dist`, and `cargo install`
has `release`, which optimises less."""


def parse_arguments() -> argparse.Namespace:
    names = list(BY_NAME)
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "sections",
        nargs="*",
        metavar="SECTION",
        help=f"measure only these: {', '.join(names)}",
    )
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument(
        "--render", action="store_true", help="only write the page from stored results"
    )
    mode.add_argument(
        "--resume", action="store_true", help="skip commands that have a valid result"
    )
    for flag, default, meaning in (
        ("--binaries", "target/dist", "folder of rlnode and the benchmarks"),
        ("--results", "target/figures", "folder of the raw results"),
        ("--output", "docs/internals/figures.md", "page to write"),
    ):
        parser.add_argument(
            flag,
            type=Path,
            default=ROOT / default,
            metavar="PATH",
            help=f"{meaning} (default: {default})",
        )
    parser.add_argument("--envoy", type=Path, metavar="PATH", help="also measure Envoy")
    options = parser.parse_args()

    for name in options.sections:
        if name not in names:
            parser.error(f"unknown section `{name}`; choose from {', '.join(names)}")
    options.sections = [] if options.render else options.sections or PAGE_NAMES
    chosen = [section for section in SECTIONS if section.name in options.sections]
    for program in (program for section in chosen for program in section.programs):
        if not (options.binaries / program).is_file():
            remedy = (
                "rlbench/README.md says how to build it"
                if program.startswith("rlbench-")
                else "run `cargo build --profile dist --workspace`"
            )
            parser.error(f"{options.binaries / program} is missing; {remedy}")
    return options


def measure(section: Section, runner: Runner, *, resume: bool) -> None:
    commands = []
    for command in dict.fromkeys(section.commands):
        stored = runner.store.load(command) if resume else None
        if stored is None or stored.problem:
            commands.append(command)
    started = time.monotonic()
    for command in commands:
        runner.measure(command, section.procedure)
    log(f"{section.title}: {time.monotonic() - started:.0f} s")


def machines(store: Store, existing: ExistingPage) -> str:
    """Names the machines that measured, which need not be the one that renders."""
    titles: dict[str, list[str]] = {}
    for section in (it for it in PAGE if it.commands):
        results = map(store.load, section.commands)
        measured = sorted({result.machine for result in results if result})
        for machine in measured or existing.machines(section.title):
            titles.setdefault(machine, []).append(section.title)
    if len(titles) <= 1:
        return f"Machine: {next(iter(titles), NOT_MEASURED)}."
    return "\n".join(
        f"- Machine for {', '.join(names)}: {machine}."
        for machine, names in titles.items()
    )


def broken_runs(store: Store, sections: list[Section]) -> list[str]:
    """Describes the stored results that must not be published."""
    results = (store.load(it) for section in sections for it in section.commands)
    return [f"`{it.command}` {it.problem}" for it in results if it and it.problem]


def refuse(page: Path, reasons: list[str]) -> int:
    for reason in dict.fromkeys(reasons):
        log(reason)
    log(f"did not write {page}; fix the cause, and measure again")
    return 1


def main() -> int:
    options = parse_arguments()
    store = Store(options.results)
    envoy = options.envoy.absolute() if options.envoy else None
    runner = Runner(store, options.binaries.absolute(), envoy)
    for section in SECTIONS:
        if section.name in options.sections:
            measure(section, runner, resume=options.resume)

    printed = [BY_NAME[name] for name in options.sections if name not in PAGE_NAMES]
    if reasons := broken_runs(store, PAGE + printed):
        return refuse(options.output, reasons)

    reader = Reader(store)
    for section in printed:
        print(section.render(reader), end="\n\n")
    existing = ExistingPage.read(options.output)
    parts = ["# Measured figures", paragraph(INTRODUCTION), machines(store, existing)]
    for section in PAGE:
        # A section without commands comes from the source tree.
        has_results = not section.commands or any(map(store.load, section.commands))
        kept = None if has_results else existing.section(section.title)
        if kept:
            log(f"{section.title}: kept, because it has no stored results")
        parts.append(kept or section.render(reader))
    page = "\n\n".join(parts) + "\n"
    # The page also has computed figures, and sections that it has kept.
    if reasons := reader.unreadable + BROKEN_LINE.findall(page):
        return refuse(options.output, reasons)
    options.output.write_text(page, encoding="utf-8")
    for command in sorted(reader.gaps):
        log(f"no figures: {command}")
    log(f"wrote {options.output}")
    return 1 if reader.gaps else 0
