"""The warnings about a script and its arguments, most of which need no run."""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from typing import Final

from noria.datasets.arguments import named_texts, split_choices
from noria.datasets.trials.readings import describe_rewriting, find_doubts
from noria.datasets.trials.runs import TrialRunner
from noria.datasets.trials.spellings import ArgumentSpelling
from noria.functions.capture.analysis.warnings import SEEDERS, callee, name_of
from noria.functions.capture.versions import compare_unobserved, version_warnings
from noria.primitives.decoding import decode_text
from noria.primitives.syntax import parse_quietly

SEED_OPTIONS: Final = frozenset({"seed", "random_state", "rng"})


def read_lists(texts: Iterable[str]) -> dict[str, list[ArgumentSpelling]]:
    """Read strings such as ``min_age=18,40``, or raise `DataError`."""
    return {name: list(map(ArgumentSpelling.read, items)) for name, items in split_choices(texts).items()}


def doubts_before_asking(script: bytes, texts: Iterable[str]) -> list[str]:
    """Return why the answer to such arguments may be wrong, whatever release of Noria the owner has."""
    spellings = _read_arguments(texts)
    doubts = [describe_rewriting(name, each) for name, each in spellings.items() if each.is_rewritten]
    doubts += _commas(spellings)
    return doubts + version_doubts(script)


def version_doubts(script: bytes) -> list[str]:
    """Name the researcher's libraries that differ from the sandbox's. An owner's have no part in a result."""
    return version_warnings(compare_unobserved(decode_text(script, is_lossy=True)))


def doubts_after_trying(trials: TrialRunner, texts: Iterable[str]) -> list[str]:
    """Return why the result of such arguments may be wrong. This tries their other readings."""
    spellings = _read_arguments(texts)
    question = {name: each.value for name, each in spellings.items()}
    doubts = find_doubts(trials, {name: [each] for name, each in spellings.items()}, [question])
    return [*_commas(spellings), *(each.text for each in doubts)]


def seeding_warning(script: bytes) -> str | None:
    """Warn if a script chooses its own seed, because noise that the researcher can repeat hides nothing."""
    nodes = ast.walk(parse_quietly(script))
    lines = [node.lineno for node in nodes if isinstance(node, ast.Call) and _has_known_seed(node)]
    if not lines:
        return None
    return (
        f"line {min(lines)} seeds the random numbers, and the researcher knows every constant, value and "
        "clock reading of a run. Noise from such a seed protects nothing, since it can be subtracted: if the "
        "script adds noise, have the seed removed"
    )


def _read_arguments(texts: Iterable[str]) -> dict[str, ArgumentSpelling]:
    return {name: ArgumentSpelling.read(text) for name, text in named_texts(texts).items()}


def _commas(spellings: dict[str, ArgumentSpelling]) -> Iterator[str]:
    for name, each in spellings.items():
        if each.has_comma:
            yield (
                f"the script gets {name}={each.typed} as one text: write a number like 1000 or 1.5, a list "
                f"like '{name}=[1,5]', or text like '{name}=\"{each.typed}\"'"
            )


def _has_known_seed(call: ast.Call) -> bool:
    if callee(call) in SEEDERS:
        return any(map(_is_known, (*call.args, *(each.value for each in call.keywords))))
    return any(_is_known(each.value) for each in call.keywords if each.arg in SEED_OPTIONS)


def _is_known(seed: ast.expr) -> bool:
    """Whether a seed is neither absent, nor a generator, nor drawn from the data set's secret numbers."""
    if isinstance(seed, ast.Constant):
        return seed.value is not None
    secret = {"secrets", "urandom", "SystemRandom", "randbits", "token_bytes", "rng", *SEEDERS} - {"seed"}
    return secret.isdisjoint(map(name_of, ast.walk(seed)))
