"""Runs a job's steps."""

from __future__ import annotations

import locale
import os
import re
import resource
import shutil
import signal
import stat
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import chdir, suppress
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias

from noria.workflows.jail.changes import changes_of, digests_of, grown, pack_changes, statuses, versions
from noria.workflows.jail.environment import NOT_FOUND, shared_variables
from noria.workflows.jail.false_paths import with_false_paths
from noria.workflows.jail.links import OUTSIDE, ProjectLinks, is_outside, moved_folders, users_text
from noria.workflows.jail.lookups import noted_listings, noted_lookups, observe_imports
from noria.workflows.jail.orders import (
    PRIVATE,
    STATE,
    FailureReport,
    JobOrder,
    JobReport,
    Measure,
    Missed,
    RuleStep,
)
from noria.workflows.jail.programs import found_programs, lay_programs
from noria.workflows.jail.scratch import ScratchSpace
from noria.workflows.jail.shadows import unshadow, working_folder
from noria.workflows.jail.stand_ins import StandIns
from noria.workflows.jail.traces import JobTrace, listed_places, started_builds
from noria.workflows.jail.ways import partial_folders

CLOCKED: Final = "/dev/shm"
"""Links here note that they were followed, which those on a disk with ``noatime`` do not."""
SHOWN_MAX: Final = 5
BACKGROUND_SECONDS: Final = 10
"""A process substitution ends within moments. A server never does, and the user pays for the wait."""
POLL_SECONDS: Final = 0.02
LINGERS: Final = (
    f"noria: a process still ran {BACKGROUND_SECONDS} s after its rule, and is ended, so its files may be "
    "incomplete: let the rule `wait` for it, or stop it"
)
LACKED: Final = (
    "it starts {names}, which its machine lacks: add that to the rule's conda: file and pass --sdm conda, or "
    "give all rules an environment with --noria-conda FILE. For a program from pip, use --noria-packages. If "
    "the rule asks about your own machine, as `conda env export` does, give it `localrule: True`"
)
OWN_BUILD: Final = (
    "it starts your {names}, or looks for that, but jobs do not get it: name it in --noria-files, or give "
    "--noria-conda an environment with it. If it is Python or from pip, run Snakemake from the same "
    "environment, and name its package in --noria-packages. To accept a miner's program instead, name yours "
    "or its folder in --noria-without. If the rule asks about your machine, as `conda env export` does, give "
    "it `localrule: True`"
)
USED: Final = (
    "it uses {names}, which it does not declare, and so did not get: add that to the rule's input or to "
    "--noria-files. If another rule writes it, add it to that rule's output too"
)
BEYOND: Final = (
    "it reads {names}, which lies outside the project, and so does not travel: add that to the rule's "
    "input or to --noria-files. If it can do without, name that in --noria-without"
)
ENTERED: Final = (
    "it looks into {names}, which jobs do not get: add what it needs there to the rule's input, or make the "
    "rule local. If that does not matter, name the folder in --noria-without"
)
MOVED: Final = (
    "it shows the real path of a file outside the project (see {names}), which differs on its machine: make "
    "the rule local. If that text does not matter, declare the file as a log, or pass --noria-any-paths"
)
SEARCHED: Final = (
    "it searches a folder in which its machine also keeps outside files: search only the folders that it "
    "needs, or make the rule local. If further finds do not matter, pass --noria-any-paths"
)
HIDDEN: Final = re.compile(r"(\A|/)\.(?!\./|noria-up-)")
READS_LINKS: Final = re.compile(r"(?i)\breadlink\b(?! +-[fem])")
ABSENT: Final = (
    "it names {names}, which its machine lacks: add that to the rule's input or to --noria-files, ask the "
    "owners to offer it with --native-path, or make the rule local. If it does not read that, name it in "
    "--noria-without"
)

Naming: TypeAlias = Callable[[Iterable[str]], list[str]]
"""Returns the names that some stand-ins have in the listing."""


def run_job(order: JobOrder, moved: list[tuple[str, Path]]) -> JobReport:
    """Run a job. `moved` has the names that the steps expect for files that have arrived elsewhere.

    Raises
    ------
    RuntimeError
        If a step fails, or could have given another result on the user's machine.
    """
    steps = [step for layer in order["layers"] for step in layer]
    for name, path in moved:
        _put_back(name, path)
    _check_machine(order)
    scratch = ScratchSpace(order["home"], os.readlink(order["mount"]))
    trace = JobTrace(order["tracer"], order["home"])
    umask = os.umask(order["umask"])
    try:
        scratch.prepare(order["real_home"])
        return _run_in_project(order, steps, scratch, trace)
    except RuntimeError as error:
        # On the user's machine, a failed job's scratch files would stay too.
        with suppress(OSError):
            vars(error).update(_searches(order, scratch, trace))
        raise
    finally:
        os.umask(umask)


