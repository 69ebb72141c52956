"""What an owner must know before offering tables, and how much of their budget is left."""

from __future__ import annotations

import math
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from noria.datasets.errors import DataError
from noria.datasets.listing import TableOffer
from noria.datasets.owner.database import Database
from noria.datasets.owner.private_folder import PrivateFolder, find_folders
from noria.datasets.owner.rules import Rules
from noria.datasets.tabulation.budget import spent_questions
from noria.datasets.tabulation.margins import margin
from noria.datasets.tabulation.noise import make_noise
from noria.datasets.tabulation.question import WEIGHT
from noria.primitives.formatting import count_of


@dataclass(frozen=True, slots=True)
class PrivacyBudgetUsage:
    """How many questions of a data set's privacy budget are `spent`, as far as the owner's log knows.

    `lost` of them are answers that only the chain shows, and the node could not show the question of
    `unreadable` of those.
    """

    offer: TableOffer
    spent: int
    lost: int
    unreadable: int

    def describe(self) -> str:
        """Say what is spent and what is left."""
        offer = self.offer
        text = (
            f"tables have spent {self.spent} of {count_of(offer.questions, 'question')}, which is "
            f"epsilon {self.spent * offer.epsilon:.3g} of {offer.budget:g}; {self._left} left"
        )
        if self.lost:
            text += f". That includes {count_of(self.lost, 'answer')} that only the chain shows"
        if self.unreadable:
            text += f", {self.unreadable} of unknown kind: a node with old blocks can tell which are tables"
        return text

    def fields(self) -> dict[str, object]:
        """Return the same as JSON values."""
        terms = {"file": self.offer.file, "budget": self.offer.budget, "questions": self.offer.questions}
        return terms | {
            "spent": self.spent,
            "left": self._left,
            "lost": self.lost,
            "unreadable": self.unreadable,
        }

    @property
    def _left(self) -> int:
        return max(0, self.offer.questions - self.spent)


def read_spending(database: Database, rules: Rules) -> PrivacyBudgetUsage | None:
    """Return what a data set's tables have spent, or None if it offers none."""
    if rules.tables is None:
        return None
    rows = spent_questions(database)
    lost = [each for each in rows if each.request]
    return PrivacyBudgetUsage(rules.tables, len(rows), len(lost), sum(each.question is None for each in lost))


def require_noise(offer: TableOffer) -> None:
    """Raise `DataError` unless OpenDP is installed, and confirms the epsilon of counts and of means."""
    for sensitivity in (1, 2 * WEIGHT):
        make_noise(sensitivity, offer.budget, offer.questions)


def announce_tables(rules: Rules, parent: Path | None) -> list[str]:
    """Return what an owner should read before publishing, or raise `DataError` if OpenDP is missing.

    The other data sets are those in the default place and in `parent`.
    """
    if (offer := rules.tables) is None:
        return []
    require_noise(offer)
    # The best guess of a reader who knows all other records, and first holds both cases equally likely.
    guess = 100 / (1 + math.exp(-offer.budget))
    lines = [
        f"tables: {count_of(offer.questions, 'question')} of epsilon {offer.epsilon:.3g} each. Noise moves a "
        f"count by at most {margin([1 / offer.epsilon], 0.95):,} in 95 % of the cells, and by "
        f"{margin([2 * WEIGHT / offer.epsilon], 0.95) / WEIGHT:,.1f} in a table with a mean",
        "after all of them, a reader who knows every other record guesses at best "
        f"{guess:.{0 if guess < 99 else 3}f} % of the time whether somebody is included; a coin gets 50 %",
    ]
    if offer.values:
        lines.append(
            "researchers can read [tables.values]: list only what your codebook allows, and no text that "
            "could show that a certain person is included"
        )
    # With `enclave`, scripts run in a miner's trusted hardware. With `review`, their results wait until the
    # owner releases them. Tables obey neither rule, which the owner might not expect.
    if rules.enclave or rules.review:
        lines.append("tables are made on this machine, and leave without review")
    return lines + _other_budgets(rules, parent)


def _other_budgets(rules: Rules, parent: Path | None) -> list[str]:
    lines = []
    for path in sorted({each.resolve() for each in (*find_folders(None), *find_folders(parent))}):
        try:
            folder = PrivateFolder.open(path)
            if folder.rules.tables is None:
                continue
            with closing(folder.database()) as database:
                spending = read_spending(database, folder.rules)
        except (DataError, OSError) as error:
            lines.append(f"  {path.name}: what it has spent is unknown: {error}")
            continue
        # An earlier attempt of this very command has made a folder that has spent nothing.
        if spending and (spending.spent or folder.rules != rules):
            lines.append(f"  {path.name}, in {path.parent}: {spending.describe()}")
    if not lines:
        return ["no other data set in this user's private folders offers tables"]
    return ["budgets add up for people who are in several data sets. These offer tables:", *lines]
