"""Short calls through each entrance, beside the tool that its user would otherwise run.

    python -m benchmarks.compute.entrances [--quick] [--record] [--local-network] [--only TABLE ...]

It needs `apt install bubblewrap parallel` and `pip install joblib ".[snakemake]"`.

Noria has a group of two machines with one core each, whose calls see the project. `--local-network` uses
`noria network up` instead, where calls see no project and Snakemake cannot run. A peer has two processes.
Both sides have the normal priority, since a miner's default lets any other program delay its calls.

A time is that of a whole process in a new folder, with a new job. A call sums 20,000 numbers, a line runs
`echo`, and a rule writes a file with `echo`. The sides take turns, and all their results are checked. An
untimed run of one call comes first, which caches the bytecode.

- `targets`: The medians of three rounds. For the last row, the command runs twice at a terminal, so that its
  second run adopts the job of the first.
- `few`: 20 calls, also in three rounds.
- `many`: 50,000 calls, in one round. Snakemake gets 1,000 rules. This table takes about an hour.
- `unequal`: 400 calls, in one round. Every fiftieth sums a thousand times as many numbers, or sleeps for half
  a second if it is a line or a rule.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import PeerMissing
from benchmarks.compute.market import network
from benchmarks.compute.native import MINERS, need_modules, need_program
from benchmarks.compute.workloads import row
from benchmarks.report import publish
from benchmarks.targets import Row, alternate, stays_within, target_table, verdict
from tests.cli.network.computers import LOCAL, Computer, line_with

LIMIT_SECONDS: Final = 3_600
BUDGET: Final = "20 NOR"
"""The default of a verified job would not pay for 50,000 calls."""
LONG_EVERY: Final = 50
NORIA: Final = str(Path(sys.executable).with_name("noria"))

PROGRAM: Final = """
def work(size):
    return sum(range(size))

