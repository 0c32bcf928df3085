"""Generates a day's access log in the combined format.

python3 scripts/figures_lib/access_log.py LINES CALLERS > access.log
"""

import random
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from ipaddress import IPv4Address

START = 1_796_083_200
DAY_SECONDS = 86_400
BROWSER = (
    "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) "
    "Chrome/{}.0.0.0 Safari/537.36"
)
# Each program has an address, a user agent, a path, and calls per second of its run.
PROGRAMS = [
    ("203.0.113.7", "python-requests/2.32", "/articles/{}", 40),
    ("198.51.100.23", "Mozilla/5.0 (compatible; GPTBot/1.2)", "/search?q={}", 12),
    ("192.0.2.80", "shop-sync/4.1", "/api/orders?page={}", 5),
]
RUN_SECONDS = 300

# An address, a user agent and a target.
Request = tuple[str, str, str]


def visit(draw: random.Random, caller: int) -> Iterator[tuple[int, Request]]:
    """Yields a few pages with their files, each with the seconds since the first."""
    address = str(IPv4Address("100.64.0.0") + caller)
    agent = BROWSER.format(120 + caller % 20)
    delay = 0
    for _ in range(1 + int(draw.expovariate(1.5))):
        page = draw.choice(["/", "/search?q={}", "/articles/{}", "/articles/{}"])
        yield delay, (address, agent, page.format(draw.randrange(50_000)))
        for file in range(int(draw.lognormvariate(0.7, 1.0))):
            yield delay, (address, agent, f"/static/{file}.webp")
        delay += draw.randrange(2, 40)


def generate(lines: int, callers: int) -> Iterator[str]:
    """Yields about `lines` lines. Callers return once all have had a visit."""
    draw = random.Random(1)
    due: defaultdict[int, list[Request]] = defaultdict(list)
    for address, agent, path, rate in PROGRAMS:
        begin = draw.randrange(DAY_SECONDS - RUN_SECONDS)
        for call in range(rate * RUN_SECONDS):
            due[begin + call // rate].append((address, agent, path.format(call)))
    of_visitors = lines - sum(map(len, due.values()))
    planned = 0
    visits = 0
    for second in range(DAY_SECONDS):
        while planned * DAY_SECONDS < of_visitors * (second + 1):
            for delay, request in visit(draw, visits % callers):
                due[min(second + delay, DAY_SECONDS - 1)].append(request)
                planned += 1
            visits += 1
        now = time.strftime("%d/%b/%Y:%H:%M:%S +0000", time.gmtime(START + second))
        for address, agent, target in due.pop(second, []):
            yield (
                f'{address} - - [{now}] "GET {target} HTTP/1.1" 200 5120 '
                f'"https://shop.example/" "{agent}"\n'
            )


if __name__ == "__main__":
    sys.stdout.writelines(generate(int(sys.argv[1]), int(sys.argv[2])))
