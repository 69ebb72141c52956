"""SmolLM2 in the sandbox beside llama.cpp, on one core.

With `--large`, the first run downloads 3.4 GB. On processors with AMX, llama.cpp can crash on a prompt.

Noria runs whole units in the sandbox, including sampling and hashing, but no second miner checks them. It
takes turns with llama.cpp, with a prompt of 200 tokens, and times are medians. llama.cpp runs with and
without flash attention, and the better rate counts. Both quantise the maker's weights.

Perplexity covers 510 tokens of Python's documentation, each with at least 256 tokens of context. The
prediction that follows a text's very first token is much less precise, because that token's activations are
huge. Only a prompt of one token uses it.

The rows for a first token use a gateway, two miners and all cores. Their baseline computes the whole prompt,
without a network. Single questions share three tokens, which the miners reuse. In the conversation, each
answer has 32 tokens.
"""

from __future__ import annotations

import argparse
import functools
import math
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from pydoc_data.topics import topics
from typing import Final

import numpy as np

from benchmarks.baselines.inference_peer import LlamaCpp
from benchmarks.baselines.peers import PeerMissing
from benchmarks.first_token import first_token_seconds, tenth_turn
from benchmarks.report import publish
from benchmarks.targets import Row, target_table, verdict
from noria import _core
from noria.inference.engine.answer import Answer
from noria.inference.engine.language_model import LanguageModel
from noria.inference.engine.units import AnswerUnit, CheckUnit
from noria.inference.models.builtin import BUILT_IN, resolve_model
from noria.inference.models.download import download
from noria.inference.models.importer import read_source
from noria.inference.models.store import ModelStore
from tests.inference.gguf_copy import write_gguf

TEXT: Final = " ".join(" ".join(topics[name] for name in ("execmodel", "objects")).split())
CHUNK_TOKENS: Final = 512
PARTS: Final = ("speed", "perplexity", "check", "network", "conversation")
LARGE_PARTS: Final = ("speed", "perplexity", "check", "conversation")
FORMATS: Final = ("Q8_0", "Q4_1", "Q4_0")
"""The first is about as precise as Noria's format. The others are less precise, but can be faster."""


