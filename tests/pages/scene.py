"""A real network, a user who acts on it, and that user's `noria web`."""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from noria.bindings.sending import TransactionSender
from noria.cli.shared.node_access import connected
from noria.execution.accounts import dev_accounts
from noria.node.devnet.creation import NetworkPlan, make_network
from noria.node.devnet.processes import NodeLauncher, stop_nodes
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address
from tests.cli.command import NORIA, noria, rpc
from tests.cli.market_network import User
from tests.node.networks import wait_for
from tests.pages.browser import Tab

HOSTILE = "<img src=x onerror=alert(1)>\u202egnp.exe"
DEFUSED = "<img src=x onerror=alert(1)>\ufffdgnp.exe"


@contextmanager
def background(*arguments: str | Path, environment: Mapping[str, str]) -> Iterator[subprocess.Popen[str]]:
    """Run a command until the block ends."""
    command, variables = [*NORIA, *map(str, arguments)], {**os.environ, **environment}
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def noria_web(environment: Mapping[str, str]) -> Iterator[str]:
    with background("web", "--port", "0", environment=environment) as process:
        yield next(line.split()[1] for line in process.stdout if line.startswith("pages: "))


@dataclass(frozen=True)
class Scene:
    user: User
    node: str
    web: str

    def call(self, method: str, *params: object) -> Any:
        return rpc(self.web if method.startswith("jobs_") else self.node, method, *params)

    def run(self, *arguments: str | Path, code: int = 0) -> str:
        outcome = noria(*arguments, environment=self.user.environment)
        assert outcome.returncode == code, outcome
        return outcome.stdout

    def send(self, to: Address, data: bytes, value: int) -> None:
        async def transact() -> None:
            async with connected(self.node) as access:
                await TransactionSender(access, PrivateKey(dev_accounts()[3].private_key)).send_call(
                    to, data, value
                )

        asyncio.run(transact())

    def certified_block(self) -> int:
        """Wait for a block whose unit this node has run again."""

        def find() -> int | None:
            numbers = range(1, int(self.call("eth_blockNumber"), 16))
            right = (n for n in numbers if self.call("noria_getCertificate", hex(n))["state"] == "right")
            return next(right, None)

        return wait_for("a checked certificate", find, 200)

    def paths(self) -> list[str]:
        """Return one address of each kind of page."""
        opened = self.call("noria_job", 1)["opened_block"]
        return [
            *(
                "jobs",
                "job/1",
                "apps",
                "network",
                "feeds",
                "children",
                "child/1",
                "letters",
                "enclaves",
                "miner",
                "mine",
                "mine/1",
            ),
            f"block/{self.certified_block()}",
            f"tx/{self.call('noria_events', hex(opened))[0]['transaction']}",
            f"address/{self.user.network.nodes[0].address}",
            f"feed/{self.call('noria_feeds')['feeds'][0]['address']}",
            "",
        ]


@contextmanager
def running_scene(folder: Path, plan: NetworkPlan) -> Iterator[Scene]:
    with NodeLauncher() as launcher:
        network = make_network(folder / "network", plan)
        user, node = User(network, folder), f"{network.nodes[0].rpc_url}/"
        try:
            launcher.start(network, network.nodes)
            wait_for("the first block", lambda: int(rpc(node, "eth_blockNumber"), 16), 200)
            with noria_web(user.environment | {"NORIA_NODE": node}) as web:
                yield Scene(user, node, web)
        finally:
            stop_nodes(network, network.nodes)


def assert_accessible(tab: Tab, url: str, axe: Path) -> None:
    tab.open(url)
    assert not re.search(
        "unexpected answer|server says|not offer|undefined|NaN|null|object Obj", tab.text()
    ), tab.text()
    tab.choose("Pause")
    for width, scheme in ((320, "dark"), (1200, "light")):
        tab.display(width, scheme)
        assert not (found := tab.violations(axe)), (url, scheme, found)
        boxes = "[...document.querySelectorAll('html, section, .notice')]"
        if width < 400:
            boxes = boxes.replace(".notice", ".notice, .scroll, pre")
        clipped = f"{boxes}.filter(e => e.scrollWidth > e.clientWidth)"
        assert tab.run(f"{clipped}.map(e => e.innerText)") == [], url
    tab.choose("Resume")