def _searches(order: JobOrder, scratch: ScratchSpace, trace: JobTrace) -> FailureReport:
    return {"scratch": scratch.left(), "lookups": noted_lookups(order["home"]), "absent": trace.absent}


def _run_in_project(
    order: JobOrder, steps: list[RuleStep], scratch: ScratchSpace, trace: JobTrace
) -> JobReport:
    products = [name for step in steps for name in step["products"]]
    links = ProjectLinks(order["links"], order["outside_links"], os.readlink(order["mount"]), order["detour"])
    new_links: list[str] = []
    try:
        for step in steps:
            _prepare(step)
        os.makedirs(order["side_folder"])
        Path(NOT_FOUND).write_bytes(b"")
        # The jail itself leads a product such as /tmp/a.csv to its place.
        led = set(filter(os.path.islink, products))
        links.lay()
        scratch.link_home(order["real_home"])
        report = _run_among_links(order, steps, links, scratch, trace, led)
        new_links = list(report["links"])
    finally:
        links.undo(products, new_links)
    for name in new_links:
        _hold_place(name)
    return report


def _run_among_links(
    order: JobOrder,
    steps: list[RuleStep],
    links: ProjectLinks,
    scratch: ScratchSpace,
    trace: JobTrace,
    led: set[str],
) -> JobReport:
    products = [name for step in steps for name in step["products"]]
    texts = [text for step in steps for text in step["commands"]]
    texts += [one.decode(errors="replace") for step in steps for one in step["scripts"].values()]
    if links.respelled and order["checks_paths"] and any(map(READS_LINKS.search, texts)):
        raise RuntimeError(MOVED.format(names=some(links.respelled)))
    sent = versions(order["mount"])
    spelled = links.spelling(products)
    # Simultaneous jobs can all append to a file only if each returns no more than its own end.
    starts = digests_of(name for name in order["growing"] if os.path.isfile(name) and os.path.getsize(name))
    # The worker would report the files in a folder that others can read as lost results.
    os.mkdir(PRIVATE, 0o700)
    base = shared_variables(order)
    base["PATH"] = lay_programs(order["programs"], base["PATH"], os.path.abspath(NOT_FOUND))
    # No trap exists yet, which the search for these places could set off.
    watched = partial_folders(order, links)
    stand_ins = StandIns(CLOCKED, STATE)
    try:
        names_of = _lay_stand_ins(order, stand_ins, links, scratch)
        observe_imports(base, [*watched, *watched.values()], lacks_user_site=order["lacks_user_site"])
        began_ns = os.stat(NOT_FOUND).st_mtime_ns
        with trace.following(_own_places(steps), [*sent, *products, *stand_ins.laid]):
            miss = partial(_miss, order, stand_ins, names_of, watched)
            # On a disk that cannot tell, the job must be repeated in any case.
            measures = _run_watched([] if stand_ins.entered() else order["layers"], base, trace, miss)
        removed, remoded = stand_ins.altered()
        made = statuses(name for name in products if name not in led)
        new_links = {name: users_text(name) for name, one in made.items() if stat.S_ISLNK(one.st_mode)}
    finally:
        stand_ins.remove()
    gone = names_of(removed) + [spelled(name) for name in sent if not os.path.lexists(name)]
    for name in (name for step in steps for name in [*step["pipes"], *step["scripts"]]):
        Path(name).unlink(missing_ok=True)
    after = versions(order["mount"])
    changes = changes_of(sent, after, gone, stand_ins.folders, products)
    # Hidden files do not return.
    visible = (name for name, _, _, _ in changes if not HIDDEN.search(spelled(name)))
    _check_paths(order, [*made, *visible])
    times = {spelled(name): after[name][1] for name, size, _, _ in changes if size >= 0}
    times |= {name: one.st_mtime_ns for name, one in made.items() if name not in products}
    appended = pack_changes(changes, stand_ins.appended() | grown(starts), order["side_folder"])
    return {
        "measures": measures,
        "changes": [(spelled(name), size, mode, text) for name, size, mode, text in changes],
        **_searches(order, scratch, trace),
        "builds": started_builds(),
        "appended": [spelled(name) for name in appended],
        "remoded": dict(zip(names_of(remoded), remoded.values(), strict=True)),
        "times": {name: time_ns for name, time_ns in times.items() if time_ns < began_ns},
        "links": new_links,
        "modes": _unusual_modes(made, order["umask"]),
    }