class Benchmark:
    """Each of `PARTS` is a method that returns rows."""

    def __init__(self, scratch: Path, name: str, *, quick: bool) -> None:
        self.scratch, self.quick = scratch, quick
        self.installed = resolve_model(name, ModelStore())
        self.original = download(BUILT_IN[name])
        self.model = LanguageModel.open(self.installed)
        self.program = _core.Sandbox(scratch / "cache").load(
            self.installed.module(), blobs=self.installed.folder
        )
        self.tokens = self.model.tokeniser.encode(TEXT)
        self.gguf = functools.cache(lambda kind: write_gguf(self.original, scratch / f"{kind}.gguf", kind))
        self.notes: list[str] = []

    def answer(self, prompt_tokens: int, new_tokens: int) -> tuple[Answer, list[float], int]:
        """Return an answer, the seconds until each of its tokens, and its fuel."""
        request = self.model.request(self.tokens[:prompt_tokens], max_tokens=new_tokens, ignore_end=True)
        answer = Answer(self.model, request)
        unit, moments, begin = AnswerUnit(answer), [], time.perf_counter()
        outcome = self.program.run(
            unit.input, unit.fuel_limit, on_output=lambda *_: moments.append(time.perf_counter() - begin)
        )
        unit.finish(outcome.status, outcome.output, outcome.fuel)
        assert len(moments) == new_tokens
        return answer, moments, outcome.fuel

    def rates(self, prompt: int, new: int, rounds: int, **peer_options: int) -> np.ndarray:
        """Return the prompt's and the new tokens per second, by kind of token, side and round.

        Noria is the first side. Each of `FORMATS` follows, without and with flash attention.
        """
        peers = [
            LlamaCpp(self.gguf(kind), flash_attn=is_on, **peer_options)
            for kind in FORMATS
            for is_on in (False, True)
        ]
        self.notes.append(f"Noria's kernel is `{_core.model_kernels()[-1]}`; llama.cpp is {peers[0].build}.")
        found = []
        self.answer(1, 1)
        for _ in range(rounds):
            _, moments, _ = self.answer(prompt, new)
            ours = prompt / moments[0], (new - 1) / (moments[-1] - moments[0])
            found.append([ours, *(peer.rates(self.tokens[:prompt], new) for peer in peers)])
        return np.transpose(found)

    def speed(self) -> list[Row]:
        medians = np.median(self.rates(200, 33, 1 if self.quick else 5), axis=2)
        rows = []
        for name, (ours, *others) in zip(("prompt", "new"), medians, strict=True):
            for kind, theirs in zip(FORMATS, map(max, others[::2], others[1::2]), strict=True):
                cells = f"{ours:.1f}", f"llama.cpp, {kind}", f"{theirs:.1f}", f"{ours / theirs:.2f} ×"
                title = f"unchecked {name} tokens per second, against {kind}"
                rows.append(Row(title, *cells, "≥ 1.3 ×", ours >= 1.3 * theirs))
        return rows

    def perplexity(self) -> list[Row]:
        count = 1 if self.quick else 2
        chunks = [self.tokens[index * CHUNK_TOKENS :][:CHUNK_TOKENS] for index in range(count)]

        def measure(losses: Callable[[list[int]], list[float]]) -> float:
            return math.exp(
                statistics.fmean(x for chunk in chunks for x in losses(chunk)[CHUNK_TOKENS // 2 :])
            )

        ours = measure(functools.partial(_core.model_losses, self.installed.model_path))
        baselines = [
            ("float32", measure(read_source(self.original).float_losses), 1.01),
            ("llama.cpp, Q8_0", measure(LlamaCpp(self.gguf("Q8_0"), logits_all=True).losses), 1.02),
        ]
        rows = []
        for name, theirs, target in baselines:
            cells = f"{ours:.2f}", name, f"{theirs:.2f}", f"{ours / theirs:.3f} ×"
            rows.append(Row("perplexity", *cells, f"≤ {target} ×", ours <= target * theirs))
        return rows

    def check(self) -> list[Row]:
        answers, checks = [], []
        for _ in range(1 if self.quick else 2):
            answer, moments, fuel = self.answer(50, 400)
            unit, begin = CheckUnit(answer), time.perf_counter()
            outcome = self.program.run(unit.input, unit.fuel_limit)
            checks.append(time.perf_counter() - begin)
            answers.append(moments[-1])
            assert unit.agrees(outcome.status, outcome.output)
        checking, answering = statistics.median(checks), statistics.median(answers)
        self.notes.append(
            f"The check costs {outcome.fuel / fuel:.2f} of the answer's fuel. One fuel takes "
            f"{1e9 * answering / fuel:.3f} ns in the answer "
            f"and {1e9 * checking / outcome.fuel:.3f} ns in the check."
        )
        cells = f"{checking:.2f} s", "its answer", f"{answering:.2f} s", f"{checking / answering:.2f} ×"
        return [Row("check of 50 prompt and 400 new tokens", *cells, "≤ 0.3 ×", checking <= 0.3 * answering)]

    def network(self) -> list[Row]:
        remote, local = (1000 * x for x in first_token_seconds(self.installed, 3 if self.quick else 15))
        cells = f"{remote:.0f} ms", "a local worker", f"{local:.0f} ms", f"{remote - local:+.0f} ms"
        return [Row("first token through the network", *cells, "≤ +50 ms", remote - local <= 50)]

    def conversation(self) -> list[Row]:
        reused, fresh, tokens = tenth_turn(self.installed, 1 if self.quick else 3)
        cells = (
            f"{reused:.2f} s",
            "a local worker without a cache",
            f"{fresh:.2f} s",
            f"{fresh / reused:.1f} ×",
        )
        return [
            Row(f"first token of the tenth turn, after {tokens} tokens", *cells, "≥ 3 ×", fresh >= 3 * reused)
        ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="fewer rounds and less text")
    parser.add_argument("--large", action="store_true", help="1.7 billion weights instead of 135 million")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    choice.add_argument("--only", choices=PARTS, nargs="+")
    options = parser.parse_args()
    name, parts = ("smollm2-1.7b", LARGE_PARTS) if options.large else ("smollm2", PARTS)
    cores = os.sched_getaffinity(0)
    rows: list[Row] = []
    with tempfile.TemporaryDirectory() as scratch:
        benchmark = Benchmark(Path(scratch), name, quick=options.quick)
        for part in options.only or parts:
            print(part, file=sys.stderr)
            os.sched_setaffinity(0, cores if part in ("network", "conversation") else {max(cores)})
            try:
                rows += getattr(benchmark, part)()
            except PeerMissing as error:
                raise SystemExit(str(error)) from None
    tables = [target_table(BUILT_IN[name].repository.partition("/")[2], rows)]
    notes = [" ".join(benchmark.notes), verdict(rows)]
    if options.large:
        publish("inference-large", tables, notes, record=options.record)
    else:
        publish("inference", tables, notes, record=options.record)


if __name__ == "__main__":
    main()
