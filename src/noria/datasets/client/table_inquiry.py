"""One question for tables, checked against each data set's public file before anybody is paid."""

from __future__ import annotations

import math
import tempfile
import tomllib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from noria._core import Cells
from noria.datasets.client.inquiry import DataSet
from noria.datasets.errors import DataError
from noria.datasets.listing import TableOffer
from noria.datasets.tabulation.columns import SampleColumns, offered_columns
from noria.datasets.tabulation.counting import exact_integers
from noria.datasets.tabulation.labels import REST
from noria.datasets.tabulation.numbers import KINDS, NumberReader
from noria.datasets.tabulation.question import (
    TABLE_SCRIPT,
    BadQuestion,
    Grouping,
    MeanRange,
    TableQuestion,
    parse_question,
)
from noria.datasets.tabulation.results import NoisyTable
from noria.datasets.tabulation.rows import open_rows
from noria.datasets.wording import COMMAND, Wording
from noria.primitives.decoding import decode_text
from noria.primitives.types import Hash32

QUESTION_FILE_BYTES_MAX: Final = 64 << 10
CLIPPED_SHARE_MAX: Final = 0.1
"""Clipping a few outliers is the purpose of a range, so only a larger share earns a warning."""


@dataclass(frozen=True, slots=True)
class TableInquiry:
    """A table that a researcher wants from each of some data sets. `ScriptInquiry` is its counterpart."""

    data_sets: tuple[DataSet, ...]
    question: TableQuestion
    wording: Wording = COMMAND

    @property
    def script_hash(self) -> Hash32:
        """The hash that the sealed question names."""
        return TABLE_SCRIPT

    @property
    def arguments(self) -> dict[str, Any]:
        """The question's canonical values."""
        return self.question.arguments

    @property
    def title(self) -> str:
        """The question in a list of requests."""
        return f"table {self.question.text}"

    def count_samples(
        self, warn: Callable[[str], None], *, accept_unseen: bool = True
    ) -> dict[str, NoisyTable]:
        """Return the exact table of each sample by label.

        Raises
        ------
        BadQuestion
            If an owner would refuse the question. Without `accept_unseen`, also if a sample lacks one of its
            texts: a misspelt text would spend the budget on empty cells.
        """
        tables = {}
        for data_set in self.data_sets:
            try:
                tables[data_set.label] = self._count_sample(data_set, warn, accept_unseen)
            except DataError as error:
                raise BadQuestion(f"{data_set.prefix}{error}") from error
        return tables

    def _count_sample(
        self, data_set: DataSet, warn: Callable[[str], None], accept_unseen: bool
    ) -> NoisyTable:
        listing = data_set.listing
        offer = table_offer(data_set)
        sample = offered_columns(offer, listing.sample[offer.file])
        readers = sample.check(self.question, listing.result_bytes)
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, Path(offer.file).name)
            path.write_bytes(listing.sample[offer.file])
            for unseen in _unseen_texts(self.question, path, sample):
                if not accept_unseen:
                    remedy = f"correct it, or add {self.wording.accept_unseen} if only the records have it"
                    raise BadQuestion(f"{unseen}: {remedy}")
                warn(data_set.prefix + unseen)
            integers = exact_integers(self.question, path, sample)
            for doubt in (*_doubt_marks(readers, path, sample), *_doubt_ranges(self.question, path, sample)):
                warn(data_set.prefix + doubt)
        for column, reader in readers.items():
            for remark in _describe_reading(column, reader, sample.texts[column]):
                warn(data_set.prefix + remark)
        epsilons = {f"0x{listing.set.hex()}": offer.epsilon}
        return NoisyTable(self.question, tuple(integers), epsilons, is_sample=True)


def table_offer(data_set: DataSet) -> TableOffer:
    """Return the tables that a data set offers, or raise `BadQuestion`."""
    if not isinstance(offer := data_set.listing.tables, TableOffer):
        raise BadQuestion(
            f"the data set {data_set.listing.name} offers no tables: ask with a script, or ask its owner to "
            "publish it with the rule [tables]"
        )
    return offer


def read_question(source: Path | Mapping[str, object]) -> TableQuestion:
    """Return the question of a TOML file or of a dictionary with its content, or raise `BadQuestion`."""
    if isinstance(source, Mapping):
        return parse_question(source)
    try:
        if not source.is_file():
            raise BadQuestion("it is not a file: name the TOML file with the question")
        with source.open("rb") as file:
            data = file.read(QUESTION_FILE_BYTES_MAX + 1)
        if len(data) > QUESTION_FILE_BYTES_MAX:
            raise BadQuestion("it is too long for a question: name the TOML file with the question")
        return parse_question(tomllib.loads(decode_text(data)))
    except OSError as error:
        raise BadQuestion(f"cannot read {source}: {error.strerror}") from error
    except BadQuestion as error:
        raise BadQuestion(f"{source}: {error}") from error
    except (ValueError, RecursionError) as error:
        raise BadQuestion(
            f"{source} is not valid TOML in UTF-8 ({str(error)!a:.200}): write a line such as "
            'by = { sex = ["F", "M"] }'
        ) from error


