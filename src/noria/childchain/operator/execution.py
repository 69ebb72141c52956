"""A child's execution chain, which moves transactions from its mempool into blocks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Final, cast

from msgspec.structs import replace

from noria._core import Engine, Header, InvalidTransaction, Transaction, check_child_transaction
from noria.childchain.genesis import wrong_chain_problem, wrong_target_problem
from noria.childchain.operator.building import Branch
from noria.childchain.operator.loss_budget import FRAME_GAS, LOW_GAS, LossBudget, posting_gas
from noria.childchain.operator.policy import GAS_PER_BYTE
from noria.childchain.rules import BASE_FEE_WEI, MAX_TRANSACTION_BYTES, MAX_WORK
from noria.execution.chain import TRANSFER_GAS, ExecutionChain
from noria.execution.mempool.intrinsic import least_gas_used
from noria.execution.mempool.pool import Mempool
from noria.execution.mempool.rejections import RejectedTransaction
from noria.execution.mempool.rules import MempoolLimits
from noria.execution.writer import StoredHeadChange
from noria.primitives import rlp

ROUND_BLOCKS: Final = 8
"""The limit of one visit to the writer thread. A child's blocks are small, so each visit builds several."""
_AUTHORISING_TYPE: Final = 4
_RLP_LIST: Final = 0xC0


