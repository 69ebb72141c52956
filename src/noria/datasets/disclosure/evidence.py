"""Join what a result says with what the data holds of it."""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import filterfalse
from pathlib import Path
from typing import Final

from noria.datasets.disclosure.column_counts import ColumnCounts, count_columns
from noria.datasets.disclosure.columns import WORD, ColumnSummary
from noria.datasets.disclosure.contents import (
    SPAN,
    ResultContents,
    ResultLocation,
    ResultNumber,
    ResultString,
)
from noria.datasets.disclosure.groups import Label, LabelGroup, LabelGroupCounter
from noria.datasets.disclosure.phrases import (
    NUMBER,
    find_phrases,
    key_of,
    phrase_keys,
    split_label,
    split_words,
    text_key,
    value_of,
)
from noria.datasets.disclosure.question import ScriptHints
from noria.datasets.disclosure.roles import UNKNOWN, NumberRole, roles_of_name
from noria.datasets.disclosure.scanning import ScanPlan
from noria.datasets.person import DeclaredPerson
from noria.datasets.tables.forms import is_missing

FILTERS_MAX: Final = 16
SCALES: Final = (100, 1000, 10_000, 100_000)
"""The bases of percentages and rates."""

_CODE: Final = re.compile(r"[PQ]\d\d")
_PANDAS_LABELS: Final = frozenset(
    [
        "index",
        "count",
        "proportion",
        "mean",
        "std",
        "min",
        "25%",
        "50%",
        "75%",
        "max",
        "unique",
        "top",
        "freq",
    ]
)
"""Labels that pandas itself writes. They are not sought in columns that the script does not use."""


@dataclass(frozen=True, slots=True)
class DisclosureRisk:
    """One finding of the check: a place in the result, and the reason why it may describe a few records."""

    place: ResultLocation
    reason: str


def _may_be_word(key: str) -> bool:
    """Return whether a key is a word of more than three letters, or a code such as Q87."""
    return key.isalnum() and not key.isdigit() and len(key) > (3 if key.isalpha() else 2)


