"""Lays out a job's folders, has its steps run, and reports what they have done."""

from __future__ import annotations

import locale
import os
import re
import stat
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from noria.workflows.jail.changes import changes_of, digests_of, grown, pack_changes, statuses, versions
from noria.workflows.jail.environment import NOT_FOUND, shared_variables
from noria.workflows.jail.false_paths import with_false_paths
from noria.workflows.jail.lacks import Naming, lack_error, miss_error, some
from noria.workflows.jail.links import ProjectLinks, is_outside, moved_folders, users_text
from noria.workflows.jail.lookups import noted_lookups, observe_imports
from noria.workflows.jail.orders import PRIVATE, STATE, FailureReport, JobOrder, JobReport, RuleStep
from noria.workflows.jail.processes import run_layers
from noria.workflows.jail.programs import lay_programs
from noria.workflows.jail.scratch import ScratchSpace
from noria.workflows.jail.stand_ins import StandIns
from noria.workflows.jail.traces import JobTrace, listed_settings, started_builds
from noria.workflows.jail.ways import partial_folders

CLOCKED: Final = "/dev/shm"
"""Links here note that they were followed, which those on a disk with ``noatime`` do not."""
MOVED: Final = (
    "it shows the real path of a file outside the project (see {names}), which differs on its machine: make "
    "the rule local. If that text does not matter, declare the file as a log, or pass --noria-any-paths"
)
HIDDEN: Final = re.compile(r"(\A|/)\.(?!\./|noria-up-)")
READS_LINKS: Final = re.compile(r"(?i)\breadlink\b(?! +-[fem])")
ABSENT: Final = (
    "it names {names}, which its machine lacks: add that to the rule's input or to --noria-files, ask the "
    "owners to offer it with --native-path, or make the rule local. If it does not read that, name it in "
    "--noria-without"
)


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
    return {
        "scratch": scratch.left(),
        "lookups": noted_lookups(order["home"]),
        "absent": trace.absent,
        "listed_settings": listed_settings(order["home"]),
        "builds": started_builds(),
    }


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
            miss = partial(miss_error, order, stand_ins, names_of, watched)
            # On a disk that cannot tell, the job must be repeated in any case.
            measures = run_layers([] if stand_ins.entered() else order["layers"], base, trace, miss)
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
        raise lack_error(ABSENT.format(names=some(absent)), {"files": absent, "folders": [], "programs": []})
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


def _unusual_modes(made: dict[str, os.stat_result], umask: int) -> dict[str, int]:
    modes = {name: one.st_mode & 0o777 for name, one in made.items() if not stat.S_ISLNK(one.st_mode)}
    return {name: mode for name, mode in modes.items() if mode not in (0o666 & ~umask, 0o777 & ~umask)}
