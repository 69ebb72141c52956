"""Deploys a feed's mirror on a child chain and keeps it current.

Each step starts from the state of both chains, so a crash, a second keeper or replaced blocks need no repair.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from noria.account.providers.node_errors import CallFailed
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError, NotANode
from noria.bindings.transactions import with_margin
from noria.childchain.client.errors import ChildError
from noria.childchain.client.names import KnownChild
from noria.childchain.client.payments import MAX_FEE_WEI, send_payment, sign_payment
from noria.childchain.rules import MAX_WORK
from noria.oracle.client.mirrors import find_mirror, remember_mirror
from noria.oracle.hub.state import LATEST_SLOT, Round
from noria.oracle.mirror import MirrorError, deployment, mirror_address, read_mirror, update_call
from noria.oracle.terms import FeedDefinition
from noria.primitives.addresses import checksum_address, create_address
from noria.primitives.hexes import format_data, parse_data, read_quantity
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32

POLL_SECONDS: Final = 1.0
FAILURES_MAX: Final = 5
"""Failed steps in a row after which a keeper gives up, unless it runs as a service and has a mirror."""
PAYMENTS_MAX: Final = 5
"""Transactions for one round. An operator that denies their effect cannot collect fees without end."""
_CREATION: Final = Address(b"")


@dataclass(frozen=True, slots=True)
class Mirrored:
    """A deployed mirror and its newest round."""

    address: Address
    latest: Round | None


class _ChildBlock(msgspec.Struct):
    """The fields of a child's block that a proof needs. `parentBeaconBlockRoot` holds the block's anchor."""

    timestamp: str
    parentBeaconBlockRoot: str


class _RpcStorageProof(msgspec.Struct):
    """One storage slot in an answer to ``eth_getProof``."""

    value: str
    proof: list[str]


class _RpcAccountProof(msgspec.Struct):
    """An answer to ``eth_getProof`` for the slot with a feed's latest round."""

    accountProof: list[str]
    storageProof: tuple[_RpcStorageProof]


