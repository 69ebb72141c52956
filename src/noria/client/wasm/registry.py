"""Writes to the chain's program registry, and reads it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from noria.account.providers.network_access import RequesterAccess
from noria.account.wallet import Wallet
from noria.bindings.logs import logs_are_hints, scan
from noria.bindings.market.calls import publish_call, set_royalty_call
from noria.bindings.market.events import PUBLISHED_TOPIC, Published, decode_event
from noria.bindings.market.views import read_program
from noria.bindings.sending import send_transaction
from noria.execution.system_contracts import PROGRAM_REGISTRY
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.errors import OperationError
from noria.primitives.types import Hash32


async def publish_program(
    access: RequesterAccess, wallet: Wallet, program: bytes, royalty: int, metadata: bytes
) -> dict[str, Any]:
    """Publish a program or change its royalty, and return the outcome as JSON values."""
    existing = await read_program(access, program)
    if existing is not None and existing.pinned:
        raise OperationError(f"0x{program.hex()} is pinned by the chain and cannot be published")
    if existing is not None and existing.developer != wallet.address:
        raise OperationError(
            f"0x{program.hex()} is already published by {checksum_address(existing.developer)}"
        )
    if existing is None:
        call = publish_call(program, royalty, metadata)
        action = "published"
    else:
        call = set_royalty_call(program, royalty)
        action = "has a new royalty"
    result = await send_transaction(access, wallet.key, PROGRAM_REGISTRY, call)
    return {
        "program": "0x" + program.hex(),
        "action": action,
        "developer": str(wallet),
        "royalty": format_amount(royalty),
        "royalty_wei": str(royalty),
        "transaction": "0x" + result.transaction.hex(),
        "block": result.block_number,
    }


async def read_programs(access: RequesterAccess, warn: Callable[[str], None]) -> list[dict[str, Any]]:
    """Return the pinned and the published programs as JSON values."""
    notes: dict[Hash32, str] = {program: name for name, program in access.facts.programs.items()}
    for event in await _published(access, warn):
        notes.setdefault(event.program_id, event.metadata.decode(errors="replace"))
    rows = []
    for program, note in notes.items():
        known = await read_program(access, program)
        is_named = program in access.facts.programs.values()
        if known is None and not is_named:
            continue  # A node invented the event.
        pinned = known is None or known.pinned
        rows.append(
            {
                "program": "0x" + program.hex(),
                "pinned": pinned,
                "developer": None if known is None or pinned else checksum_address(known.developer),
                "royalty": format_amount(0 if known is None else known.royalty),
                "royalty_wei": str(0 if known is None else known.royalty),
                "note": note,
                "unverified": ["note"] if logs_are_hints(access) and not is_named else [],
            }
        )
    return rows


async def _published(access: RequesterAccess, warn: Callable[[str], None]) -> list[Published]:
    oldest: list[int] = []
    found = []
    for log in await scan(access, PROGRAM_REGISTRY, [[PUBLISHED_TOPIC]], 0, on_removed=oldest.append):
        try:
            event = decode_event(log)
        except OverflowError:
            continue  # An invented event may state any length.
        if isinstance(event, Published):
            found.append(event)
    if oldest:
        warn(
            f"programs published before block {oldest[-1]} are not listed, because {access.url} has "
            "removed those blocks: name an archive node with --node"
        )
    return found
