"""Checks the Python package against `python.txt`, which lists its public items.

    python_api.py           prints each line that the package no longer has, and fails if any
    python_api.py --list    prints the lines of the package, from which to add entries

A line states one fact, so a new item, field, value or optional parameter breaks none.
"""

import ast
import asyncio
import importlib
import inspect
import logging
import socket
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Literal, get_args, get_origin, is_typeddict

import rlnode

MODULES = ("rlnode", "rlnode.asgi", "rlnode.wsgi")
PROTOCOLS = ("__aenter__", "__aexit__", "__bool__", "__call__", "__enter__", "__exit__", "__init__")
# The package creates these, so their constructors are not public.
RETURNED = ("rlnode.Reservation", "rlnode.AsyncReservation")


def describe_package() -> Iterator[str]:
    for module in map(importlib.import_module, MODULES):
        for name in module.__all__:
            yield from describe(f"{module.__name__}.{name}", getattr(module, name))
    for name, ask in (("Client", ask_blocking), ("AsyncClient", ask_on_asyncio)):
        if gives_up_after(0.02, ask):
            yield f"rlnode.{name} waits 20 ms for a silent node by default"


def gives_up_after(timeout_s: float, ask: Callable[[str], rlnode.Answer]) -> bool:
    """Whether a call ends soon after `timeout_s`. A busy host gets many attempts."""
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        for _ in range(100):
            start_s = time.monotonic()
            answer = ask(f"127.0.0.1:{silent.getsockname()[1]}")
            if (waited_s := time.monotonic() - start_s) < 1.5 * timeout_s:
                return answer.silence == "timed_out" and waited_s > 0.9 * timeout_s
    return False


def ask_blocking(address: str) -> rlnode.Answer:
    with rlnode.Client(address) as client:
        return client.check("alice")


def ask_on_asyncio(address: str) -> rlnode.Answer:
    async def ask() -> rlnode.Answer:
        async with rlnode.AsyncClient(address) as client:
            return await client.check("alice")

    return asyncio.run(ask())


def describe(name: str, item: object) -> Iterator[str]:
    yield f"{name} exists"
    if get_origin(item) is Literal:
        yield from (f"{name} may be {value!r}" for value in get_args(item))
    elif inspect.isfunction(item):
        yield from describe_function(name, item)
    elif inspect.isclass(item):
        for base in item.__mro__[1:-1]:
            if issubclass(base, Exception):
                yield f"{name} is caught as {base.__name__}"
        for member, value in inspect.getmembers(item):
            is_protocol = member in PROTOCOLS and inspect.isfunction(value)
            if member == "__init__" and name in RETURNED:
                continue
            if is_protocol or not (member.startswith("_") or hasattr(Exception, member)):
                yield from describe(f"{name}.{member}", value)


def describe_function(name: str, function: Callable[..., object]) -> Iterator[str]:
    required = []
    for index, parameter in enumerate(inspect.signature(function).parameters.values()):
        if parameter.name == "self" or parameter.kind is parameter.VAR_POSITIONAL:
            continue
        if parameter.kind is parameter.VAR_KEYWORD:
            keywords = unpacked(function, parameter.annotation)
            yield from (f"{name} takes {keyword}=" for keyword in keywords)
            continue
        if parameter.kind is not parameter.POSITIONAL_ONLY:
            yield f"{name} takes {parameter.name}="
        if parameter.kind is not parameter.KEYWORD_ONLY:
            yield f"{name} takes {parameter.name} at position {index}"
        if parameter.default is parameter.empty:
            required.append(parameter.name)
        elif parameter.name != "timeout_s":  # `describe_package` measures this default.
            yield f"{name} has the default {parameter.name}={parameter.default!r}"
    kind = "coroutine function" if inspect.iscoroutinefunction(function) else "function"
    yield f"{name} is a {kind} that requires ({', '.join(required)})"


def unpacked(function: Callable[..., object], annotation: object) -> list[str]:
    """The keywords of `**options: Unpack[Options]`, whose annotation is text before Python 3.11."""
    names = [it.id for it in ast.walk(ast.parse(str(annotation))) if isinstance(it, ast.Name)]
    types = [function.__globals__.get(name) for name in names]
    return [keyword for it in types if is_typeddict(it) for keyword in it.__annotations__]


def main() -> int:
    logging.disable()  # The clients warn about the silent node.
    found = list(describe_package())
    if sys.argv[1:] == ["--list"]:
        print("\n".join(found))
        return 0
    promised = Path(__file__).with_name("python.txt").read_text().splitlines()
    broken = [line for line in promised if line not in found]
    for line in broken:
        print(f"broken: {line}")
    print(f"the package has {len(promised) - len(broken)} of {len(promised)} released items")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
