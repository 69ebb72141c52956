"""A lab of simulated machines on one switch. No interface connects it to the host."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from enum import Enum
from pathlib import Path
from typing import Final, Self

from noria.work.folders import CACHE_VARIABLE
from tests.lab.links import Link, Meter, splice
from tests.lab.machines import UNSHARE, Machine

ROUTER: Final = "10.77.0.1"
BEHIND_ROUTER: Final = "10.77.1.2"
_NAT: Final = """
table ip router {
    chain incoming { type nat hook prerouting priority dstnat; }
    chain outgoing { type nat hook postrouting priority srcnat; oifname "eth0" masquerade; }
    chain passing {
        type filter hook forward priority filter; policy drop;
        ct state established,related accept
        ct status dnat accept
        iifname "eth1" accept
    }
}
"""
_DROP: Final = "add chain ip router own { type filter hook input priority filter; policy drop; }"


class Router(Enum):
    """A kind of home router, as the rules that it adds to plain address translation."""

    KEEPS_PORT = _DROP
    """Keeps the machine's port and drops packets from strangers."""
    NEW_PORT = f"{_DROP}\ninsert rule ip router outgoing oifname eth0 masquerade fully-random"
    """Uses a random port for each peer and drops packets from strangers."""
    RESETS = ""
    """Keeps the machine's port and answers strangers with a reset."""


def missing_requirement(*, firewalls: bool = True, links: bool = False) -> str | None:
    """Return why the lab cannot run here, or None. Routers need `firewalls`, and shaping needs `links`."""
    if os.geteuid() != 0:
        return "the lab needs root to create network namespaces"
    tools = ["ip", "unshare", "nsenter"] + ["nft"] * firewalls
    if missing := [tool for tool in tools if shutil.which(tool) is None]:
        return f"the lab needs {', '.join(missing)}: install iproute2, nftables and util-linux"
    trial = "ip link add type bridge && ip link add type veth" + ' && nft "$0"' * firewalls
    trial += " && ip tuntap add mode tap" * links
    done = subprocess.run([*UNSHARE, "sh", "-c", trial, _NAT], capture_output=True, text=True, timeout=60)
    return f"this system does not permit the lab: {done.stderr.strip()}" if done.returncode else None


class Lab:
    """The network 10.77.0.0/24, as a context manager.

    Parameters
    ----------
    folder
        The parent of the machines' home folders.
    cache
        A cache that all machines share. Without one, each machine starts with its own empty cache.
    """

    def __init__(self, folder: Path, cache: Path | None = None) -> None:
        self._folder, self._cache = folder, cache
        self.machines: list[Machine] = []
        self._routers: dict[Machine, Machine] = {}

    def __enter__(self) -> Self:
        with ExitStack() as self._stack:
            self._switch = self._create("switch")
            self._switch.ip("link add br0 type bridge", "link set br0 up")
            self._stack = self._stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def add(self, name: str, address: str) -> Machine:
        """Add a machine with a cable to the switch."""
        machine = self._create(name)
        self._switch.connect(name, machine)
        self._switch.ip(f"link set dev {name} master br0 up")
        self.set_address(machine, address)
        return machine

    def add_behind_router(self, name: str) -> Machine:
        """Add the router at `ROUTER`, which translates addresses, and one machine behind it."""
        self._router = self.add("router", ROUTER)
        return self._add_behind(self._router, name, 1, Router.RESETS)

    def add_home(self, name: str, router: Router = Router.KEEPS_PORT) -> Machine:
        """Add a machine behind its own router. The first has 10.77.101.2, and its router 10.77.0.101."""
        number = 101 + len(self._routers)
        gateway = self.add(f"router{number}", f"10.77.0.{number}")
        machine = self._add_behind(gateway, name, number, router)
        self._routers[machine] = gateway
        return machine

    def router_of(self, home: Machine) -> Machine:
        return self._routers[home]

    def forward(self, port: int) -> None:
        """Make the router pass a port on to the machine behind it."""
        self._router.nft(f"add rule ip router incoming iifname eth0 tcp dport {port} dnat to {BEHIND_ROUTER}")

    def set_address(self, machine: Machine, address: str, gateway: str = ROUTER) -> None:
        machine.ip("address flush dev eth0", f"address add {address}/24 dev eth0", "link set eth0 up")
        if address != gateway:
            machine.ip(f"route replace default via {gateway}")

    @contextmanager
    def unplugged(self, *machines: Machine) -> Iterator[None]:
        """Pull the machines' cables. Their processes keep running."""
        self._switch.ip(*(f"link set dev {machine.name} down" for machine in machines))
        yield
        self._switch.ip(*(f"link set dev {machine.name} up" for machine in machines))

    @contextmanager
    def blocked(self, machine: Machine, port: int) -> Iterator[None]:
        """Silently drop a machine's packets to a port, like a firewall."""
        rule = f"type filter hook output priority filter; tcp dport {port} drop;"
        machine.nft(f"table ip firewall {{ chain outgoing {{ {rule} }}; }}")
        yield
        machine.nft("delete table ip firewall")

    def shaped(self, machine: Machine, link: Link) -> AbstractContextManager[Meter]:
        """Give a machine on the switch a slow link, and count its bytes."""
        return splice(self._switch, machine, link)

    def transcript(self) -> str:
        """Return every command with its output."""
        return "\n".join(str(command) for machine in self.machines for command in machine.commands)

    def _add_behind(self, router: Machine, name: str, subnet: int, kind: Router) -> Machine:
        machine = self._create(name)
        router.connect("eth1", machine)
        router.ip(f"address add 10.77.{subnet}.1/24 dev eth1", "link set eth1 up")
        router.administer("tee", "/proc/sys/net/ipv4/ip_forward", text="1")
        router.nft(_NAT + kind.value)
        self.set_address(machine, f"10.77.{subnet}.2", gateway=f"10.77.{subnet}.1")
        return machine

    def _create(self, name: str) -> Machine:
        machine = Machine(self._folder / name)
        self._stack.callback(machine.close)
        self.machines.append(machine)
        machine.ip("link set lo up")
        if self._cache is not None:
            machine.environment[CACHE_VARIABLE] = str(self._cache)
        return machine
