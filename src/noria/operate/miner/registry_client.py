"""Reads miners' registrations through a node, which may be a development chain."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Concatenate, Final, ParamSpec, TypeVar

from noria.bindings.access import ChainAccessError
from noria.bindings.access_json import decode_bytes
from noria.bindings.attestation_registry import read_enclave
from noria.bindings.market.values import MinerTerms
from noria.bindings.market.views import read_miner_terms
from noria.client.providers.endpoint import Endpoint
from noria.client.providers.rpc_access import CallFailed, RpcAccess
from noria.execution.contract import Consensus
from noria.market.standing import MinerStanding, read_standing
from noria.node.services.standing import is_outdated
from noria.operate.miner.ask_price import price_warning, read_market_prices
from noria.operate.miner.settings import SIMULATED_NETWORK
from noria.operate.reports import Report
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.types import HASH_BYTES, Address, Hash32

NO_METHOD: Final = -32601
"""The answer of `noria dev` to the RPC methods of a node with consensus."""
_P = ParamSpec("_P")
_T = TypeVar("_T")


class RegistryClient:
    """The miner registry, as the node at an HTTP URL serves it, for callers without an event loop."""

    def __init__(self, url: str, report: Report) -> None:
        self.url = url
        self._node = Endpoint(url)
        self._report = report

    def terms(self, miner: Address) -> MinerTerms | None:
        """Return a miner's terms, or None if it is not registered."""
        return self._ask(read_miner_terms, miner)

    def status(self, miner: Address | None) -> tuple[MinerStanding, dict[str, Any]]:
        """Return a miner's standing, and all that the node knows of it as JSON. None means the node's own."""
        node = self._node.call("noria_status")
        own = Address(parse_data(node["miner"]["address"])) if node.get("miner") else None
        miner = miner or own
        if miner is None:
            raise BadArgument("this node runs no miner: pass the miner's address")
        is_syncing = is_outdated(node["slot"] - node["headSlot"], is_syncing=node["syncing"])
        standing, found = self._ask(_read_status, miner, is_syncing=is_syncing)
        self._report_simulation()
        found |= {"chain": node["chain"], "standing": standing.to_json(), "problems": []}
        if miner == own:
            roles = ("enclave", "jury", "hosting", "paused", "resting")
            found["node"] = node["miner"] | {name: node[name] for name in roles if node.get(name)}
            # The node's own copy may be a block older.
            found["node"].pop("standing", None)
            found["problems"] = node.get("problems", [])
        return standing, found

    def own_earnings(self, jobs: int) -> dict[str, Any]:
        """Return the totals of the node's own miner, and its last `jobs` jobs, or raise `OperationError`."""
        found: dict[str, Any] | None = self._node.call("noria_earnings", jobs)
        if found is None:
            raise OperationError(
                f"the node at {self.url} runs no jobs: start it with --miner-account-keystore"
            )
        self._report_simulation()
        return found

    def own_terms(self) -> MinerTerms | None:
        """Return the terms of the miner whose jobs the node runs, or None if it has no bond."""
        return self.terms(Address(parse_data(self._node.call("noria_market")["miner"])))

    def compare_price(self, miner: Address) -> None:
        """Do what `warn_of_price` does."""
        with suppress(ChainAccessError):
            self._ask(warn_of_price, miner, self._report)

    def _report_simulation(self) -> None:
        if self._node.call("noria_parameters").get("simulatedEnclaves"):
            self._report("note", SIMULATED_NETWORK)

    def _ask(
        self,
        action: Callable[Concatenate[RpcAccess, _P], Awaitable[_T]],
        *values: _P.args,
        **named: _P.kwargs,
    ) -> _T:
        """Connect to a node for one action."""

        async def run() -> _T:
            async with RpcAccess(self.url) as access:
                return await action(access, *values, **named)

        return asyncio.run(run())


async def read_identity(access: RpcAccess) -> tuple[Hash32, str]:
    """Return the genesis root for a proof of possession, and the node's peer id if it has one."""
    try:
        return access.genesis_root, str((await access.ask("noria_status", kind=dict)).get("peerId", ""))
    except CallFailed as error:
        if error.code != NO_METHOD:
            raise
    call = {"to": format_data(Consensus.address), "data": format_data(Consensus.encode("genesis_root"))}
    return Hash32(decode_bytes(await access.ask("eth_call", call, "pending", kind=str), HASH_BYTES)), ""


async def read_registration(access: RpcAccess, miner: Address) -> dict[str, Any] | None:
    """Return the answer of ``noria_miner``. A development chain gives only the address and the bond."""
    try:
        found: dict[str, Any] | None = await access.ask("noria_miner", format_data(miner), kind=dict | None)
    except CallFailed as error:
        if error.code != NO_METHOD:
            raise
        terms = await read_miner_terms(access, miner)
        found = None if terms is None else {"address": format_data(miner), "bondWei": str(terms.bond)}
    return found


async def warn_of_price(access: RpcAccess, miner: Address, report: Report) -> None:
    """Warn if a miner's price is too high to get work. A failed read reports nothing."""
    with suppress(ChainAccessError):
        terms = await read_miner_terms(access, miner)
        if terms and (text := price_warning(terms.ask_price, await read_market_prices(access, miner))):
            report("warning", text)


async def _read_status(
    access: RpcAccess, miner: Address, *, is_syncing: bool
) -> tuple[MinerStanding, dict[str, Any]]:
    standing = await read_standing(access, access.facts.parameters, miner, is_syncing=is_syncing)
    found = await read_registration(access, miner) or {"address": format_data(miner), "bondWei": "0"}
    if enclave := await _registered_enclave(access, miner):
        found["enclave"] = enclave
    return standing, found


async def _registered_enclave(access: RpcAccess, miner: Address) -> dict[str, Any] | None:
    entry = await read_enclave(access, miner)
    if entry is None:
        return None
    return {
        "signer": f"0x{entry.signer.hex()}",
        "code": f"0x{entry.code.hex()}",
        "platform": f"0x{entry.platform.hex()}",
        "askPriceWei": str(entry.ask_price),
        "until": entry.until,
    }
