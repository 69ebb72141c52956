"""The rate of ``eth_call`` on ``noria dev`` and anvil, in short alternating rounds.

python -m benchmarks.chain.rpc_calls [--quick] [--record]

The node executes every call and caches no result.

Consecutive calls on one stored state share an EVM, which keeps the accounts and slots that it has read. Each
thread has one, and replaces it after 2 million gas. The calls must have equal block overrides. A call gets a
new EVM if it overrides state or block hashes, or runs on the pending block, on a fork or on an idle child,
whose present time needs a state override.

On a busy machine, a call costs `noria dev` 0.6 to 0.7 of anvil's processor time. The benchmark always asks
for the same balance; with another holder in each call, the share is 0.6 to 0.8. But `noria dev` answers on
one core, and anvil also uses what the load generator leaves of the other. The ratio of the rates can
therefore fall when more cores are free. On 4 connections, `perf` attributes about 39 % of the node's time to
CPython, 25 % to the kernel, 20 % to the engine and 7 % to the C library.
"""

from __future__ import annotations

import argparse
import statistics
import sys
from contextlib import ExitStack
from itertools import repeat
from typing import Final

from benchmarks.baselines.peers import CHAIN_ID, Node, PeerMissing, run_anvil, run_noria
from benchmarks.report import Table, publish
from benchmarks.rpc.client import encode, hexed, mined, nonces, request
from benchmarks.rpc.load import calibrate, http_post, run_load
from benchmarks.rpc.traffic import (
    BALANCE_OF_SELECTOR,
    DEV_KEY,
    address,
    created_address,
    erc20,
    sign_fee_market,
    word,
)

SUPPLY: Final = 10**24
ROUND_SECONDS: Final = 0.5
LOADS: Final = ((1, 1), (4, 1), (16, 1), (64, 1), (1, 100), (4, 100))
"""Connections, and calls per request."""
TARGETS: Final = {(1, 1): 0.9, (4, 1): 1.0, (16, 1): 1.0, (64, 1): 0.9}
"""The lowest share of anvil's rate, by load."""
COLUMNS: Final = [
    *("connections", "batch", "noria", "anvil", "ratio", "quartiles"),
    *("noria p99", "anvil p99", "target"),
]


def deploy_token(node: Node) -> bytes:
    owner = address(DEV_KEY)
    (nonce,) = nonces(node, [owner])
    code = erc20().init_code + word(SUPPLY)
    mined(
        node,
        sign_fee_market(DEV_KEY, chain_id=CHAIN_ID, nonce=nonce, to=None, data=code, gas_limit=3_000_000),
    )
    return created_address(owner, nonce)


def measure(node: Node, token: bytes, connections: int, calls: int) -> tuple[float, float]:
    """Return one round's calls per second, and the 99th percentile of its latency in milliseconds."""
    call = {"to": hexed(token), "data": hexed(BALANCE_OF_SELECTOR + word(address(DEV_KEY)))}
    requests = [request("eth_call", call, "latest", id=number) for number in range(calls)]
    body = http_post(encode(requests if calls > 1 else requests[0]))
    balance = word(SUPPLY).hex().encode()
    load = run_load(
        (node.host, node.port),
        [repeat(body)] * connections,
        lambda answer: answer.count(balance) == calls,
        seconds=ROUND_SECONDS,
    )
    return load.rate * calls, load.percentile_milliseconds(99)


def row(nodes: list[tuple[Node, bytes]], connections: int, calls: int, rounds: int) -> list[str]:
    print(f"{connections} connections, batches of {calls}", file=sys.stderr, flush=True)
    pairs = [[measure(node, token, connections, calls) for node, token in nodes] for _ in range(rounds)]
    low, ratio, high = statistics.quantiles([ours[0] / theirs[0] for ours, theirs in pairs], n=4)
    by_node = list(zip(*pairs, strict=True))
    target = TARGETS.get((connections, calls))
    return [
        str(connections),
        str(calls),
        *(f"{statistics.median(rate for rate, _ in results):,.0f}" for results in by_node),
        f"{ratio:.2f}",
        f"{low:.2f} to {high:.2f}",
        *(f"{statistics.median(latency for _, latency in results):.1f} ms" for results in by_node),
        "" if target is None else f"≥ {target}: {'met' if ratio >= target else '**missed**'}",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run three rounds")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    arguments = parser.parse_args()
    rounds = 3 if arguments.quick else 19
    with ExitStack() as stack:
        try:
            running = [stack.enter_context(run_node([])) for run_node in (run_noria, run_anvil)]
        except PeerMissing as missing:
            print(f"skipping: {missing}", file=sys.stderr)
            return
        nodes = [(node, deploy_token(node)) for node in running]
        rows = [row(nodes, connections, calls, rounds) for connections, calls in LOADS]
    limit = calibrate(16, http_post(b" " * 150), b" " * 110, 1.0)
    note = (
        f"Medians of {rounds} rounds of {ROUND_SECONDS} s. The nodes take turns, because a shared machine's "
        "speed drifts, and each ratio compares two adjacent rounds. The load generator shares the machine; "
        f"against a server that responds immediately it reaches {limit.rate:,.0f} requests per second."
    )
    table = Table("eth_call of an ERC-20's balanceOf, calls per second", COLUMNS, rows)
    publish("rpc_calls", [table], [note], record=arguments.record)


if __name__ == "__main__":
    main()