class ChildExecution(ExecutionChain):
    """The engine and mempool of a child. `on_pending` is called when transactions become executable."""

    mempool: ChildMempool

    def __init__(self, engine: Engine) -> None:
        mempool = ChildMempool(engine.chain_id, engine.genesis_hash)
        super().__init__(engine, None, limits=mempool.limits)
        self.mempool = mempool
        self.on_pending: Callable[[], None] = lambda: None

    def admitted(self, executable: list[Transaction]) -> None:
        """Announce newly executable transactions."""
        super().admitted(executable)
        if executable:
            self.on_pending()

    def readmit(self, transaction: Transaction) -> None:
        """Return an admitted transaction to the pool if it is still valid, whatever the price is now."""
        (account,) = self.engine.nonces(self.pool_head.hash, [transaction.sender])
        with suppress(RejectedTransaction):
            Mempool.add(
                self.mempool, transaction, account=account, base_fee=self.next_base_fee, now=self._wall()
            )

    async def extend(self, branch: Branch, candidates: list[Transaction]) -> bool:
        """Add candidates to a branch that starts at the head. Return whether any left the mempool."""
        return await self._exclusive(self._extend(branch, candidates))

    async def _extend(self, branch: Branch, candidates: list[Transaction]) -> bool:
        # EIP-7702 authorisations can raise the nonce of an account that sent no transaction.
        if any(each.type == _AUTHORISING_TYPE for each in candidates):
            senders = self.mempool.senders()
        else:
            senders = list({each.sender for each in candidates})

        accounts: dict[bytes, tuple[int, int]] = {}

        def build() -> None:
            try:
                branch.add_transactions(candidates, blocks=ROUND_BLOCKS)
            finally:
                accounts.update(zip(senders, self.engine.nonces(branch.tip.hash, senders), strict=True))

        try:
            await self._write(build)
        finally:
            # The blocks before a failure are posted too, so their transactions must not be refused.
            by_hash = {each.hash: each for each in candidates}
            for block, hashes in zip(branch.blocks, branch.included, strict=True):
                gas_used = self._gas_used(block.header, len(hashes))
                self.mempool.settle(block.posted, [by_hash[each] for each in hashes], gas_used)
            if branch.blocks:
                added = list(zip((block.header for block in branch.blocks), branch.included, strict=True))
                self._adopt(StoredHeadChange(head=branch.tip, added=added, accounts=accounts))
            else:
                self._refresh(accounts)
        return bool(self._drop_rejected(branch.rejected) or branch.blocks)

    def _gas_used(self, header: Header, count: int) -> list[int]:
        """Return the gas of each of a block's `count` transactions."""
        # No transaction uses less than a transfer, so the usual blocks need no receipts.
        if count == 1 or header.gas_used == count * TRANSFER_GAS:
            return [header.gas_used // count] * count
        totals = [0]
        for receipt in self.engine.raw_receipts(header.hash) or ():
            without_type = receipt if receipt[0] >= _RLP_LIST else receipt[1:]
            fields = rlp.decode(without_type, max_bytes=len(receipt))
            totals.append(int.from_bytes(cast(bytes, fields[1])))
        return [after - before for before, after in pairwise(totals)]


# A child's mempool, which admits and offers only what the operator can afford to post.
#
# A transaction's *worst loss* is the cost of posting it in a block of its own, less its tip on the least gas
# that it can use. That needs no execution, so the price is never a reason to drop an admitted transaction.


ROUND_CANDIDATES: Final = 1_024
"""The most transactions for one visit to the writer thread."""
CACHED_NONCE: Final = "if you use ethers, which caches nonces, create its provider with { cacheTimeout: -1 }"


class ChildMempool(Mempool):
    """A mempool that also enforces a child's replay protection, its price and its budget for losses.

    Attributes
    ----------
    min_tip, parent_gas_price
        In wei per gas. While the main chain's price is 0, no transaction makes a loss.
    own_accounts
        The operator and its relayer. Their tips only circulate, so the price and the budget ignore them.
    """

    def __init__(self, chain_id: int, genesis: bytes) -> None:
        limits = MempoolLimits.for_dev(chain_id, MAX_WORK)
        super().__init__(replace(limits, transaction_bytes=MAX_TRANSACTION_BYTES))
        self.min_tip = 0
        self.parent_gas_price = 0
        self.budget = LossBudget()
        self.own_accounts: set[bytes] = set()
        self._genesis = genesis
        self._waiting: dict[bytes, int] = {}
        """The worst losses that did not fit into a round, by hash and oldest first."""
        self._measured: dict[bytes, tuple[int, int]] = {}

    def add(self, transaction: Transaction, *, account: tuple[int, int], base_fee: int, now: float) -> int:
        """Add a transaction, as `Mempool.add`."""
        try:
            check_child_transaction(transaction)
        except InvalidTransaction as error:
            kind, message = error.args
            if kind == "gas-limit":
                message += ": a child allows half of the gas limit in its headers; use eth_estimateGas"
            raise RejectedTransaction(kind, message) from None
        if problem := wrong_chain_problem(transaction.to, transaction.value, self._genesis):
            raise RejectedTransaction("wrong-chain", problem)
        if problem := wrong_target_problem(transaction):
            raise RejectedTransaction("wrong-chain", problem)
        # No tip helps a transaction that is known or oversized, and `Mempool.add` says so.
        problem = self._price_problem(transaction) if transaction.size <= MAX_TRANSACTION_BYTES else None
        if problem and transaction.hash not in self:
            raise RejectedTransaction("underpriced", f"transaction underpriced: {problem}")
        try:
            return super().add(transaction, account=account, base_fee=base_fee, now=now)
        except RejectedTransaction as error:
            if error.kind != "nonce-too-low":
                raise
            raise RejectedTransaction(error.kind, f"{error.message}; {CACHED_NONCE}") from error

    def next_round(self) -> list[Transaction]:
        """Return the best transactions whose worst losses fit into the budget together. The others wait."""
        self._waiting = {each: loss for each, loss in self._waiting.items() if self.is_executable(each)}
        gas = self.budget.gas()
        # The refill is saved for the oldest, or small losses could overtake a large one for ever.
        oldest = next((self.get(each) for each in self._waiting if self.is_first(each)), None)
        left = gas if oldest is None else gas - self._worst_loss(oldest)

        def accepts(transaction: Transaction) -> bool:
            nonlocal left
            loss = self._worst_loss(transaction)
            if loss and loss > (gas if transaction is oldest else left):
                self._waiting[transaction.hash] = loss
                return False
            if transaction is not oldest:
                left -= loss
            if self._waiting:
                self._waiting.pop(transaction.hash, None)
            return True

        return self.candidates(BASE_FEE_WEI, limit=ROUND_CANDIDATES, accepts=accepts)

    def settle(self, posted: bytes, transactions: Sequence[Transaction], gas_used: Sequence[int]) -> None:
        """Charge the budget with a new block's posted form, and credit the tips of its transactions."""
        if not self.parent_gas_price or all(each.sender in self.own_accounts for each in transactions):
            return
        cost = posting_gas(posted)
        tips = 0
        for transaction, gas in zip(transactions, gas_used, strict=True):
            if transaction.sender in self.own_accounts:
                cost -= posting_gas(transaction.raw)
            else:
                tips += gas * (transaction.effective_tip(BASE_FEE_WEI) or 0)
        self.budget.spend(cost - tips // self.parent_gas_price)

    def obstacle(self, transaction: Transaction) -> str | None:
        """Return the reason why no round takes a transaction of this pool, if there is one."""
        if not self.is_executable(transaction.hash):
            return "an earlier nonce of its sender has not arrived"
        for each in self.executable(transaction.sender):
            if each.nonce <= transaction.nonce and each.hash in self._waiting:
                return f"nonce {each.nonce} waits, because {self._shortfall(each)}"
        return None

    def _price_problem(self, transaction: Transaction) -> str | None:
        # The tip cap alone proves nothing: a low fee cap would reduce what the operator receives.
        tip = transaction.effective_tip(BASE_FEE_WEI)
        if tip is None or (tip < self.min_tip and transaction.sender not in self.own_accounts):
            return (
                f"it tips {tip or 0} wei per gas, and this chain needs {self.min_tip} above its base fee of "
                f"{BASE_FEE_WEI}; use the fee that eth_gasPrice suggests"
            )
        # Admission reserves nothing, or transactions that never run could use up the budget.
        loss = self._worst_loss(transaction)
        return self._shortfall(transaction) if loss and loss > self._admissible_loss() else None

    def _admissible_loss(self) -> int:
        gas = self.budget.gas()
        # Waiting transactions have paid nothing and may never run, so they count only after real losses.
        return gas if gas >= LOW_GAS else gas - sum(self._waiting.values())

    def _shortfall(self, transaction: Transaction) -> str:
        """Name the tip that makes no loss, in the words that clients parse."""
        cost, least_gas = self._measure(transaction)
        needed = -(-cost * self.parent_gas_price // least_gas)
        return (
            f"its tip may not pay for posting its {transaction.size} bytes on the main chain, and the "
            f"operator's budget for such losses is too low; it needs a tip of {needed} wei per gas"
        )

    def _worst_loss(self, transaction: Transaction) -> int:
        price = self.parent_gas_price
        tip = transaction.effective_tip(BASE_FEE_WEI) or 0
        # This bound spares transfers the decoding.
        is_covered = (GAS_PER_BYTE * transaction.size + FRAME_GAS) * price <= TRANSFER_GAS * tip
        if is_covered or transaction.sender in self.own_accounts:
            return 0
        cost, least_gas = self._measure(transaction)
        # A profit offsets nothing before it is made, because the transaction may never run.
        return max(cost - least_gas * tip // price, 0)

    def _measure(self, transaction: Transaction) -> tuple[int, int]:
        """Return the cost of posting and the least gas used. Every round asks again for those that wait."""
        if transaction.hash not in self._measured:
            if len(self._measured) > 2 * len(self):
                self._measured = {each: found for each, found in self._measured.items() if each in self}
            cost = posting_gas(transaction.raw) + FRAME_GAS
            self._measured[transaction.hash] = cost, least_gas_used(transaction)
        return self._measured[transaction.hash]
