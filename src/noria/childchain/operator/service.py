"""The operator's work after each look at the main chain."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog

from noria.bindings.access import ChainAccessError
from noria.bindings.sending import TransactionSender
from noria.childchain.hub.calls import rotate_call
from noria.childchain.hub.keepers import NamedKeeper
from noria.childchain.hub.periods import resignation_start
from noria.childchain.hub.views import read_committee, read_work_left
from noria.childchain.keepers.plans import FAILURE_FILE, ORDER_FILE, RotationPlan, read_plan
from noria.childchain.keepers.proposals import is_signed_by
from noria.childchain.keepers.rotation import request_digest
from noria.childchain.operator.anchors import ParentClock
from noria.childchain.operator.collector import ATTEMPT_SECONDS, LAG_SHARE, Collector
from noria.childchain.operator.committer import COMMIT_GAS, INCLUSION_SECONDS, Committer
from noria.childchain.operator.errors import OperatorError
from noria.childchain.operator.execution import ChildExecution
from noria.childchain.operator.loss_budget import LOW_GAS, SURE_TIP_FACTOR, LossBudget
from noria.childchain.operator.policy import GAS_PER_BYTE, KEPT_DISCOUNT, PAUSE_BATCHES, Policy
from noria.childchain.operator.sequencer import FAILURE, Sequencer
from noria.childchain.replica.chain import Replica
from noria.childchain.transfers import TransferGuard
from noria.execution.chain import TRANSACTION_GAS_CAP
from noria.execution.mempool.admission import Outcome
from noria.execution.system_contracts import KEEPERS
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.disk.file_lock import is_held
from noria.primitives.disk.files import write_atomically
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.keys import PrivateKey
from noria.primitives.types import ZERO_HASH, Address, Hash32

_log = structlog.get_logger(__name__)


class Operator:
    """A child's operator: a `Sequencer` that builds blocks, and a `Committer` that posts them to the hub.

    It sets the price, and pauses the sequencer if the account's money would not cover the commits.

    Attributes
    ----------
    is_stopping
        Set it to accept no more transactions and commit all blocks.
    """

    def __init__(
        self,
        chain: ChildExecution,
        replica: Replica,
        sender: TransactionSender,
        key: PrivateKey,
        policy: Policy,
        wall: Callable[[], float],
        folder: Path,
    ) -> None:
        self._chain = chain
        self._replica = replica
        self._address = sender.address
        self._policy = policy
        self._clock = ParentClock(wall, replica.history.head)
        self._logged: str | None = None
        self.sequencer = Sequencer(chain, replica, sender.address, policy, self._clock, folder)
        collector = None
        self._rotator: Rotator | None = None
        if replica.is_kept and replica.kept.directory is not None:
            collector = Collector(replica, replica.kept.directory, key, self._clock.now)
            self._rotator = Rotator(replica, collector, sender, key, folder)
        self.committer = Committer(replica, sender, policy, collector)
        self._transfers = TransferGuard(replica)
        self._usual_tip = 0
        self.is_stopping = False
        chain.mempool.budget = LossBudget(self._clock.now, folder / "loss-budget")
        chain.mempool.own_accounts.add(sender.address)

    @property
    def price(self) -> int:
        """The suggested tip in wei per gas, with which the mempool admits any transaction at present."""
        pool = self._chain.mempool
        if pool.parent_gas_price and pool.budget.gas() < LOW_GAS:
            return SURE_TIP_FACTOR * pool.parent_gas_price
        return self._usual_tip

    @property
    def dismissal(self) -> str | None:
        """The reason why this account cannot extend the child, if there is one."""
        if self._replica.history.operator != self._address:
            return f"{checksum_address(self._address)} is not the child's operator"
        if self._replica.fault is not None:
            return f"the operator's key was used to commit a false batch: {self._replica.fault}"
        return None

    async def submit(self, raws: Sequence[bytes]) -> list[Outcome]:
        """Sequence the transactions, except for transfers that would go astray."""
        refusals = await self._transfers.refusals(raws)
        if not refusals:
            return await self.sequencer.submit(raws)
        others = [raw for index, raw in enumerate(raws) if index not in refusals]
        outcomes = iter(await self.sequencer.submit(others))
        return [refusals[index] if index in refusals else next(outcomes) for index in range(len(raws))]

    async def step(self) -> None:
        """Act on the replica's last sync, or raise `ChainAccessError`."""
        self._clock.observe(self._replica.history.head)
        if (reason := self.dismissal) is not None:
            self.sequencer.hold = reason
            await self.sequencer.stand_down()
        elif (missing := self._replica.missing) is not None:
            self.sequencer.hold = missing.warning
            if self._must_resign():
                self.committer.start_resignation(missing.warning)
        else:
            await self._operate()
        if (paused := self.sequencer.paused) != self._logged and not self.is_stopping:
            self._logged = paused
            if paused is None:
                _log.info("blocks_resumed")
            else:
                _log.warning("blocks_paused", reason=paused)

    async def _operate(self) -> None:
        access = self._replica.access
        sequencer = self.sequencer
        base_fee = self._replica.history.head.base_fee
        tip = await access.tip()
        data_price = -(-(base_fee + tip) // KEPT_DISCOUNT) if self.committer.is_keeping else base_fee + tip
        self._chain.mempool.min_tip, self._usual_tip = self._policy.tips(data_price)
        self._chain.mempool.parent_gas_price = data_price if self._policy.price is None else 0
        # An operator that spends its last money on commits loses its bond to the next challenge.
        gas_budget = await access.balance(self._address) // max(2 * base_fee + tip, 1) - TRANSACTION_GAS_CAP
        commits_gas = 2 * COMMIT_GAS + GAS_PER_BYTE * sequencer.backlog_bytes
        if self.is_stopping:
            sequencer.hold = "the operator is stopping"
        elif gas_budget < commits_gas:
            sequencer.hold = (
                "the operator cannot pay for its commits and one proof: send money to "
                f"{checksum_address(self._address)} on the main chain"
            )
        elif self._pending_batches() >= PAUSE_BATCHES:
            sequencer.hold = f"{PAUSE_BATCHES:,} batches are pending: the oldest must become final first"
        else:
            sequencer.hold = None
        sequencer.work_left = await read_work_left(access, self._replica.child)
        sequencer.batch_size = self.committer.batch_size
        await sequencer.follow_parent()
        if self._must_resign():
            self.committer.start_resignation(FAILURE if sequencer.has_failed else None)
        self._start_rotation(gas_budget - commits_gas)
        # Both get the same time, or a batch could become due without its empty blocks.
        now = self._clock.now()
        if self.committer.sending is None:
            await sequencer.confirm(now)
        self.committer.start_due(
            sequencer.backlog, now, gas_budget, sequencer.work_left, flush=self.is_stopping
        )

    def _start_rotation(self, gas_budget: int) -> None:
        """Give the committer's turn to a rotation, if the owner has ordered one."""
        if self._rotator is None or self.committer.sending is not None or self.is_stopping:
            return
        if (plan := self._rotator.take_order()) is not None:
            self.committer.sending = asyncio.create_task(self._rotator.attempt(plan, gas_budget))

    def now(self) -> int:
        """Return the time that a new block would get, in Unix seconds."""
        return self._clock.now()

    def _pending_batches(self) -> int:
        history = self._replica.history
        return 0 if (last := history.last_batch) is None else last.n - history.final_count()

    def _must_resign(self) -> bool:
        """Return whether commits fail although an entry will soon let anyone burn a tenth of the bond.

        Only a failure after the deadline counts, so an operator that returns from an outage tries first.
        """
        history = self._replica.history
        failed_at = self.committer.failed_at
        if self.sequencer.has_failed and not any(block.entries for block in self.sequencer.backlog):
            failed_at = history.head  # The entry's block could not be stored, so no commit is even tried.
        if self._replica.missing is not None:
            failed_at = history.head
        queued = history.queued_at(history.inbox_taken)
        return bool(queued and failed_at and resignation_start(history.terms, *queued).has_passed(failed_at))


# Collects and sends the signatures that replace a child's keepers.
#
# Any commit voids them, so commits pause meanwhile, while payments go on. Each order gets one short attempt,
# because a keeper that hesitates must not let confirmed blocks grow too old.


ROTATION_GAS: Final = 2_500_000
"""Enough for seven keepers with the longest URLs. An estimate could not read the hash of the head."""
REASON_CHARACTERS_MAX: Final = 300
"""A keeper's refusal is cut after so many, which is more than an honest one has."""


class Rotator:
    """The part of an operator that carries out the orders of ``noria child rotate``."""

    def __init__(
        self, replica: Replica, collector: Collector, sender: TransactionSender, key: PrivateKey, folder: Path
    ) -> None:
        self._replica = replica
        self._collector = collector
        self._sender = sender
        self._key = key
        self._folder = folder

    def take_order(self) -> RotationPlan | None:
        """Return the owner's order, once, if its command still waits."""
        file = self._folder / ORDER_FILE
        if (plan := read_plan(file)) is None:
            return None
        try:
            if not is_held(file):
                return None
            file.unlink()
        except OSError:
            return None  # The command has withdrawn it, or will report that nobody took it.
        return plan

    async def attempt(self, plan: RotationPlan, gas_budget: int) -> None:
        """Rotate, or leave the reason for the command. No commit may be in flight."""
        try:
            await self._rotate(plan, gas_budget)
        except (ChainAccessError, OperatorError) as error:
            _log.warning("rotation_failed", reason=str(error))
            with suppress(OSError):  # A full disk must not stop the node. The command then times out.
                write_atomically(self._folder / FAILURE_FILE, str(error).encode(), sync="file")
        else:
            _log.info("keepers_rotated", keepers_hash=format_data(plan.roster.hash))

    async def _rotate(self, plan: RotationPlan, gas_budget: int) -> None:
        replica = self._replica
        head = replica.history.head
        last = replica.history.last_batch
        if gas_budget < ROTATION_GAS:
            account = checksum_address(self._key.address)
            raise OperatorError(f"{account} needs its money for commits and a proof: send it more")
        if await read_committee(replica.access, replica.child) != plan.committee:
            raise OperatorError("the keepers have changed since the order")
        digest = plan.committee.rotation_digest(
            plan.roster, ZERO_HASH if last is None else last.hash, head.hash
        )
        signatures = await self._collect(plan, head.number, digest)
        call = rotate_call(replica.child, plan.roster, head.number, signatures)
        await self._sender.send_call(KEEPERS, call, gas=ROTATION_GAS, timeout_seconds=INCLUSION_SECONDS)

    async def _collect(self, plan: RotationPlan, seen: int, digest: Hash32) -> list[bytes]:
        # A keeper that stays is asked at its new URL, because it may have moved.
        keepers = {each.address: each for each in (*plan.committee.roster.keepers, *plan.roster.keepers)}
        request = format_data(
            self._key.sign(request_digest(self._replica.engine.chain_id, plan.roster, seen))
        )
        signatures: dict[Address, bytes] = {}
        problems = dict.fromkeys(keepers, "it has not answered in time")

        async def ask(keeper: NamedKeeper) -> None:
            try:
                answer = await self._collector.node_of(keeper).ask(
                    "noria_signRotation", seen, request, kind=str
                )
                signatures[keeper.address] = _checked_signature(keeper.address, digest, answer)
                del problems[keeper.address]
            except ChainAccessError as error:
                problems[keeper.address] = str(error)[:REASON_CHARACTERS_MAX]

        tasks = [asyncio.create_task(ask(keeper)) for keeper in keepers.values()]
        seconds = min(ATTEMPT_SECONDS, self._replica.limits.lag_seconds / LAG_SHARE)
        try:
            with suppress(TimeoutError):
                for answered in asyncio.as_completed(tasks, timeout=seconds):
                    await answered
                    if _shortfall(plan, set(signatures)) is None:
                        break
        finally:
            await stop_tasks(tasks)
        if shortfall := _shortfall(plan, set(signatures)):
            causes = "; ".join(f"{checksum_address(address)}: {text}" for address, text in problems.items())
            raise OperatorError(f"{shortfall} must sign ({causes})")
        return list(signatures.values())


def _checked_signature(keeper: Address, digest: Hash32, answer: str) -> bytes:
    with suppress(ValueError):
        signature = parse_data(answer)
        if is_signed_by(keeper, digest, signature):
            return signature
    raise ChainAccessError("its node has another key, or sees another main chain")


def _shortfall(plan: RotationPlan, signers: set[Address]) -> str | None:
    """Say whose signatures ``Keepers.rotate`` would miss, or whose new URL may be mistyped."""
    current = plan.committee.roster
    for name, roster in (("current", current), ("new", plan.roster)):
        if len(signers.intersection(roster.addresses)) < roster.need:
            return f"{roster.need} of the {name} keepers"
    newcomers = set(plan.roster.addresses) - set(current.addresses)
    if not newcomers <= signers:
        return "every newcomer"
    if any(each.address not in signers for each in plan.moved):
        return "every keeper with a new URL"
    return None
