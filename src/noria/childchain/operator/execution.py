"""A child's execution chain, whose mempool admits only what the operator can put into a block."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from noria._core import Engine, InvalidTransaction, Transaction, check_child_transaction
from noria.childchain.genesis import FIRST_GENESIS, wrong_chain_problem, wrong_target_problem
from noria.childchain.operator.building import Branch
from noria.childchain.operator.trial_budget import TrialBudget
from noria.childchain.rules import BASE_FEE_WEI, MAX_WORK
from noria.execution.chain import ExecutionChain
from noria.execution.mempool.pool import Mempool, MempoolLimits, RejectedTransaction
from noria.execution.writer import StoredHeadChange

ROUND_CANDIDATES: Final = 1_024
ROUND_BLOCKS: Final = 8
"""Limits of one visit to the writer thread. A child's blocks are small, so each visit builds several."""
_AUTHORISING_TYPE: Final = 4


class ChildMempool(Mempool):
    """A mempool that also enforces a child's replay protection, and `min_tip` in wei per gas."""

    min_tip = 0
    genesis: bytes = FIRST_GENESIS

    def add(self, transaction: Transaction, *, account: tuple[int, int], base_fee: int, now: float) -> int:
        """Add a transaction, as `Mempool.add`."""
        try:
            check_child_transaction(transaction)
        except InvalidTransaction as error:
            raise RejectedTransaction(*error.args) from None
        if problem := wrong_chain_problem(transaction.to, transaction.value, self.genesis):
            raise RejectedTransaction("wrong-chain", problem)
        if problem := wrong_target_problem(transaction):
            raise RejectedTransaction("wrong-chain", problem)
        # The tip cap alone proves nothing: a low fee cap would reduce what the operator receives.
        tip = transaction.effective_tip(base_fee)
        if (tip is None or tip < self.min_tip) and transaction.hash not in self:
            raise RejectedTransaction(
                "underpriced",
                f"transaction underpriced: it tips {tip or 0} wei per gas, and this chain needs "
                f"{self.min_tip} above its base fee of {base_fee}; use the fee that eth_gasPrice suggests",
            )
        return super().add(transaction, account=account, base_fee=base_fee, now=now)


class ChildExecution(ExecutionChain):
    """The engine and mempool of a child. `on_pending` is called when transactions become executable."""

    mempool: ChildMempool

    def __init__(self, engine: Engine) -> None:
        limits = MempoolLimits.for_dev(engine.chain_id, MAX_WORK)
        super().__init__(engine, None, limits=limits)
        self.mempool = ChildMempool(limits)
        self.mempool.genesis = engine.genesis_hash
        self.on_pending: Callable[[], None] = lambda: None
        self.trials = TrialBudget()

    def admitted(self, executable: list[Transaction]) -> None:
        """Announce newly executable transactions."""
        super().admitted(executable)
        if executable:
            self.on_pending()

    def candidates(self) -> list[Transaction]:
        """Return the best pending transactions."""
        return self.mempool.candidates(BASE_FEE_WEI, limit=ROUND_CANDIDATES)

    async def extend(self, branch: Branch, candidates: list[Transaction]) -> bool:
        """Add candidates to a branch that starts at the head. Return whether any left the mempool."""
        return await self._exclusive(self._extend(branch, candidates))

    async def _extend(self, branch: Branch, candidates: list[Transaction]) -> bool:
        candidates, untried = self.trials.screen(candidates, branch.parent_gas_price)
        # EIP-7702 authorisations can raise the nonce of an account that sent no transaction.
        if any(each.type == _AUTHORISING_TYPE for each in candidates):
            senders = self.mempool.senders()
        else:
            senders = list({each.sender for each in candidates})

        def build() -> dict[bytes, tuple[int, int]]:
            branch.add_transactions(candidates, blocks=ROUND_BLOCKS)
            return dict(zip(senders, self.engine.nonces(branch.tip.hash, senders), strict=True))

        accounts = await self._write(build)
        if branch.blocks:
            added = list(zip((block.header for block in branch.blocks), branch.included, strict=True))
            self._adopt(StoredHeadChange(head=branch.tip, added=added, accounts=accounts))
        else:
            self._refresh(accounts)
        self.trials.charge(branch.rejected)
        return bool(self._drop_rejected([*branch.rejected, *untried]) or branch.blocks)
