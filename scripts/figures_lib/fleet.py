"""The sections about real nodes under many keys."""

from .page import Section

BUSY = "rlbench busy --redis-server redis-server"
BUSY_COMMANDS = [
    # Two CPUs carry the balanced limits of 16 members only under a lighter load.
    f"{BUSY} --members 16 --rate 30",
    f"{BUSY} --members 16 --rate 1000 --limits default --no-flood",
]
SIZING = "rlbench sync --duration 3s"
# With the default keys, a fast machine would reach their limit before its ceiling.
MANY_KEYS = "--keys 3000000"
SAMPLED_FLOOD = "--batch 64 --keys 10000000 --capacity 1000000 --limits 3 --standalone"
SIZING_COMMANDS = [
    f"{SIZING} --hosts 8,32,64 --checks 1000,5000",
    f"{SIZING} --hosts 64 --checks 1000 --limits 1,3",
    # Single checks would take the CPU time that the scripted peers need.
    f"rlbench sync --ceiling --duration 3s --hosts 64 --checks 8000 --batch 16 {MANY_KEYS}",
    f"{SIZING} --hosts 64 --checks 80000,120000 {SAMPLED_FLOOD}",
]


SECTIONS = [
    Section(
        "Busy hosts",
        """Real members get single checks from legitimate clients: a third each of first
        logins (`5/15m`), pages of four calls (`10/s`) and pages of six (`100/min`).
        The limits have the default settings, or `overdraft = 0` in the `balanced` rows.
        Throttled members stop for 30 ms of every 100. CPU time is that of all members
        together, including their idle use. In a separate phase, one key of each limit
        floods all members for 12 s. `overdrafts` is the sum of the overdrafts of all
        members but one. [rlbench/README.md](../../rlbench/README.md#busy) has the
        method.""",
        BUSY_COMMANDS,
    ),
    Section(
        "Sizing",
        """One real member has the file of `rlnode init`, and the other hosts are
        scripted. All hosts draw their checks from a million keys or more, so nearly every check
        becomes a delta for each limit. The second limit counts addresses, and the third
        is a monthly quota. The figures are the member's: `thread` is its replication
        thread, CPU is in % of one CPU, and packets are those of both directions. The
        third table has the most checks with which the member kept up. That is only a
        lower bound if the scripted peers fell behind first. In the last, the hosts
        count a flood of ten million keys in all three limits by sampling, and
        `standalone` is a node that gets the checks of one host and shares nothing.
        [rlbench/README.md](../../rlbench/README.md#sync) has the method.""",
        SIZING_COMMANDS,
    ),
]