class MirrorKeeper:
    """Keeps one mirror. `operator` comes from `reach_operator`, and `max_fee` limits each transaction.

    Attributes
    ----------
    mirrored
        What the last step found on the child.
    """

    def __init__(
        self,
        parent: RpcAccess,
        operator: RpcAccess,
        child: KnownChild,
        feed: FeedDefinition,
        key: PrivateKey,
        max_fee: int = MAX_FEE_WEI,
    ) -> None:
        self._parent = parent
        self._operator = operator
        self._child = child
        self._feed = feed
        self._key = key
        self._max_fee = max_fee
        self._highest_round = 0
        self._nonces: set[int] = set()
        self.mirrored: Mirrored | None = None

    async def follow(
        self, report: Callable[[str], None], until: int | None = None
    ) -> AsyncIterator[Mirrored]:
        """Yield each change of the mirror: for ever, or until it has the round `until` or a later one.

        `report` receives the reason for each wait. Raises `MirrorError`, see `FAILURES_MAX`.
        """
        shown = None
        reported = None
        failures = 0
        while True:
            try:
                reason = await self.step()
                failures = 0
            except (ChainAccessError, MirrorError) as error:
                reason = f"trying again: {error}"
                failures = failures + 1
                if failures >= FAILURES_MAX and (until is not None or shown is None):
                    raise MirrorError(str(error)) from error
            if self.mirrored is not None and self.mirrored != shown:
                yield (shown := self.mirrored)
                if until is not None and _number(shown.latest) >= until:
                    return
            if reason is not None:
                if reason != reported:
                    report(reported := reason)
                await asyncio.sleep(POLL_SECONDS)

    async def step(self) -> str | None:
        """Send at most one transaction. Return the reason to wait, or None to be called again at once."""
        # The nonce comes first and ignores the mempool: a transaction that is still in flight, perhaps from a
        # killed process, then excludes the one that would repeat it.
        nonce = await self._operator.mined_nonce(self._key.address)
        address = await find_mirror(self._operator, self._child, self._feed.address)
        if address is None:
            self.mirrored = None
            return await self._send(_CREATION, deployment(self._feed), nonce)
        self.mirrored = Mirrored(address, await read_mirror(self._operator, address))
        try:
            return await self._update(address, _number(self.mirrored.latest), nonce)
        except ValueError as error:
            raise NotANode(f"a node sent a malformed block or proof: {error}") from None

    async def _update(self, address: Address, held: int, nonce: int) -> str | None:
        if await self._round_at("latest") <= held:
            return "waiting for the feed's next report"
        reason = f"waiting for round {held + 1} to become final on the main chain"
        # A refresh costs the operator a commit, so it must bring a new round.
        if await self._round_at("finalized") > held:
            reason = f"waiting for {self._child.label} to anchor to a block with round {held + 1}"
            try:
                await self._operator.ask("noria_refreshAnchor", kind=int | None)
            except CallFailed as error:
                reason += f": {error.reason}"
        head = await self._operator.ask("eth_getBlockByNumber", "latest", False, kind=_ChildBlock)
        anchor = {"blockHash": format_data(parse_data(head.parentBeaconBlockRoot)[:32])}
        try:
            feed = format_data(self._feed.address)
            proof = await self._parent.ask(
                "eth_getProof", feed, [hex(LATEST_SLOT)], anchor, kind=_RpcAccountProof
            )
            (slot,) = proof.storageProof
            if (number := Round.from_word(read_quantity(slot.value, "eth_getProof")).number) <= held:
                return reason
            header = await self._parent.ask("debug_getRawHeader", anchor, kind=str)
        except CallFailed as error:
            return f"{reason}; the main chain's node cannot prove the present anchor: {error.reason}"
        if number > self._highest_round:
            self._highest_round = number
            self._nonces = set()
        data = update_call(
            read_quantity(head.timestamp, "eth_getBlockByNumber"),
            parse_data(header),
            [parse_data(node) for node in proof.accountProof],
            [parse_data(node) for node in slot.proof],
        )
        return await self._send(address, data, nonce)

    async def _round_at(self, tag: str) -> int:
        feed = format_data(self._feed.address)
        word = await self._parent.ask("eth_getStorageAt", feed, hex(LATEST_SLOT), tag, kind=str)
        return Round.from_word(read_quantity(word, "eth_getStorageAt")).number

    async def _send(self, to: Address, data: bytes, nonce: int) -> str | None:
        operator = self._operator
        child = self._child
        sender = self._key.address
        if len(self._nonces | {nonce}) > PAYMENTS_MAX:
            raise MirrorError(
                f"{PAYMENTS_MAX} transactions had no effect on {child.label}, so no more are paid for this "
                f"round: check the operator with `noria child status {child.reference}`"
            )
        gas = min(with_margin(await operator.estimate_gas(sender, to, data, 0), data), MAX_WORK)
        sign = partial(sign_payment, operator, self._key, to, 0, data, max_fee=self._max_fee)
        try:
            signed = await sign(gas=gas, nonce=nonce)
        except ChildError as error:
            raise MirrorError(
                f"{checksum_address(sender)} has too little money for gas on {child.label}: "
                f'add some with `noria child deposit {child.reference} "1 NOR"`'
            ) from error
        if to == _CREATION:
            address = mirror_address(create_address(sender, nonce), self._feed)
            remember_mirror(child, self._feed.address, address)
        is_new = nonce not in self._nonces
        self._nonces.add(nonce)
        result = await operator.result(Hash32((await send_payment(operator, signed, sign)).hash))
        if result is not None and not result.ok:
            return "trying again: the transaction reverted, as it does if the anchor moves within its second"
        return None if result and is_new else f"waiting for {child.label} to run the transaction"


def _number(latest: Round | None) -> int:
    return 0 if latest is None else latest.number
