"""Declares members' machines lost, so that finality no longer waits for them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from noria.account.providers.endpoint import Endpoint
from noria.chain.group.consent import declare_lost, read_lost, withdraw_lost
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.folder import NODE
from noria.operate.network.group.folder import Member, command_for, running_pid
from noria.operate.network.group.node_facts import refuse_other_node
from noria.primitives.addresses import checksum_address, parse_address
from noria.primitives.errors import OperationError
from noria.primitives.times import format_duration
from noria.primitives.types import Address

SHARE_MIN: Final = 100
"""A declaring miner needs one part in so many of the running miners' weight, or its blocks are too rare."""


@dataclass(frozen=True, slots=True)
class LossDeclaration:
    """A member's declaration that the machines of some miners will never return."""

    folder: Path
    member: Member
    miners: Sequence[Address]

    def check(self) -> int:
        """Return the current epoch, or raise `OperationError` unless the declaration can have an effect."""
        status = self._status()
        refuse_other_node(self.folder, status)
        # A lone survivor with an old head calls itself syncing. A node that is far behind reports no stall.
        if (status["syncing"] and status["stall"] is None) or status["miner"] is None:
            raise OperationError("this node is still starting or catching up: repeat the command afterwards")
        if status["stall"] is None:
            raise OperationError("finality waits for no machine, so nothing was declared")
        awaited = [parse_address(each["miner"]) for each in status["stall"]["awaited"] if not each["running"]]
        own = parse_address(status["miner"]["address"])
        for miner in self.miners:
            if miner == own:
                raise OperationError(f"{checksum_address(miner)} is this machine, so nothing was declared")
            if miner not in awaited:
                raise OperationError(
                    f"{checksum_address(miner)} still runs or is no voter, so nothing was declared:"
                    f" {command_for('status', self.folder)} names the awaited miners"
                )
        self._require_blocks(own, awaited)
        return int(status["epoch"])

    def _require_blocks(self, own: Address, awaited: Sequence[Address]) -> None:
        """Refuse a miner that would hardly ever propose. A declaration acts only through its own blocks."""
        rows = Endpoint(self.member.url).call("noria_weights")["miners"]
        weights = {parse_address(row["address"]): row["weight"] for row in rows}
        running = sum(weight for miner, weight in weights.items() if miner not in awaited)
        if SHARE_MIN * weights.get(own, 0) < running:
            raise OperationError(
                "this machine makes too few blocks for its word to count: run the command on a founder"
            )

    def make(self) -> str:
        """Check again, store the declaration, and return what happens next. Raises `OperationError`."""
        epoch = self.check()
        try:
            declare_lost(self._journal, self.miners, epoch)
        except OSError as error:
            raise self._not_stored(error) from error
        try:
            status = self._status()
        except OperationError as error:
            return f"Its effect is unknown, because {error}."
        stall = status["stall"]
        if stall and (seconds := stall["returnsInSeconds"]):
            wait = format_duration(seconds)
            return f"Keep the machines running: if they all vote, finality returns within about {wait}."
        if status["miner"] and (held := status["miner"]["held"]):
            return f"Finality still waits, because {held}."
        if stall and not stall["endsWithoutThem"]:
            awaited = [each for each in stall["awaited"] if not each["lost"]]
            absent = [each for each in awaited if not each["running"]]
            others = ", ".join(each["miner"] for each in absent or awaited)
            return f"Finality still waits for {others or 'a member that knows the earlier voters'}."
        return "Keep this machine running: finality returns once the group has run for a day without them."

    def withdraw(self) -> None:
        """Take the declaration back, or raise `OperationError`. Blocks that it has made final stay final."""
        declared = read_lost(self._journal)
        for miner in self.miners:
            if miner not in declared:
                raise OperationError(f"this machine has not declared {checksum_address(miner)} lost")
        try:
            withdraw_lost(self._journal, self.miners)
        except OSError as error:
            raise self._not_stored(error) from error

    @property
    def _journal(self) -> Path:
        return NodeFolder(self.folder / NODE).journal

    def _status(self) -> Any:
        if running_pid(self.folder) is None:
            raise OperationError(f"the node has stopped: start it with {command_for('up', self.folder)}")
        return Endpoint(self.member.url).call("noria_status")

    def _not_stored(self, error: OSError) -> OperationError:
        return OperationError(
            f"{self._journal.parent} cannot be written ({error.strerror}): mend that, and repeat the command"
        )
