"""Calls a view of a system contract, and decodes the node's untrusted answer."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.execution.contract import Contract


class UndecodableReturnData(ChainAccessError):
    """A contract's return data does not decode: the chain lacks the contract, or the node is faulty."""


async def read_view(
    access: ChainAccess,
    contract: Contract,
    function: str,
    *arguments: object,
    missing: Callable[[int], Exception] | None = None,
    bytes_max: int | None = None,
) -> Any:
    """Return a view's decoded answer, or raise `UndecodableReturnData`.

    Parameters
    ----------
    missing
        For a contract that a hard fork adds: returns the error for the id of a chain without that fork.
    bytes_max
        How much of the answer to decode, which bounds the length of its lists.
    """
    answer = await access.call(contract.address, contract.encode(function, *arguments))
    if missing is not None and not answer:
        raise missing(access.chain_id)
    value = contract.decode(function, answer[:bytes_max])
    if value is None:
        remedy = "is this a Noria chain with a market?" if missing is None else "use another node"
        raise UndecodableReturnData(
            f"contract 0x{contract.address.hex()} does not answer {contract.function(function).signature}"
            f" ({len(answer)} bytes): {remedy}"
        )
    return value
