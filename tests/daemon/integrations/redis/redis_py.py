"""Sends 20 pipelined calls through redis-py (10 should pass), then 3 checks in a transaction
(2 should pass), and prints the results."""

import sys

import redis

port, protocol = int(sys.argv[1]), int(sys.argv[2])


def fields(answer):
    """Converts a decision to a dict. RESP2 returns a flat list of names and values."""
    return answer if isinstance(answer, dict) else dict(zip(answer[::2], answer[1::2]))


client = redis.Redis(port=port, protocol=protocol, socket_timeout=2, retry=None)
try:
    pipeline = client.pipeline(transaction=False)
    for _ in range(20):
        pipeline.execute_command("CL.THROTTLE", "redis-py", 9, 10, 3600)
    answers = pipeline.execute()
    checked = fields(client.execute_command("RL.CHECK", "alice", "GET /", "COST", 2))
    transaction = client.pipeline()
    for _ in range(3):
        transaction.execute_command("RL.CHECK", "bob", "GET /", "COST", 40)
    allowed = [int(fields(answer)[b"allowed"]) for answer in transaction.execute()]
    passed = sum(1 for answer in answers if answer[0] == 0)
    print(passed, len(answers) - passed, answers[-1][1], checked[b"remaining"], *allowed)
except redis.exceptions.ConnectionError:
    print("gone")
