"""Reads miners' registrations through a node, which may be a development chain."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

from noria.account.providers.endpoint import Endpoint
from noria.account.providers.node_errors import NO_METHOD, CallFailed
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.bindings.access_json import decode_bytes
from noria.bindings.attestation_registry import read_enclave
from noria.bindings.market.views import read_miner_terms
from noria.execution.contract import Consensus
from noria.market.standing import MinerStanding, StandingState, read_standing
from noria.node.services.standing import is_outdated
from noria.operate.miner.registry.ask_price import price_warning, read_market_prices
from noria.operate.miner.settings import SIMULATED_NETWORK
from noria.operate.reports import Report
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.types import HASH_BYTES, Address, Hash32


def read_status(url: str, miner: Address | None, report: Report) -> tuple[MinerStanding, dict[str, Any]]:
    """Return a miner's standing, and all that a node knows of it as JSON. None means the node's own."""
    node = Endpoint(url).call("noria_status")
    own = Address(parse_data(node["miner"]["address"])) if node.get("miner") else None
    miner = miner or own
    if miner is None:
        raise BadArgument("this node runs no miner: pass the miner's address")
    _report_simulation(url, report)
    is_syncing = is_outdated(node["slot"] - node["headSlot"], is_syncing=node["syncing"])
    standing, found = asyncio.run(_read_contracts(url, miner, report, is_syncing=is_syncing))
    found |= {"chain": node["chain"], "standing": standing.to_json(), "problems": []}
    if miner == own:
        roles = ("enclave", "jury", "hosting", "paused", "resting")
        found["node"] = node["miner"] | {name: node[name] for name in roles if node.get(name)}
        # The node's own copy may be a block older.
        found["node"].pop("standing", None)
        found["problems"] = node.get("problems", [])
        found["work"] = _read_work(Endpoint(url))
    return standing, found


def _read_work(node: Endpoint) -> dict[str, Any] | None:
    """Return a miner's cores and earnings, or None if its node takes no jobs or keeps them private."""
    with suppress(OperationError):
        if (market := node.call("noria_market")) and (earnings := node.call("noria_earnings", 0)):
            totals = {name: earnings["totals"][name] for name in ("jobs", "earnedWei")}
            return {"cores": market["workers"], "running": market["running"], **totals}
    return None


def read_earnings(url: str, jobs: int, report: Report) -> dict[str, Any]:
    """Return the totals of a node's own miner, and its last `jobs` jobs, or raise `OperationError`."""
    found: dict[str, Any] | None = Endpoint(url).call("noria_earnings", jobs)
    if found is None:
        raise OperationError(f"the node at {url} runs no jobs: start it with --miner-account-keystore")
    _report_simulation(url, report)
    return found


def has_registered_miner(url: str) -> bool:
    """Return whether the miner whose jobs a node runs is in the registry."""
    node = Endpoint(url)
    return node.call("noria_miner", node.call("noria_market")["miner"]) is not None


async def read_identity(access: RpcAccess) -> tuple[Hash32, str]:
    """Return the genesis root for a proof of possession, and the node's peer id if it has one."""
    try:
        return access.genesis_root, str((await access.ask("noria_status", kind=dict)).get("peerId", ""))
    except CallFailed as error:
        if error.code != NO_METHOD:
            raise
    # `noria dev` lacks the RPC methods of a node with consensus.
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


def _report_simulation(url: str, report: Report) -> None:
    if Endpoint(url).call("noria_parameters").get("simulatedEnclaves"):
        report("note", SIMULATED_NETWORK)


async def _read_contracts(
    url: str, miner: Address, report: Report, *, is_syncing: bool
) -> tuple[MinerStanding, dict[str, Any]]:
    async with RpcAccess(url) as access:
        standing = await read_standing(access, access.facts.parameters, miner, is_syncing=is_syncing)
        found = await read_registration(access, miner) or {"address": format_data(miner), "bondWei": "0"}
        if (enclave := await read_enclave(access, miner)) is not None:
            found["enclave"] = {
                "signer": format_data(enclave.signer),
                "code": format_data(enclave.code),
                "platform": format_data(enclave.platform),
                "askPriceWei": str(enclave.ask_price),
                "until": enclave.until,
            }
        if standing.state is StandingState.ACTIVE:
            await warn_of_price(access, miner, report)
    return standing, found
