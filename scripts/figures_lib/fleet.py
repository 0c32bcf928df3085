"""The sections about real nodes under many keys."""

from .page import Section

BUSY = "rlbench busy --redis-server redis-server"
BUSY_COMMANDS = [
    # Two CPUs carry 16 members that wait for each other only under a light load.
    f"{BUSY} --members 16 --rate 30 --limits default,login-guide",
    f"{BUSY} --members 16 --rate 1000 --limits login-guide --no-flood",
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
        By default, the login has no overdraft on 16 members, so it waits for peers
        that here share two CPUs. `login-guide` gives it the `overdraft = 1` that
        [its guide](../guide/login.md#the-overdraft-of-a-login) recommends.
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