def _own_places(steps: list[RuleStep]) -> set[str]:
    """Return the outside folders that are the steps' alone, so that they may look there for anything."""
    outputs = (name for step in steps for name in step["folders"])
    scratch = (step["env"]["TMPDIR"] for step in steps)
    return set(map(os.path.realpath, [*outputs, *scratch])) - {"/tmp"}


def _lay_stand_ins(
    order: JobOrder, stand_ins: StandIns, links: ProjectLinks, scratch: ScratchSpace
) -> Naming:
    at_home = scratch.home_rows(order["listing"])
    placed = links.placed(order["listing"], order["fence"])
    growing = [*order["growing"], *(place for place, size, _, _ in at_home if size > 0)]
    stand_ins.lay(placed + at_home, growing)
    scratch.watch()
    # Of two rows with one place, the first has made the stand-in.
    names: dict[str, str] = {}
    for (place, *_), (name, *_) in zip(placed, order["listing"] + order["fence"], strict=True):
        names.setdefault(place, name)
    return lambda places: scratch.names_of(names.get(place, place) for place in places)


def _run_watched(
    layers: list[list[RuleStep]],
    base: dict[str, str],
    trace: JobTrace,
    miss: Callable[[], RuntimeError | None],
) -> list[list[Measure]]:
    """Run the steps. One that has missed something often fails, and that is then the true reason."""
    earlier = _processes()
    try:
        measures = [each for layer in layers for each in _run_layer(layer, base, trace)]
        _await_background(earlier)
    except (RuntimeError, OSError) as error:
        if reason := miss():
            raise reason from error
        raise
    if reason := miss():
        raise reason
    return measures


def _miss(
    order: JobOrder, stand_ins: StandIns, names_of: Naming, watched: dict[str, str]
) -> RuntimeError | None:
    importers, own_listings = noted_listings()
    listed = sorted({watched[place] for place in watched.keys() & (listed_places(importers) | own_listings)})
    missed: Missed = {
        "files": names_of(stand_ins.used()),
        "folders": names_of(stand_ins.entered(listed_places())) + listed,
        "programs": sorted(found_programs().union(Path(NOT_FOUND).read_text(errors="replace").splitlines())),
    }
    folders = order["programs"]
    own = [
        f"{folder}/{name}" for name in missed["programs"] for folder, names, *_ in folders if name in names
    ]
    fenced = {name for name, *_ in order["fence"]} if missed["files"] else set()
    top = os.readlink(order["mount"])
    # All its true entries are there, so only the moved folders can make its listing differ.
    crowded = [top] if order["ways"].get(top) and top in listed else []
    reasons = {
        OWN_BUILD: own,
        BEYOND: [name for name in missed["files"] if name in fenced],
        USED: missed["files"],
        SEARCHED: crowded + [one for one in missed["folders"] if os.path.basename(one).startswith(OUTSIDE)],
        ENTERED: missed["folders"],
        LACKED: missed["programs"],
    }
    texts = [text.format(names=some(names)) for text, names in reasons.items() if names]
    return _lack(texts[0], missed) if texts else None


def _lack(reason: str, missed: Missed) -> RuntimeError:
    """Return an error from whose attributes the client learns what a repeat needs."""
    error = RuntimeError(reason)
    vars(error).update(missed)
    return error


def some(names: list[str]) -> str:
    """Name the first of some paths."""
    more = f" and {len(names) - SHOWN_MAX:,} more" if len(names) > SHOWN_MAX else ""
    return ", ".join(map(repr, names[:SHOWN_MAX])) + more


def _check_paths(order: JobOrder, written: list[str]) -> None:
    """Fail if a written file shows a path that is the jail's alone. Logs differ between runs in any case."""
    if order["checks_paths"] and moved_folders(os.readlink(order["mount"])):
        logs = {name for layer in order["layers"] for step in layer for name in step["logs"]}
        files = (name for name in written if os.path.isfile(name) and not os.path.islink(name))
        if shown := with_false_paths(name for name in files if name not in logs):
            raise RuntimeError(MOVED.format(names=some(shown)))


def _hold_place(link: str) -> None:
    """Replace a link that leaves the project with something empty. Only the client can make it again."""
    real = os.path.relpath(os.path.realpath(link))
    if not link.startswith(("/", "../")) and is_outside(real) and os.path.exists(real):
        os.unlink(link)
        if os.path.isdir(real):
            os.mkdir(link)
        else:
            Path(link).touch()


def _put_back(name: str, path: Path) -> None:
    if not os.path.lexists(name):
        os.makedirs(os.path.dirname(name) or ".", exist_ok=True)
        os.symlink(path, name)


