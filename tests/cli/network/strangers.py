"""What `test_public_use.py` shares with other tests."""

import asyncio
import os
import threading
import time
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.account.providers.light.access import LightAccess
from noria.account.providers.light.folder import read_peers, state_folder
from noria.account.providers.network_access import open_requester_access
from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.public_network import CHECKED
from noria.account.wallet import NoFaucet
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.light.genesis import genesis_root_of
from noria.operate.miner.folder import SavedNetwork
from noria.operate.miner.node import MinerNode
from noria.operate.network import public_use
from noria.primitives.types import NOR
from tests.cli.command import noria_here
from tests.network.public_files import public_chain, signed_file, web_server

CONTACT = "mailto:coins@example.org"


class Stranger:
    """A user, the founders' web server, and a stand-in for the light client that records its folders."""

    def __init__(self, capsys, url, pages):
        self.capsys, self.pages, self.url = capsys, pages, f"{url}/network.json"
        spec, self.keys = public_chain(1)
        self.spec = replace(spec, forks=FORKS_AT_GENESIS[:-1])
        self.last_fork = FORKS_AT_GENESIS[-1][0]
        self.root = genesis_root_of(self.spec)
        self.line = f"{self.url}#0x{self.root.hex()}"
        self.folder = state_folder(self.root)
        self.balance, self.pays, self.dead, self.opened, self.warnings = 0, 10 * NOR, set(), [], []
        self.publish()

    def publish(self, spec=None, **fields):
        fields = {"contact": CONTACT, **fields}
        self.pages["/network.json"] = data = signed_file(spec or self.spec, self.keys, **fields)
        return data

    def run(self, *words):
        return noria_here(self.capsys, *words)

    async def open(self, folder, warn):
        if set(peers := read_peers(folder / "peers")) <= self.dead:
            raise NodeUnreachable("it is down")
        self.opened.append((peers, ChainSpec.load(folder / "chain.json")))
        access = AsyncMock(url=str(folder), balance=AsyncMock(side_effect=lambda _: self.balance))
        access.run_until_closed = lambda work: setattr(self, "watch", asyncio.create_task(work))
        access.__aenter__.return_value = access
        access.__aexit__.return_value = None
        return access

    async def faucet(self, access, address):
        if not self.pays:
            raise NoFaucet(f"no faucet has paid. Ask at {CONTACT}")
        self.balance += self.pays
        return SimpleNamespace(wei=self.pays)

    def connect(self, *, days_later=0):
        """Connect as a job does, and return the seeds and the specification in use."""
        then = time.time() - days_later * 86_400
        os.utime(self.folder / CHECKED, (then, then))
        asyncio.run(open_requester_access(None, self.warnings.append))
        return self.opened[-1]


def finish_refreshes():
    for thread in threading.enumerate():
        if thread.name == "network-refresh":
            thread.join()


@pytest.fixture
def stranger(tmp_path, monkeypatch, capsys):
    for name in ("XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_WALLET"):
        monkeypatch.setenv(name, str(tmp_path / name))
    monkeypatch.delenv("NORIA_NODE", raising=False)
    monkeypatch.chdir(tmp_path)
    pages = {}
    with web_server(pages) as url:
        user = Stranger(capsys, url, pages)
        monkeypatch.setattr(LightAccess, "open", user.open)
        monkeypatch.setattr(public_use, "request_funds", user.faucet)
        monkeypatch.setattr(public_use, "read_offers", AsyncMock(return_value=[]))
        yield user
        finish_refreshes()


@pytest.fixture
def mine(stranger, monkeypatch):
    """Run `noria mine` up to the start of its node, and return that."""
    started = []

    def run(node):
        node.home.remember(SavedNetwork(node.target.chain.name, [], node.target.public.source))
        started.append(node)

    def command(*words):
        done = stranger.run("mine", *words)
        assert done.returncode == 0, done
        return started.pop()

    monkeypatch.setattr(MinerNode, "run", run)
    return command