class DisclosureEvidence:
    """Everything that the rules consult: a result, the hints from its script, and the counts from the data.

    The constructor plans what to count, and then reads all of the data.
    """

    def __init__(
        self,
        contents: ResultContents,
        question: ScriptHints,
        data: Path,
        smallest_group: int,
        person: DeclaredPerson,
    ) -> None:
        self.contents = contents
        self.question = question
        self.smallest_group = smallest_group
        self.series = contents.series()
        self._matches: dict[str, list[tuple[int, int, str]]] = {}
        self._named: dict[str, list[ColumnSummary]] = {}
        self._search = self._plan()
        self.column_counts: ColumnCounts = count_columns(data, self._search, person)

    def is_small(self, count: float) -> bool:
        """Return whether so few records must not be described."""
        return 0 < count < self.smallest_group

    # These need only the result and the script, so the plan can use them.

    @cached_property
    def computed_numbers(self) -> list[ResultNumber]:
        """The numbers that the script has computed: no labels, arguments or constants."""
        return [each for each in self.contents.figures if not (each.is_label or self._repeats_input(each))]

    def _repeats_input(self, figure: ResultNumber) -> bool:
        """Return whether a number only repeats an argument, or a constant of the script."""
        question = self.question
        if figure.place.path and (str(figure.place.path[-1]), figure.key) in question.repeated_inputs:
            return True
        if not figure.source or figure.source == figure.text:
            return False
        before = figure.source[: figure.span[1]][-80:].split()
        if figure.source in question.names or text_key(" ".join(before[-2:])) in question.phrases:
            return "Call" in question.names
        is_argument = figure.key in map(key_of, question.arguments.values())
        return is_argument and NumberRole.COUNT not in roles_of_name(figure.place.names[-1], is_whole=True)

    @cached_property
    def own_numbers(self) -> set[str]:
        """The keys of the numeric labels that the script has made up, such as bands and months."""
        question = self.question
        # Multiples of five are usually bands. Large ones may be postcodes, unless the script computes bands
        # with `//`.
        limit = math.inf if "FloorDiv" in question.names else 1000
        found = set()
        for (_, is_label), figures in self.series.items():
            values = {figure.value for figure in figures}
            if not is_label:
                continue
            are_bands = len(values) > 1 and all(value % 5 == 0 and value <= limit for value in values)
            are_ranks = question.numbers_groups and all(0 <= value <= 60 for value in values)
            found |= {each.key for each in figures if are_bands or are_ranks or each.key in question.phrases}
        return found

    @cached_property
    def filters(self) -> frozenset[Label]:
        """The values by which the question may select records."""
        question = self.question
        found = [
            (name, key_of(value)) for name, value in question.arguments.items() if isinstance(value, str)
        ]
        found += [(each.column, key_of(each.value)) for each in question.conditions if each.sign == "=="]
        return frozenset(found[:FILTERS_MAX])

    def labels(self, place: ResultLocation) -> frozenset[Label]:
        """Return the values that the records behind this place may share."""
        labels = {(name, key_of(piece)) for name, text in place.labels for piece in split_label(text)}
        return frozenset((name, key) for name, key in labels if name or key not in self.own_numbers)

    def scales(self, figure: ResultNumber) -> list[int]:
        """Return the bases of which a number could be a share, such as 100 for a percentage."""
        words = {word for name in figure.place.names for word in split_words(name)}
        if words & {"%", "percent", "percentage", "pct"}:
            return [1, 100]
        return [1, *(scale for scale in SCALES if key_of(scale) in self.question.phrases)]

    def is_exact(self, figure: ResultNumber) -> bool:
        """Return whether a number seems unrounded, so that it means something if it equals a cell.

        A script that rounds gives numbers with as few digits as cells have. Such a number counts as exact
        only if the others of its series have so many more digits that chance does not explain its shortness.
        """
        return not self.question.rounds or self._chances[figure.place.series] < figure.step / 20

    @cached_property
    def _chances(self) -> dict[tuple[str | int, ...], float]:
        """The finest step of each series, times its length."""
        steps = defaultdict(list)
        for figure in self.computed_numbers:
            steps[figure.place.series].append(figure.step)
        return {series: min(some) * len(some) for series, some in steps.items()}

    def _plan(self) -> ScanPlan:
        """Collect the phrases, numbers, dates and groups that the pass over the data must count."""
        contents = self.contents
        question = self.question
        texts = {text: phrase_keys(text) for text in {each.text for each in contents.texts}}
        names = set[str]().union(*texts.values())
        search = ScanPlan(
            self.smallest_group,
            lambda name: question.mentions(name) or text_key(name) in names,
            LabelGroupCounter(self.smallest_group),
            cuts=question.cuts,
        )
        # A column of text can hold digits too.
        texts |= {each.text: {each.text} for each in contents.figures if each.source and each.text.isdigit()}
        for text, phrases in texts.items():
            keys = set(filterfalse(is_missing, phrases))
            search.phrases |= keys
            if text not in _PANDAS_LABELS:
                search.unmatched.add(text, keys - question.phrases)
        selected = {key for _, key in self.filters}
        for value in {value for selection in question.selections for value in selection.values}:
            selected |= {key_of(value), text_key(value)}
        search.words = set(filter(_may_be_word, search.unmatched.phrases | selected))
        for figure in contents.figures:
            name = "" if figure.is_label or not figure.place.names else figure.place.names[-1]
            search.numbers[text_key(name)].add(figure.value)
        for wanted in map(value_of, selected):
            if isinstance(wanted, float):
                search.numbers[""].add(wanted)
            elif not is_missing(wanted):
                search.phrases.add(wanted)
        search.needs_numbers = bool(search.numbers or contents.flags or question.conditions)
        search.dates = {each.text[:10] for each in contents.dates}
        for figure in contents.figures:
            # Such a label or extreme may be a year, so it is sought in the columns of dates too.
            if 1850 <= figure.value <= 2150 and (
                figure.is_label or NumberRole.PICK in self._any_roles(figure)
            ):
                search.dates.add(figure.key)
        for labels, enough in self._list_groups():
            search.groups.watch(labels, enough)
        return search

    def _any_roles(self, figure: ResultNumber) -> NumberRole:
        """Return the roles that `roles` could give, whatever the columns are called."""
        roles = self.question.roles or ~UNKNOWN
        for name in figure.place.names:
            roles |= roles_of_name(name, is_whole=False)
        return roles

    def _may_be_only_pick(self, figure: ResultNumber) -> bool:
        named = (roles_of_name(name, is_whole=False) for name in figure.place.names)
        return NumberRole.PICK in (self.question.roles & ~NumberRole.COUNT, *named)

    def _list_groups(self) -> Iterator[tuple[frozenset[Label], float]]:
        """Yield each set of labels that a rule may ask about, with the number of rows to count."""
        yield self.filters, self.smallest_group
        for label in self.filters:
            yield frozenset([label]), self.smallest_group
        for place in self.contents.flags:
            yield self.labels(place), self.smallest_group
            yield self.labels(place) | self.filters, self.smallest_group
        for figure in self.computed_numbers:
            if figure.text == "0":
                continue
            roles = self._any_roles(figure)
            labels = self.labels(figure.place)
            enough = float(self.smallest_group)
            shares = [figure.value / scale for scale in self.scales(figure) if 0 < figure.value / scale < 1]
            if shares and roles & (NumberRole.SHARE | NumberRole.MEAN):
                # A share p stands for a small count in any group of fewer than smallest_group / p rows, so
                # the group's size must be exact up to there.
                enough /= min(shares[0], 1 - shares[0])
            yield labels, enough
            yield labels | self.filters, enough
            if self._may_be_only_pick(figure) or (NumberRole.MEAN in roles and self.is_exact(figure)):
                yield labels | {("", figure.key)}, self.smallest_group

    # These need the counts from the data.

    def group(self, labels: frozenset[Label]) -> LabelGroup:
        """Return the records with these labels, if they were counted, or else an empty group."""
        return self._search.groups.groups.get(labels) or LabelGroup(0)

    @cached_property
    def places(self) -> list[ResultLocation]:
        """The places that disclose something. A 0 is left out, because it often replaces a small count."""
        places = [
            figure.place for figure in self.computed_numbers if figure.text != "0"
        ] + self.contents.flags
        texts = [each.text for each in self.contents.texts if each.text not in self.question.names]
        keys = {key for text in texts for _, _, key in self.matches(text)}
        has_cells = bool(keys - self.question.phrases - self.column_keys.keys())
        return [*places, ResultLocation()] if has_cells or self.contents.dates else places

    @cached_property
    def _holders(self) -> dict[str, list[ColumnSummary]]:
        found = defaultdict(list)
        for column in self.column_counts.columns.values():
            for key in {key.removeprefix(WORD) for key in column.holders}:
                found[key].append(column)
        return found

    @cached_property
    def column_keys(self) -> dict[str, ColumnSummary]:
        """The columns by the keys of their names."""
        return {text_key(name): column for name, column in self.column_counts.columns.items()}

    @cached_property
    def rows(self) -> int:
        """The rows of all tables."""
        return sum(self.column_counts.rows)

    def commonest(self, key: str) -> ColumnSummary | None:
        """Return the column with the most records of a value, first among the groupers and the used ones."""
        groupers = self.question.groupers
        return max(
            self._holders.get(key, ()),
            key=lambda each: (each.name in groupers, each.is_used, each.count(key)),
            default=None,
        )

    def matches(self, text: str) -> list[tuple[int, int, str]]:
        """Return the phrases of a text that are cells or columns, and no part of a longer one."""
        if text not in self._matches:
            found = [
                each for each in find_phrases(text) if each[2] in self._holders or each[2] in self.column_keys
            ]
            longest = self._matches.setdefault(text, [])
            for match in sorted(found, key=lambda each: (each[0], -each[1], each[2])):
                if not longest or match[1] > longest[-1][1]:
                    longest.append(match)
        return self._matches[text]

    def is_in_cell(self, figure: ResultNumber) -> bool:
        """Return whether a number is part of a category or a column's name, as in "Type 2 diabetes"."""
        start, end = figure.span
        return any(first <= start and end <= last for first, last, _ in self.matches(figure.source))

    def number_columns(self, place: ResultLocation) -> list[ColumnSummary]:
        """Return the columns from which a number may come: those that its names mention, or all in use."""
        for name in reversed(place.names):
            if name not in self._named:
                named = (self.column_keys.get(key) for _, _, key in self.matches(name))
                self._named[name] = [column for column in named if column and column.has_numbers]
            if self._named[name]:
                return self._named[name]
        return self._number_columns

    @cached_property
    def _number_columns(self) -> list[ColumnSummary]:
        return [column for column in self.column_counts.columns.values() if column.has_numbers]

    def _own_words(self, name: str) -> str | None:
        """Return a name without its categories and columns, or None if nothing else is in it."""
        if NUMBER.fullmatch(name):
            return None
        matches = self.matches(name)
        for start, end, key in reversed(matches):
            column = self.commonest(key)
            if key in self.column_keys or (column and column.is_used):
                name = f"{name[:start]} {name[end:]}"
        return name if any(map(str.isalnum, name)) or not matches else None

    def named_roles(self, item: ResultNumber | ResultString) -> NumberRole:
        """Return the roles that the nearest name with a known word, such as ``mean``, gives a value."""
        names = [words for name in item.place.names if (words := self._own_words(name)) is not None]
        is_whole = isinstance(item, ResultNumber) and item.value.is_integer()
        if isinstance(item, ResultNumber) and item.text.isdigit() and NumberRole.COUNT in self.question.roles:
            # The counts behind a statistic often stand somewhere below its name.
            names = names[-1:]
        if NumberRole.QUANTILE not in self.question.roles:
            # Q87 and P25 look like quantiles, but are also codes of diagnoses.
            names = [name for name in names if not _CODE.fullmatch(name)]
        if NumberRole.PICK in self.question.roles and NumberRole.QUANTILE not in self.question.roles:
            names = ["range" if name == SPAN else name for name in names]
        return next(
            filter(None, (roles_of_name(name, is_whole=is_whole) for name in reversed(names))), UNKNOWN
        )

    def roles(self, figure: ResultNumber) -> NumberRole:
        """Return what a number may be. `UNKNOWN` may be anything."""
        roles = self.named_roles(figure)
        if not roles:
            roles = self.question.roles
            return roles if self._looks_counted(figure) else roles & ~NumberRole.COUNT
        if (
            roles == NumberRole.PICK
            and self._own_words(figure.place.names[-1]) is None
            and figure.text.isdigit()
        ):
            # Under a category, the number may be a count ("the commonest diagnoses") as well as one record's
            # value ("the oldest patient of each sex").
            return roles | self.question.roles & NumberRole.COUNT
        return roles

    def may_count(self, figure: ResultNumber) -> bool:
        """Return whether a number may be a count of records."""
        roles = self.roles(figure)
        is_possible = figure.value.is_integer() and figure.value >= 0 and not self.is_in_cell(figure)
        return is_possible and (NumberRole.COUNT in roles if roles else self._looks_counted(figure))

    def _looks_counted(self, figure: ResultNumber) -> bool:
        if not figure.value.is_integer():
            return False
        if figure.text.isdigit():
            return True
        # The diagonal of a table of correlations holds 1.0, which counts nothing.
        if figure.value == 1 and not self.question.names.isdisjoint(("corr", "corrcoef")):
            return False
        # A 5.0 beside a fraction of similar size, such as 5.2, is a mean that happens to be whole.
        return math.frexp(figure.value)[1] not in self._fraction_sizes[figure.place.series]

    @cached_property
    def _fraction_sizes(self) -> dict[tuple[str | int, ...], set[int]]:
        """The binary exponents near those of the fractions in each series."""
        found: dict[tuple[str | int, ...], set[int]] = defaultdict(set)
        for figure in self.computed_numbers:
            if not figure.value.is_integer():
                found[figure.place.series] |= {math.frexp(figure.value * near)[1] for near in (0.8, 1, 1.25)}
        return found