def _check_machine(order: JobOrder) -> None:
    if absent := [name for name in order["expected"] if not os.access(name, os.F_OK)]:
        raise _lack(ABSENT.format(names=some(absent)), {"files": absent, "folders": [], "programs": []})
    if collation := order["collation"]:
        before = locale.setlocale(locale.LC_COLLATE)
        try:
            locale.setlocale(locale.LC_COLLATE, collation)
        except locale.Error as error:
            raise RuntimeError(
                f"its machine lacks your locale {collation}, and so would sort differently: start Snakemake "
                "with LC_ALL=C.UTF-8"
            ) from error
        locale.setlocale(locale.LC_COLLATE, before)


def _prepare(step: RuleStep) -> None:
    for name in [*step["products"], *step["scripts"]]:
        os.makedirs(os.path.dirname(name) or ".", exist_ok=True)
    os.makedirs(step["env"]["TMPDIR"], exist_ok=True)
    for name, content in step["scripts"].items():
        Path(name).write_bytes(content)
    for name, (mode, time_ns) in step["sources"].items():
        os.chmod(name, mode)
        os.utime(name, ns=(time_ns, time_ns))
    for name in step["pipes"]:
        os.mkfifo(name)


def _run_layer(layer: list[RuleStep], base: dict[str, str], trace: JobTrace) -> list[list[Measure]]:
    """Run steps at the same time. One that fails ends the others, which may wait for its pipe."""
    measures: list[list[Measure]] = [[] for _ in layer]
    running: dict[int, tuple[int, float]] = {}
    folders = list(map(working_folder, layer))

    def start_next(index: int) -> None:
        step = layer[index]
        for command in step["commands"][len(measures[index]) :][:1]:
            began = time.monotonic()
            with chdir(folders[index]):
                running[trace.start(partial(_spawn, step["shell"], command, base | step["env"]))] = (
                    index,
                    began,
                )

    try:
        for index in range(len(layer)):
            start_next(index)
        while running:
            pid, status, usage = os.wait4(-1, 0)
            if pid not in running:
                continue
            index, began = running.pop(pid)
            if code := os.waitstatus_to_exitcode(status):
                how = f"exited with status {code}" if code > 0 else f"was ended by signal {-code}"
                raise RuntimeError(f"its command {how}")
            seconds = time.monotonic() - began
            measures[index].append((seconds, usage.ru_utime + usage.ru_stime, _peak(usage.ru_maxrss)))
            start_next(index)
    finally:
        for pid in running:
            os.kill(pid, signal.SIGKILL)
        # A failed step's logs return too.
        for step, folder in zip(layer, folders, strict=True):
            unshadow(step, folder)
    for name in (name for step in layer for name in step["touched"]):
        if name.endswith("/"):
            os.makedirs(name, exist_ok=True)
        elif not os.path.exists(name):
            Path(name).touch()
    return measures


def _await_background(earlier: set[str]) -> None:
    """Wait for the processes that the steps have left behind. On the user's machine, they would go on."""
    end = time.monotonic() + BACKGROUND_SECONDS
    while _processes() - earlier:
        if time.monotonic() > end:
            print(LINGERS, file=sys.stderr)
            return
        time.sleep(POLL_SECONDS)


def _processes() -> set[str]:
    """Return the ids of the jail's processes that have not ended."""
    found = set()
    for name in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            if not Path(f"/proc/{name}/stat").read_bytes().rpartition(b") ")[2].startswith(b"Z"):
                found.add(name)
    return found


def _peak(kibibytes: int) -> int:
    """Return a command's peak in bytes; 0 if it is unknown, because the command has inherited this one's."""
    return kibibytes << 10 if kibibytes > resource.getrusage(resource.RUSAGE_SELF).ru_maxrss else 0


def _spawn(shell: str, command: str, variables: dict[str, str]) -> int:
    program = shutil.which(shell)
    if program is None:
        raise RuntimeError(f"its machine lacks the shell {shell}: add that to the rule's conda environment")
    # Python ignores these two signals, and a pipeline needs them.
    restored = signal.SIGPIPE, signal.SIGXFSZ
    return os.posix_spawn(program, [program, "-c", command], variables, setsigdef=restored)


def _unusual_modes(made: dict[str, os.stat_result], umask: int) -> dict[str, int]:
    modes = {name: one.st_mode & 0o777 for name, one in made.items() if not stat.S_ISLNK(one.st_mode)}
    return {name: mode for name, mode in modes.items() if mode not in (0o666 & ~umask, 0o777 & ~umask)}
