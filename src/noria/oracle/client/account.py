"""One account's transactions to the oracle's hub."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from noria.account.providers.rpc_access import RpcAccess
from noria.account.wallet import FAUCET_WEI, FaucetsDecline, NoFaucet, request_funds
from noria.bindings.access import CallReverted, TransactionResult
from noria.bindings.sending import SEND_SECONDS, balance_for
from noria.bindings.unblocking_sender import parent_sender
from noria.execution.system_contracts import ORACLE_HUB
from noria.oracle.client.errors import NotTheSigner, OracleError
from noria.oracle.hub.calls import open_call, publish_call, report_call
from noria.oracle.hub.events import Reported, decode_event
from noria.oracle.hub.views import read_genesis_root, read_miner_of, read_source
from noria.oracle.observation import Observation, Report, quorum
from noria.oracle.sources.document import Computation, SourceDocument
from noria.oracle.terms import LATE_SECONDS, FeedDefinition
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Hash32, Wei

GAS_RESERVE_WEI: Final = NOR // 10


class _ReporterProgramsField(msgspec.Struct):
    """The one field of the RPC method ``noria_parameters`` that this module reads."""

    reporterPrograms: list[str] | None = None
    """None on a development chain, which runs any installed program."""


class OracleAccount:
    """An account that uses the hub. `report` receives a line for each step."""

    def __init__(self, access: RpcAccess, key: PrivateKey, report: Callable[[str], None]) -> None:
        self.access = access
        self.address = key.address
        self.report = report
        self._key = key
        self._sender = parent_sender(access, key)

    async def call_hub(self, action: str, data: bytes, value: int = 0) -> TransactionResult:
        """Send a transaction to the hub and wait for its block."""
        await self.provide(value)
        self.report(f"{action}: waiting up to {SEND_SECONDS:g} s for a block")
        return await self._sender.send_call(ORACLE_HUB, data, value)

    async def provide(self, value: int = 0) -> None:
        """Take what is missing for `value` and gas from the network's faucet, up to its usual amount."""
        balance = await balance_for(self.access, self._key, value + GAS_RESERVE_WEI)
        if balance < value + GAS_RESERVE_WEI and value <= FAUCET_WEI:
            # Whole NOR, and at least one more than the value needs, for gas.
            missing = Wei(((value - balance) // NOR + 2) * NOR)
            try:
                paid = (await request_funds(self.access, self.address, missing)).wei
            except NoFaucet as error:
                # The transaction's own error then names the amounts.
                if isinstance(error, FaucetsDecline):
                    self.report(str(error))
            else:
                self.report(f"the faucet sent {format_amount(paid)} to {checksum_address(self.address)}")

    async def publish(self, source: SourceDocument) -> Hash32:
        """Store a source on the chain, unless it is there, and return its name."""
        source.check_public()
        if source.computation is not None:
            await _require_served(self.access, source, source.computation)
        if await read_source(self.access, source.name) is None:
            await self.call_hub("publishing the source", publish_call(source.terms, source.data))
        return source.name

    async def open(self, feed: FeedDefinition, money: int = 0) -> None:
        """Open a feed, or add the money if it exists."""
        await self.call_hub("opening the feed", open_call(feed), money)

    async def check_signer(self, feed: FeedDefinition) -> None:
        """Raise `NotTheSigner` unless this account can safely report for the feed on its own."""
        name = checksum_address(feed.address)
        me = checksum_address(self.address)
        if feed.uses_panel:
            raise NotTheSigner(f"only the panel signs {name}: open your own feed with `noria oracle feed`")
        if self.address not in feed.signers:
            raise NotTheSigner(f"{me} does not sign {name}: select its key with --from or --private-key-file")
        if len(feed.signers) > 1:
            raise NotTheSigner(
                f"a report for {name} needs {quorum(len(feed.signers))} signatures, which the group must "
                "collect itself: see docs/guide/oracle.md"
            )
        if await read_miner_of(self.access, self.address) is not None:
            raise NotTheSigner(f"{me} signs for a reporter's seat and would risk its bond: use another key")

    async def post(self, feed: FeedDefinition, time: int, value: int) -> Reported:
        """Sign and report a value that was seen at `time` or later. Call `check_signer` first."""
        signed = Observation(feed.question, time, value).sign(await read_genesis_root(self.access), self._key)
        data = report_call(feed.address, Report(time, 0, (0,), (signed,)))
        await self.provide()
        result = await self._sender.send_call(ORACLE_HUB, data, timeout_seconds=LATE_SECONDS)
        for log in result.logs:
            if isinstance(event := decode_event(log), Reported):
                return event
        raise OracleError("the feed kept a report that is at least as new: does another process sign it?")


async def _require_served(access: RpcAccess, source: SourceDocument, computation: Computation) -> None:
    try:
        # Before the fork, the hub refuses a source without pages, which a trial call shows.
        await access.call(ORACLE_HUB, publish_call(source.terms, source.data))
    except CallReverted as error:
        raise OracleError(
            "computations need the fork `applications`, which this chain has not activated: upgrade the "
            "network, or use `noria dev --oracle`"
        ) from error
    served = (await access.ask("noria_parameters", kind=_ReporterProgramsField)).reporterPrograms
    if computation.program and served is not None and f"0x{computation.program.hex()}" not in served:
        name = computation.runtime if computation.function else f"0x{computation.program.hex()}"
        raise OracleError(
            f"this chain's reporters do not run {name}: add it to `reporter_programs` in the chain's "
            f"specification, on a local network with `noria network up --reporter-program {name}`"
        )