def _unseen_texts(question: TableQuestion, path: Path, sample: SampleColumns) -> Iterator[str]:
    """Describe the texts that match nobody in the sample. The owner's own counting decides what matches."""
    for grouping in question.by:
        if not grouping.texts:
            continue
        *counts, _ = exact_integers(TableQuestion((grouping,)), path, sample)
        if unseen := [text for text, count in zip(grouping.texts, counts, strict=True) if not count]:
            yield (
                f"the sample's column {grouping.column!r:.40} lacks {_some(unseen)}, and has "
                f"{_some(sorted(sample.texts[grouping.column]))}"
            )


def _describe_reading(column: str, reader: NumberReader, texts: tuple[str, ...]) -> Iterator[str]:
    """Say what becomes of a column's cells that are no numbers, as far as the rules and the sample show."""
    if reader.meanings:
        rules = (
            f"{KINDS.get(key, repr(key)):.60}: {'the limit' if meaning == 'limit' else meaning}"
            for key, meaning in reader.meanings.items()
        )
        yield f"the owner's rules say how cells of {column!r:.40} count ({'; '.join(rules):.1000})"
    values = reader.read(Cells([texts]), 0)
    dropped = [
        text
        for text, value in zip(map(str.strip, texts), values, strict=True)
        if value is None and not reader.is_left_out_on_purpose(text) and reader.meaning_of(text) != "missing"
    ]
    if dropped:
        yield f"the sample's {column!r:.40} has {_some(dropped)}, and such cells count as missing"


def _some(texts: list[str]) -> str:
    return ", ".join(f"{text!r:.40}" for text in texts[:10]) + (" and more" if len(texts) > 10 else "")


def _doubt_marks(readers: Mapping[str, NumberReader], path: Path, sample: SampleColumns) -> Iterator[str]:
    """Describe the columns whose numbers depend on a decimal mark that the owner has not declared.

    The sample's other cells prove nothing, because they may have been invented with the same guess.
    """
    if sample.decimal:
        return
    with open_rows(path, list(sample.texts)) as rows:
        separator = rows.separator
    for column, reader in readers.items():
        if reader.has_usual_mark(separator):
            continue
        texts = sample.texts[column]
        values = reader.read(Cells([texts]), 0)
        others = reader.with_other_mark().read(Cells([texts]), 0)
        for text, value, other in zip(texts, values, others, strict=True):
            if value is not None and other not in (None, value):
                yield (
                    f"the owner has declared no decimal mark, so tables guess that {text!r:.40} in "
                    f"{column!r:.40} means {value:g}, and not {other:g}: ask the owner whether that is right"
                )
                break


def _doubt_ranges(question: TableQuestion, path: Path, sample: SampleColumns) -> Iterator[str]:
    """Describe the ranges that fit the sample badly. Such a question spends the budget on a wrong table."""

    def numbers(column: str) -> list[float]:
        values = sample.readers[column].read(Cells([sample.texts[column]]), 0)
        return [number for number in values if number is not None]

    for grouping in question.by:
        if not grouping.edges:
            continue
        values = numbers(grouping.column)
        if not any(_is_within(grouping, each) for each in values):
            yield f"no value of the sample's {grouping.column!r:.40} is within the edges: check their unit"
        elif max(values) == grouping.edges[-1]:
            yield (
                f"the sample's largest {grouping.column!r:.40}, {grouping.edges[-1]}, counts as {REST}, "
                "because an interval excludes its upper edge: raise that edge, or write codes as texts, "
                'such as ["0", "1"]'
            )
    if mean := question.mean:
        share = _clipped_share(mean, path, sample)
        if share > CLIPPED_SHARE_MAX:
            values = numbers(mean.column)
            yield (
                f"{share:.0%} of the sample's {mean.column!r:.40} are outside [{mean.low}, {mean.high}], and "
                f"would be clipped, which biases the mean: they run from {min(values):g} to {max(values):g}"
            )


def _clipped_share(mean: MeanRange, path: Path, sample: SampleColumns) -> float:
    """Return the share of the sample's people with a number whose number is outside the range."""
    within = Grouping(mean.column, edges=(mean.low, math.nextafter(mean.high, math.inf)))
    inside, _, outside, _ = exact_integers(TableQuestion((within,), mean), path, sample)
    return outside / (inside + outside) if outside else 0


def _is_within(grouping: Grouping, number: float) -> bool:
    return grouping.edges[0] <= number < grouping.edges[-1]
