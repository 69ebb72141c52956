"""Every kind of chain on which contracts run, started with the product's commands and default settings."""

import re
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

from eth_account import Account

from benchmarks.baselines.peers import noria_program, run_anvil, run_noria, running
from benchmarks.rpc.tools import CHAIN_OPTIONS
from tests.cli.command import noria, rpc


@dataclass(frozen=True)
class Chain:
    name: str
    url: str
    fund: Callable[[str], object]

    def funded_key(self):
        """Return the private key of a new account with money."""
        account = Account.create()
        self.fund(account.address)
        return account.key.to_0x_hex()


def command(*words):
    done = noria(*words)
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def development(name, run, folder):
    with run(CHAIN_OPTIONS) as node:
        yield Chain(name, node.url, lambda address: rpc(node.url, "anvil_setBalance", address, hex(10**20)))


@contextmanager
def miners(folder):
    network = ("--dir", folder / "network")
    try:
        command("network", "up", "--nodes", "3", *network)
        url = re.search(r"http://127\.0\.0\.1:\d+", command("network", "status", "--json", *network))[0]
        yield Chain("miners", url, partial(command, "wallet", "faucet", "--node", url, "--to"))
    finally:
        noria("network", "down", *network)


@contextmanager
def child(folder):
    with miners(folder) as parent:
        main = ("--node", parent.url)
        with running("child", [str(noria_program()), "child", "start", "shop", *main]) as node:
            command("wallet", "faucet", *main)
            yield Chain(
                "child", node.url, partial(command, "child", "deposit", "shop", "5 NOR", *main, "--to")
            )


CHAINS = {
    "anvil": partial(development, "anvil", run_anvil),
    "dev": partial(development, "dev", run_noria),
    "miners": miners,
    "child": child,
}
"""Each takes a folder, and runs its chain while the context is open."""
