"""The service's part for tables: admit a question, audit the budget, spend a row, and draw the answer.

Every refusal follows from the question, the public sample, the approvals and the budget. The records are
read last, in a thread, and only for a question that already has its row. A failure there is tried again,
and refuses nothing. So even a fault that the records cause could show in at most `questions` questions.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final

from noria.bindings.access import ChainAccessError, ParentAccess
from noria.datasets.envelopes import Reply
from noria.datasets.listing import TableOffer
from noria.datasets.owner.database import Database, Entry, NotAllowed
from noria.datasets.owner.private_folder import PrivateFolder
from noria.datasets.tabulation.audit import BudgetAudit
from noria.datasets.tabulation.budget import TableBudget
from noria.datasets.tabulation.columns import offered_columns
from noria.datasets.tabulation.counting import exact_integers
from noria.datasets.tabulation.noise import make_noise
from noria.datasets.tabulation.question import BadQuestion, TableQuestion, encode_answer, parse_question
from noria.execution.spec.chain_spec import DEV_CHAIN_ID
from noria.primitives.concurrency.daemon_calls import call_in_daemon

HEAD_SECONDS_MAX: Final = 600
"""A node with an older head may not have seen the latest answers. Blocks come seconds apart."""
NODE_RETRY_SECONDS: Final = 2
MACHINE_RETRY_SECONDS: Final = 60


class Tabulator:
    """The part of the owner's service that answers requests for tables. `task` is its work in progress.

    In each of its rounds, the service calls `collect`, and then `reply` for the requests that wait. When it
    has signed the transaction with an answer, it calls `audit` once more, and `release` just before sending.
    """

    def __init__(
        self,
        folder: PrivateFolder,
        offer: TableOffer,
        database: Database,
        access: ParentAccess,
        clock: Callable[[], float],
    ) -> None:
        self._database = database
        self._access = access
        self._folder = folder
        self._offer = offer
        self._clock = clock
        self._result_bytes = folder.rules.result_bytes
        self._columns = offered_columns(offer, (folder.path / "sample" / offer.file).read_bytes())
        self._budget = TableBudget(database, offer)
        self._audit = BudgetAudit(folder, database, access, self._budget)
        self._subject: Entry | None = None
        """The request of the task. The audit at the start has none."""
        self._prepared: set[bytes] = set()
        """The ids of the requests for which an audit has run."""
        self._has_audited = False
        self._pauses: dict[bytes, tuple[float, str]] = {}
        """When to repeat a failed task, and what it waits for, by request id.

        The audit at the start has no request, so its key is the empty byte string.
        """
        self.task: asyncio.Future[None] | None = None

    def admit(self, entry: Entry) -> TableQuestion:
        """Return the question of an approved account, or raise `NotAllowed`. This spends nothing."""
        self._budget.approval(entry.asker)
        try:
            question = parse_question(entry.arguments or {})
            self._columns.check(question, self._result_bytes)
        except BadQuestion as error:
            raise NotAllowed(str(error)) from error
        return question

    def reply(self, entry: Entry) -> Reply | None:
        """Return a request's answer, or raise `NotAllowed`. Without one, start its work if it is its turn."""
        question = self.admit(entry)
        # The budget gives neither a stored answer nor a refusal until an audit has run for this request. That
        # audit may find answers that a restored backup has forgotten, or free rows that were only unreadable.
        # The service audits again before an answer leaves, so this is not the last check.
        if entry.question in self._prepared and (answer := self._budget.answer(entry.asker, question.text)):
            return Reply("answer", answer)
        if self._may_start(entry.question):
            self._subject = entry
            self.task = asyncio.ensure_future(self._prepare(entry, question))
        return None

    def waits_for(self, entry: Entry) -> str:
        """Say why a request has no reply yet. This holds nothing of the records."""
        return self._pauses.get(entry.question, (0, "its table"))[1]

    async def audit(self, entry: Entry) -> None:
        """Bring the budget up to date before a request gets an answer, or raise `ChainAccessError`."""
        head = await self._access.head()
        # A development chain makes no block while it is idle, and its head is final at once.
        is_development = self._access.chain_id == DEV_CHAIN_ID and (
            await self._access.finalised_number() >= head.number
        )
        if head.timestamp < self._clock() - HEAD_SECONDS_MAX and not is_development:
            raise ChainAccessError(
                f"the node's latest block is more than {HEAD_SECONDS_MAX // 60} minutes old, so it may lack "
                "answers that count against the budget: let it catch up, or check this machine's clock"
            )
        await self._audit.run(entry.request)

    def release(self, entry: Entry, sealed: bytes) -> None:
        """Record that a request's sealed answer leaves now, or raise `NotAllowed`."""
        self._budget.note_reply(entry.asker, self.admit(entry).text, sealed)

    def collect(self) -> None:
        """Note the end of the task. Start the first audit, which shows the owner what a backup forgot."""
        if self.task is not None and self.task.done():
            task, self.task = self.task, None
            subject = self._subject.question if self._subject else b""
            try:
                task.result()
            except ChainAccessError as error:
                self._pauses[subject] = self._clock() + NODE_RETRY_SECONDS, f"the chain: {error}"
            except Exception as error:
                what = "another attempt after a failure: `noria data log --tracebacks` says why"
                self._pauses[subject] = self._clock() + MACHINE_RETRY_SECONDS, what
                self._log(error)
            else:
                self._has_audited = True
                self._pauses.pop(subject, None)
        if not self._has_audited and self._may_start(b""):
            self._subject = None
            self.task = asyncio.ensure_future(self._audit.run(0))

    def cancel(self) -> None:
        """Abandon the task. Its question keeps its row, and is counted again at the next start."""
        if self.task is not None:
            self.task.cancel()
            self.task = None

    def _may_start(self, subject: bytes) -> bool:
        return self.task is None and self._clock() >= self._pauses.get(subject, (0, ""))[0]

    async def _prepare(self, entry: Entry, question: TableQuestion) -> None:
        """Audit the budget, spend the question's row, and draw its answer if it has none, in this order."""
        await self.audit(entry)
        with suppress(NotAllowed):  # `reply` gives the reason.
            if self._budget.spend(entry.asker, question.text) is None:
                self._budget.store(question.text, await self._draw(question))
        self._prepared.add(entry.question)

    async def _draw(self, question: TableQuestion) -> bytes:
        def count_with_noise() -> bytes:
            add_noise = make_noise(question.sensitivity, self._offer.budget, self._offer.questions)
            exact = exact_integers(question, self._folder.path / "data" / self._offer.file, self._columns)
            # `source` is called only for its check: it compares the data's hash with the published one, and
            # raises an error if the records were edited since, after which they may hold a person twice.
            self._folder.source()
            return encode_answer(add_noise(exact))

        return await asyncio.wrap_future(call_in_daemon(count_with_noise, "noria-table"))

    def _log(self, error: Exception) -> None:
        if self._subject and (entry := self._database.entry(self._subject.request, self._subject.question)):
            text = "".join(traceback.format_exception_only(error)).encode(errors="replace").decode()
            self._database.save(replace(entry, log=text))
