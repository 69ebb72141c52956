"""The costs of confidential jobs with simulated enclaves, each beside its baseline.

    python -m benchmarks.compute.confidential [--quick] [--record] [--only quotes|calls|sealing|kernels|gas]

Noria and the baseline take turns, so noise affects both. `make bench` installs the dcap-qvl wheel; the
benchmark skips the quotes if it is missing. The first run compiles the Python runtime for enclaves.

The baseline for sealing is the locked `cryptography`, which is not its newest release.
"""

from __future__ import annotations

import argparse
import itertools
import os
import statistics
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from importlib.metadata import version
from importlib.util import find_spec
from typing import Final

from cryptography.hazmat.primitives.ciphers.aead import AESGCMSIV

from benchmarks.compute.market import WORKERS, network
from benchmarks.compute.overhead import FUEL, KERNELS
from benchmarks.kernels.build import UNITS
from benchmarks.registration_gas import register_gas
from benchmarks.report import publish
from benchmarks.targets import Row, take_turns, target_table, verdict
from benchmarks.tasks import trivial
from noria import EnclaveRule, Executor, _core
from noria.work.units.receipts import Status
from noria.work.units.sealing import JobKey
from tests.attestation.vectors import SAMPLES, sample

QUOTE_TARGET: Final = 1.1
CALL_TARGET_MILLISECONDS: Final = 0.5
SEALING_TARGET: Final = 1.2
KERNEL_TARGET: Final = 1.5
GAS_TARGET: Final = 700_000


def ratio_row(name: str, baseline: str, milliseconds: list[float], target: float | None) -> Row:
    ours, theirs = milliseconds
    goal, is_met = ("", True) if target is None else (f"≤ {target} ×", ours <= target * theirs)
    return Row(name, f"{ours:.2f} ms", baseline, f"{theirs:.2f} ms", f"{ours / theirs:.2f} ×", goal, is_met)


def quotes(scale: int) -> Iterator[Row]:
    if find_spec("dcap_qvl") is None:
        yield Row("verify a quote", "skipped", "dcap-qvl", "not installed", "", "", False)
        return
    import dcap_qvl

    for kind in ("sgx", "tdx"):
        case = sample(f"{kind}_quote")
        text = (SAMPLES / f"{kind}_quote_collateral.json").read_text()
        collateral = dcap_qvl.QuoteCollateralV3.from_json(text)
        policy = dcap_qvl.QuotePolicy.claims_only(case.at)
        wheel = partial(dcap_qvl.QuoteVerifier().verify_with_policy, case.quote, collateral, case.at, policy)
        times = take_turns(100 * scale, case.verify, wheel)
        yield ratio_row(
            f"verify a real {kind.upper()} quote", f"dcap-qvl {version('dcap-qvl')}", times, QUOTE_TARGET
        )


def calls(scale: int) -> Iterator[Row]:
    numbers = itertools.count()

    def call(executor: Executor) -> None:
        number = next(numbers)
        assert executor.submit(trivial, number).result() == number + 1

    with network(WORKERS, "--enclaves") as folder:
        start = partial(Executor, "20 NOR", node=folder, replicas=1, miners=1, progress=False)
        with start(confidential=EnclaveRule(simulated=True)) as confidential, start() as ordinary:
            ours, theirs = take_turns(30 * scale, partial(call, confidential), partial(call, ordinary))
    yield Row(
        "warm confidential call",
        f"{ours:.2f} ms",
        "`Executor(replicas=1)`",
        f"{theirs:.2f} ms",
        f"{ours - theirs:+.2f} ms",
        f"≤ +{CALL_TARGET_MILLISECONDS} ms",
        ours - theirs <= CALL_TARGET_MILLISECONDS,
    )


def sealing(scale: int) -> Iterator[Row]:
    data = os.urandom(16 << 20)
    encrypt = partial(AESGCMSIV(os.urandom(32)).encrypt, bytes(12), data, bytes(32))
    times = take_turns(3 * scale, partial(JobKey.generate().seal_unit, [data], FUEL), encrypt)
    yield ratio_row("seal 16 MiB", f"cryptography {version('cryptography')}", times, SEALING_TARGET)


def kernels(scale: int) -> Iterator[Row]:
    times = {}
    with tempfile.TemporaryDirectory() as cache:
        programs = [_core.Sandbox(cache, engine).load(UNITS.read_bytes()) for engine in ("sgx", "wasmtime")]
        for number, kernel in enumerate(KERNELS):
            runs = [partial(program.run, bytes([number, 1]), FUEL) for program in programs]
            ours, theirs = (run() for run in runs)
            if (ours.status, ours.output, ours.fuel) != (Status.OK, theirs.output, theirs.fuel):
                raise SystemExit(f"{kernel} failed, or the engines disagree")
            times[kernel] = take_turns(scale, *runs)
    means = [statistics.geometric_mean(column) for column in zip(*times.values(), strict=True)]
    yield ratio_row("seven kernels with the SGX settings, geometric mean", "`wasmtime`", means, KERNEL_TARGET)
    worst = max(times, key=lambda kernel: times[kernel][0] / times[kernel][1])
    yield ratio_row(f"the worst of them: {worst}", "`wasmtime`", times[worst], None)


def gas(_scale: int) -> Iterator[Row]:
    used, target = register_gas(), f"≤ {GAS_TARGET:,}"
    yield Row(
        "register an enclave", f"{used:,} gas", "Automata", "4–5 million", "", target, used <= GAS_TARGET
    )


def main() -> None:
    parts = {part.__name__: part for part in (quotes, calls, sealing, kernels, gas)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="a tenth of the rounds")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    choice.add_argument("--only", choices=parts)
    options = parser.parse_args()
    rows: list[Row] = []
    for name in [options.only] if options.only else parts:
        print(name, file=sys.stderr)
        rows += parts[name](1 if options.quick else 10)
    notes = [
        "Times are medians. The enclaves are simulated, so the times omit memory encryption and enclave "
        "transitions. Automata's gas is its published figure for verification in Solidity, and was not "
        "measured here. With a zero-knowledge proof made off chain, it needs about a tenth of that.",
        verdict(rows),
    ]
    table = target_table("Simulated enclaves", rows)
    publish("confidential", [table], notes, record=options.record)


if __name__ == "__main__":
    main()
