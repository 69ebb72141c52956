"""``eth_*``: the node's rules, the history that it keeps, and its miner."""

from __future__ import annotations

import zlib
from typing import Any, Final

import msgspec

from noria.execution.system_contracts import BEACON_ROOTS, BLOCK_HASHES
from noria.primitives.hexes import format_data
from noria.rpc.context import Context
from noria.rpc.errors import server_error
from noria.rpc.params import ADDRESS, an_object
from noria.rpc.registry import Registry

registry: Final = Registry()

_NO_BLOBS: Final = {"target": 0, "max": 0, "baseFeeUpdateFraction": 3_338_477}
"""No block carries blobs. The fraction is that of EIP-4844."""


@registry.method("eth_config", an_object("Fork configuration"))
def config(context: Context) -> dict[str, Any]:
    """Return the rules of the current, the next and the last scheduled hard fork (EIP-7910)."""
    engine = context.node.engine
    now = context.node.chain.head.timestamp
    checksum = zlib.crc32(engine.genesis_hash)
    configs = []
    for time, is_prague, precompiles in msgspec.json.decode(engine.rule_changes_json()):
        if time:
            checksum = zlib.crc32(time.to_bytes(8), checksum)
        history = {"HISTORY_STORAGE_ADDRESS": format_data(BLOCK_HASHES)} if is_prague else {}
        configs.append(
            {
                "activationTime": time,
                "blobSchedule": _NO_BLOBS,
                "chainId": hex(engine.chain_id),
                "forkId": f"0x{checksum:08x}",
                "precompiles": precompiles,
                "systemContracts": {"BEACON_ROOTS_ADDRESS": format_data(BEACON_ROOTS), **history},
            }
        )
    coming = [one for one in configs if one["activationTime"] > now]
    return {
        "current": configs[-1 - len(coming)],
        "next": coming[0] if coming else None,
        "last": coming[-1] if coming else None,
    }


@registry.method("eth_capabilities", an_object("Capabilities"))
def capabilities(context: Context) -> dict[str, Any]:
    """Return the oldest block from which on the node has states, and blocks with their receipts."""
    engine = context.node.engine
    head = context.node.chain.head
    first_block = max(engine.first_block, engine.history_start)
    states = {"disabled": False, "oldestBlock": hex(engine.first_state)}
    blocks = {"disabled": False, "oldestBlock": hex(0 if first_block == 1 else first_block)}
    return {
        "head": {"number": hex(head.number), "hash": format_data(head.hash)},
        "state": states,
        "stateproofs": {"disabled": True} if engine.is_fork else states,
        **dict.fromkeys(("blocks", "tx", "receipts", "logs"), blocks),
    }


@registry.method("eth_coinbase", ADDRESS)
def coinbase(context: Context) -> str:
    """Return the fee recipient of a development node, or the address of a full node's miner."""
    node = context.node
    if node.dev_chain is not None:
        return format_data(node.dev_chain.settings.fee_recipient)
    miner = node.consensus.own_miner() if node.consensus is not None else None
    if miner is None:
        raise server_error("this node runs no miner, so it has no coinbase")
    return str(miner["address"])
