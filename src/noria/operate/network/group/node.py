"""A member's node: the node of `noria mine`, which in a group also answers and pays invitations."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import msgspec
import structlog

from noria.node.devnet.processes import write_pid_file
from noria.node.full import FullNode
from noria.node.group.issued import IssuedInvitations
from noria.node.group.old_fund import keep_fund_moved
from noria.node.group.payer import Payer
from noria.node.group.ports import listen
from noria.node.group.reception import Reception
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.events import WARNING_EVENT, Event, EventReporter
from noria.operate.miner.folder import PID, MineFolder, write_private
from noria.operate.miner.network import NetworkTarget
from noria.operate.miner.node import MinerNode, node_config
from noria.operate.miner.options import MiningOptions, usable_cores
from noria.operate.miner.settings import relay_settings
from noria.operate.network.group.folder import STATE, Member, NodeState
from noria.operate.network.group.public import founder_config
from noria.operate.network.group.using import select_own_network
from noria.operate.servers.gateway import serving_gateway
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.error_text import describe
from noria.primitives.errors import OperationError
from noria.primitives.system import require_linux
from noria.rpc.methods.group import group_registry
from noria.rpc.registry import Registry
from noria.rpc.server import RpcServer

SUMMARY_SECONDS: Final = 300.0

_log = structlog.get_logger(__name__)


class _StateRecorder:
    """Logs events, and records the start-up for the command that waits for it."""

    def __init__(self, folder: Path, on_event: Callable[[Event], None] | None) -> None:
        self._folder = folder
        self._on_event = on_event
        self._was_paid = False
        self.record(NodeState())

    def record(self, state: NodeState) -> None:
        self._state = state
        write_private(self._folder / STATE, msgspec.json.encode(state))

    def on_event(self, event: Event) -> None:
        is_warning = event.name == WARNING_EVENT
        log = _log.warning if is_warning else _log.info
        log(f"miner_{event.name}", text=event.text)
        if self._on_event is not None:
            self._on_event(event)
        if not is_warning and self._state.event != "registered":
            step = "alone" if event.name == "peers" and event.values["registered"] else event.name
            step = "registered" if step == "left" else step  # Both end the start.
            self._was_paid |= event.name == "faucet"
            is_funded = self._state.is_funded or (self._was_paid and event.values.get("what") == "register")
            self.record(NodeState(step, event.text, is_funded))


@dataclass
class _MemberNode(MinerNode):
    """A miner's node that also serves a gateway and, in a group, answers and pays invitations."""

    member: Member
    selects_network: bool

    @asynccontextmanager
    async def methods(self, full: FullNode) -> AsyncIterator[Registry]:
        gateway = serving_gateway(full, lambda _, text: self.reporter.report("gateway", text))
        async with gateway, super().methods(full) as methods, AsyncExitStack() as stack:
            if not full.spec.is_public:
                methods.include(await stack.enter_async_context(self._invitations(full)))
            yield methods

    @asynccontextmanager
    async def _invitations(self, full: FullNode) -> AsyncIterator[Registry]:
        issued = IssuedInvitations(self.home.path)
        fund = self.target.fund
        reception = Reception(
            full, self.member.group_keys(), self.member.port, issued, native=self.member.is_native
        )
        payer = Payer(full.access, issued, [*filter(None, [fund]), self.identity.account])
        tasks = BackgroundTasks("group")
        try:
            if fund is not None:
                tasks.spawn(keep_fund_moved(full.access, full.spec, fund))
            tasks.spawn(payer.admissions.keep_expelling())
            yield group_registry(reception, payer)
        finally:
            await tasks.stop()
            await payer.stop()

    def started(self, full: FullNode, server: RpcServer) -> None:
        if self.selects_network:
            root = full.chain.rules.genesis_root
            select_own_network(self.home.path, self.member, root, lambda _, text: self.reporter.warn(text))
        super().started(full, server)


def run_member(folder: Path, member: Member, on_event: Callable[[Event], None] | None = None) -> None:
    """Run a member's node until a signal stops it.

    With `on_event`, the node also becomes this user's network. Otherwise it writes only to its folder.
    """
    require_linux("a group's miner")
    with MineFolder(folder) as home:
        os.chdir(home.path)
        recorder = _StateRecorder(home.path, on_event)
        write_pid_file(home.path / PID, os.getpid())
        try:
            _node(home, member, EventReporter(recorder.on_event), selects_network=on_event is not None).run()
        except Exception as error:
            with suppress(OperationError):
                recorder.record(NodeState("error", describe(error)))
            raise


def _node(home: MineFolder, member: Member, reporter: EventReporter, *, selects_network: bool) -> MinerNode:
    listen(member.host, member.port, "--port").close()
    identity = home.identity()
    sponsors = tuple(filter(None, [member.sponsor()]))
    spec = NodeFolder(home.node).specification(None)
    target = NetworkTarget(
        None, spec, tuple(home.settings().bootstrap), None, member.old_fund(spec), sponsors
    )
    options = MiningOptions(
        cores=usable_cores(member.cores),
        enclave=member.enclave,
        pccs=member.pccs or None,
        register_enclave=member.register_enclave,
        no_bond=not member.bond,
        oracle=member.oracle,
        native=member.native,
        fleet=member.fleet,
        sharing=member.sharing,
    )
    listening = [f"/ip4/{member.host}/tcp/{member.port}"]
    config = node_config(home, target, identity, options, listening, None, member.rpc_port, "info")
    config = replace(config, checkpoint=member.checkpoint or None, full=member.full, hosting=member.hosting)
    config = replace(config, rpc_host=member.host, **relay_settings(member.relay))
    gateway: dict[str, Any] = {
        name: tuple(value) if isinstance(value, list) else value for name, value in member.gateway.items()
    }
    config = replace(config, **gateway)
    if spec.is_public:
        config = founder_config(home.path, config)
    listen(config.rpc_host, config.rpc_port, "--rpc-port").close()
    return _MemberNode(
        home, target, identity, options, config, reporter, SUMMARY_SECONDS, member, selects_network
    )