if __name__ == "__main__":
    sizes = [int(line) for line in open("items.txt")]
{body}
    assert sorted(results) == sorted(size * (size - 1) // 2 for size in sizes)
"""
POOL: Final = """
    import {module}
    with {module}.Pool({options}) as pool:
        results = {calls}
"""
POOL_CALLS: Final = {
    "map": "pool.map(work, sizes)",
    "imap": "list(pool.imap(work, iter(sizes)))",
    "imap_unordered": "list(pool.imap_unordered(work, sizes))",
    "apply_async": "[each.get() for each in [pool.apply_async(work, (size,)) for size in sizes]]",
}
JOBLIB: Final = """
    import joblib{imports}
    with joblib.parallel_config({options}):
        results = joblib.Parallel(n_jobs=-1)(joblib.delayed(work)(size) for size in sizes)
"""
SNAKEFILE: Final = """
PAUSES = open("items.txt").read().split()

rule all:
    input: expand("out/{number}", number=range(len(PAUSES)))

rule work:
    output: "out/{number}"
    params: pause=lambda wildcards: PAUSES[int(wildcards.number)]
    shell: "test {params.pause} = 0 || sleep {params.pause}; echo {wildcards.number} > {output}"
"""


@dataclass(frozen=True)
class Side:
    """A command, the files that it needs, and the check of its folder and its output."""

    words: Sequence[str]
    files: dict[str, str]
    check: Callable[[Path, str], bool] = lambda _folder, _output: True

    def seconds(self, variables: dict[str, str]) -> float:
        with tempfile.TemporaryDirectory() as name:
            return self.seconds_in(Path(name), variables, subprocess.PIPE)

    def seconds_in(self, folder: Path, variables: dict[str, str], errors: int) -> float:
        (folder / "out").mkdir(parents=True, exist_ok=True)
        for name, text in self.files.items():
            (folder / name).write_text(text)
        begin = time.perf_counter()
        done = subprocess.run(
            self.words,
            cwd=folder,
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            text=True,
            timeout=LIMIT_SECONDS,
            check=False,
        )
        seconds = time.perf_counter() - begin
        if done.returncode or not self.check(folder, done.stdout):
            raise SystemExit(f"{' '.join(self.words)} has failed:\n{(done.stderr or '')[-3_000:]}")
        return seconds


@dataclass(frozen=True)
class Entrance:
    """Gives Noria's side and the peer's, for a list that says of each call whether it is long."""

    name: str
    peer: str
    sides: Callable[[list[bool]], tuple[Side, Side]]


def text_of(items: Sequence[object]) -> str:
    return "".join(f"{item}\n" for item in items)


def programs(ours: str, theirs: str, are_long: list[bool]) -> tuple[Side, Side]:
    # The calls differ, also between runs, so that no miner has kept a result.
    first = 20_000 + time.monotonic_ns() % 100
    items = text_of([first * 1_000**is_long + number % 100 for number, is_long in enumerate(are_long)])
    noria, peer = (
        Side([sys.executable, "program.py"], {"program.py": PROGRAM.format(body=body), "items.txt": items})
        for body in (ours, theirs)
    )
    return noria, peer


def tier_options(is_native: bool) -> str:
    return "native=True" if is_native else f"budget={BUDGET!r}"


def pool(method: str, *, is_native: bool) -> Entrance:
    body = partial(POOL.format, calls=POOL_CALLS[method])
    ours = body(module="noria", options=tier_options(is_native))
    theirs = body(module="multiprocessing", options=MINERS)
    name = f"{'native' if is_native else 'verified'} calls of {method}"
    return Entrance(name, "multiprocessing.Pool(2)", partial(programs, ours, theirs))


def joblib(*, is_native: bool) -> Entrance:
    ours = JOBLIB.format(imports=", noria.joblib", options=f'backend="noria", {tier_options(is_native)}')
    theirs = JOBLIB.format(imports="", options="").replace("n_jobs=-1", f"n_jobs={MINERS}")
    name = f"{'native' if is_native else 'verified'} calls of joblib"
    return Entrance(name, "joblib's two processes", partial(programs, ours, theirs))


def has_files(count: int, folder: Path, _output: str) -> bool:
    return all((folder / "out" / str(number)).read_text() == f"{number}\n" for number in range(count))


def lines(are_long: list[bool], *, writes: bool = False) -> tuple[Side, Side]:
    count = len(are_long)
    script = "echo $0 > out/$0" if writes else "echo $0"
    if any(are_long):
        script = f"test $(($0 % {LONG_EVERY})) != 0 || sleep 0.5; {script}"
    command = ["sh", "-c", script, "{}"] if writes or any(are_long) else ["echo", "{}"]
    files = {"items.txt": text_of(range(count))}
    check = partial(has_files, count) if writes else lambda _, output: output == files["items.txt"]
    places = ["--writes", "out/"] if writes else []
    return (
        Side([NORIA, "job", "run", "--native", "--map", "items.txt", *places, "--", *command], files, check),
        Side(
            ["parallel", f"-j{MINERS}", "--keep-order", "--quote", "-a", "items.txt", *command], files, check
        ),
    )


def rules(are_long: list[bool]) -> tuple[Side, Side]:
    files = {"Snakefile": SNAKEFILE, "items.txt": text_of([0.5 if is_long else 0 for is_long in are_long])}
    # The default scheduler would run a solver whenever a local core becomes free.
    words = [sys.executable, "-m", "snakemake", "--scheduler", "greedy"]
    check = partial(has_files, len(are_long))
    return (
        Side([*words, "--executor", "noria", "--jobs", "100"], files, check),
        Side([*words, "--cores", str(MINERS)], files, check),
    )


def script_lines(are_long: list[bool]) -> tuple[Side, Side]:
    _, theirs = pool("imap_unordered", is_native=False).sides(are_long)
    sizes = list(map(int, theirs.files["items.txt"].split()))
    files = {"work.py": "def main(size):\n    return sum(range(size))\n", "items.jsonl": text_of(sizes)}

    def check(_folder: Path, output: str) -> bool:
        found = {record["line"]: record["result"] for record in map(json.loads, output.splitlines())}
        return found == {line: size * (size - 1) // 2 for line, size in enumerate(sizes, 1)}

    return Side(
        [NORIA, "job", "run", "work.py", "--map", "items.jsonl", "--budget", BUDGET], files, check
    ), theirs


LINES: Final = Entrance("lines", "parallel -j2", lines)
WRITING_LINES: Final = Entrance("lines that each write a file", LINES.peer, partial(lines, writes=True))
RULES: Final = Entrance("Snakemake rules", "Snakemake on two cores", rules)
ENTRANCES: Final = (
    *(pool(method, is_native=is_native) for is_native in (True, False) for method in POOL_CALLS),
    joblib(is_native=True),
    joblib(is_native=False),
    Entrance("verified lines of a script", "multiprocessing.Pool(2)", script_lines),
    LINES,
    WRITING_LINES,
    RULES,
)
TARGETS: Final = (
    (pool("imap_unordered", is_native=True), 5_000, 4.5),
    (pool("imap_unordered", is_native=False), 1_000, 15),
    (LINES, 2_000, 1.2),
    (WRITING_LINES, 2_000, 2),
    (RULES, 100, 2.5),
)
AGAIN_RATIO_MAX: Final = 0.4


@dataclass(frozen=True)
class Run:
    """The variables that lead a command to the miners, and the words of the rows that are wanted."""

    variables: dict[str, str]
    is_quick: bool
    is_group: bool
    words: Sequence[str]
    _warm: set[str] = field(default_factory=set)

    def wants(self, name: str) -> bool:
        return all(word in name for word in self.words) and (self.is_group or name != RULES.name)

    def compare(
        self, entrance: Entrance, are_long: list[bool], rounds: int, target: float | None = None
    ) -> Row:
        if entrance.name not in self._warm:
            self._warm.add(entrance.name)
            for side in entrance.sides([False]):
                side.seconds(self.variables)
        are_long = are_long[:100] if self.is_quick else are_long
        sides = (partial(side.seconds, self.variables) for side in entrance.sides(are_long))
        ours, theirs = alternate(1 if self.is_quick else rounds, *sides)
        return row_of(f"{len(are_long):,} {entrance.name}", entrance.peer, ours, theirs, target)


def row_of(name: str, peer: str, ours: list[float], theirs: list[float], target: float | None) -> Row:
    shown = row(name, statistics.median(ours), peer, statistics.median(theirs), "s", target)
    print(*shown[:-1], sep="  ", file=sys.stderr)
    return shown._replace(is_met=stays_within(ours, theirs, target)) if target else shown


def run_again(run: Run) -> Row:
    side, _ = lines([False] * 10)
    first, second = [], []
    for _ in range(1 if run.is_quick else 3):
        with tempfile.TemporaryDirectory() as name, terminal() as errors:
            # Only this row has the default for lingering. Its journal holds no job for the first run.
            variables = run.variables | {"NORIA_JOBS": f"{name}/journal", "NORIA_LINGER": ""}
            folder = Path(name, "project")
            first.append(side.seconds_in(folder, variables, errors))
            second.append(side.seconds_in(folder, variables, errors))
            subprocess.run([NORIA, "job", "cancel"], env=os.environ | variables, stdout=errors, stderr=errors)
    return row_of("10 lines, run again at a terminal", "the first run", second, first, AGAIN_RATIO_MAX)


@contextmanager
def terminal() -> Iterator[int]:
    """Yield a terminal whose output is discarded."""
    screen, device = os.openpty()
    with subprocess.Popen(["cat"], stdin=screen, stdout=subprocess.DEVNULL) as reader:
        try:
            yield device
        finally:
            reader.kill()
            os.close(screen)
            os.close(device)


def measure_targets(run: Run) -> list[Row]:
    wanted = (each for each in TARGETS if run.wants(each[0].name))
    rows = [run.compare(entrance, [False] * count, 3, target) for entrance, count, target in wanted]
    return [*rows, run_again(run)] if run.wants("run again") else rows


def measure_all(are_long: list[bool], rounds: int, run: Run) -> list[Row]:
    return [
        run.compare(entrance, are_long[:1_000] if entrance is RULES else are_long, rounds)
        for entrance in ENTRANCES
        if run.wants(entrance.name)
    ]


UNEQUAL: Final = [number % LONG_EVERY == 0 for number in range(400)]
TABLES: Final[dict[str, tuple[str, Callable[[Run], list[Row]]]]] = {
    "targets": ("Entrances", measure_targets),
    "few": ("Few calls", partial(measure_all, [False] * 20, 3)),
    "many": ("Many calls", partial(measure_all, [False] * 50_000, 1)),
    "unequal": ("Calls of unequal length", partial(measure_all, UNEQUAL, 1)),
}


@contextmanager
def group(home: Path) -> Iterator[dict[str, str]]:
    """Run a group of two machines, and yield the variables of its founder."""
    with ExitStack() as stack:
        first, second = Computer(home / "first", stack), Computer(home / "second", stack)
        stack.callback(first.run, "down")
        stack.callback(second.run, "down")
        creating = first.start("create", "lab", "--machines", str(MINERS), *LOCAL, "--native")
        _, _, line = line_with(creating, "noria network join").partition("noria network join")
        for child in (second.start("join", *line.split(), *LOCAL), creating):
            assert child.wait(LIMIT_SECONDS) == 0, child.communicate()
        first.output("project", "on")
        yield first.environment


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="at most 100 calls, and one round")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    parser.add_argument("--local-network", action="store_true", help="use no group")
    parser.add_argument("--only", nargs="+", choices=TABLES, default=TABLES)
    parser.add_argument(
        "--rows", nargs="+", default=(), metavar="WORD", help="only rows with all these words"
    )
    options = parser.parse_args()
    try:
        need_program("bwrap", "bubblewrap")
        need_program("parallel", "parallel")
        need_modules("joblib", "snakemake", package='joblib ".[snakemake]"')
    except PeerMissing as problem:
        print(f"entrances skipped: {problem}")
        return
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.environ.update(NORIA_NICENESS="0", PATH=f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    with ExitStack() as stack:
        home = stack.enter_context(tempfile.TemporaryDirectory())
        if options.local_network:
            os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home)
            variables = {"NORIA_NODE": stack.enter_context(network(MINERS, "--native", "--units", "1"))}
        else:
            variables = stack.enter_context(group(Path(home)))
        run = Run(variables, options.quick, not options.local_network, options.rows)
        found = {title: measure(run) for name, (title, measure) in TABLES.items() if name in options.only}
    tables = [target_table(title, rows) for title, rows in found.items()]
    notes = [verdict([each for rows in found.values() for each in rows])]
    publish("entrances", tables, notes, record=options.record)


if __name__ == "__main__":
    main()
