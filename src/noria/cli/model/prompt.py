"""One answer of a language model on this machine, printed as it is computed."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Final

from noria.batch.program import unit_report
from noria.batch.reporting import QUIET
from noria.batch.unit_io import STDIO
from noria.batch.units import UnitLimits, require_ok, run_unit
from noria.cli.run.display import TERMINAL, summary, writer
from noria.inference.engine.errors import InvalidRequest
from noria.inference.local_prompt import LocalPrompt, Sampling
from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.text import printable
from noria.work.units.receipts import Status
from noria.work.workers import Outcome, UnitFuture, WorkerPool

PROMPT_BYTES_MAX: Final = 4 << 20


def run_model(
    model: str, prompt: str, sampling: Sampling, output: Path | None, limits: UnitLimits, *, as_json: bool
) -> None:
    """Answer a prompt. Raise `UnitNotOk` if the fuel runs out first."""
    with bad_argument(InvalidRequest):
        local = LocalPrompt(model, _read_prompt() if prompt == STDIO else prompt, **sampling)
    unit = local.unit
    answer = local.answer
    name = local.installed.name
    is_live = output is None and not as_json

    def show(text: str) -> None:
        if is_live:
            print(printable(text) if sys.stdout.isatty() else text, end="", flush=True)

    def submit(pool: WorkerPool) -> UnitFuture[Outcome]:
        source = local.installed.source
        return pool.submit(
            source, unit.input, limits.fuel, on_output=lambda _, data, __: show(unit.feed(data))
        )

    with writer(output) as write:
        future = run_unit(name, submit, limits.seconds, QUIET if is_live else TERMINAL)
        outcome = future.result()
        if outcome.status == Status.OK:
            show(unit.finish(outcome.status, outcome.output, outcome.fuel))
            if output is not None:
                write(answer.text.encode())
    show("\n")
    if as_json:
        fields = {"answer": answer.text, "tokens": len(answer.tokens), "finish_reason": answer.finish_reason}
        print(json.dumps(unit_report(future, outcome, with_output=False) | fields))
    else:
        ending = summary(outcome.status, outcome.fuel, outcome.seconds)
        print(f"{ending}, {len(answer.tokens):,} tokens", file=sys.stderr)
    require_ok(name, outcome.status)


def _read_prompt() -> str:
    data = sys.stdin.buffer.read(PROMPT_BYTES_MAX + 1)
    if len(data) > PROMPT_BYTES_MAX:
        raise BadArgument(f"the prompt is longer than {PROMPT_BYTES_MAX:,} bytes: shorten it")
    try:
        return decode_text(data)
    except UndecodableText as error:
        raise BadArgument(f"the prompt, {error}") from None
