"""The native tier, compared with a plain interpreter, Dask, GNU Parallel and scp.

python -m benchmarks.compute.native [--quick] [--record] [--only ROW ...]

The rows need `pip install torch xgboost-cpu distributed` and
`apt install bubblewrap blender parallel openssh-client openssh-server`. A row without its tools is skipped.

Noria and its baseline take turns, and their results must be equal. A row gives the medians of its rounds. Use
an idle machine: jails run at low priority, so other programs slow them more than the baselines, and even
raise their CPU time.

The rows from `fits` on share a local network of two miners with one core each, which keeps running during the
turn of a baseline. No clock includes the installation of packages, and only `first` includes the opening of a
job.

- `python`: The functions of `runtime_python` run in `NativeExecutor.local()`, which has a miner's jail and
  checks, and in a process pool of the same interpreter. Both workers have started. The clock adds up the CPU
  time of all processes, so it includes the client, the jail's worker and the checks of memory and disk.
- `torch`: The same for a network of two layers, which trains on one thread. Both workers have imported
  PyTorch.
- `edits`: Each call changes one file of a folder that is in both `files=` and `writes=`, on one worker of
  `NativeExecutor.local()` or of a process pool. The clock starts after the first call.
  The others come from a map, from a map with a
  further `Path` for each, or from a loop that waits for each delivery. The kernel counts the bytes that the
  jail's worker copies, which only root may read. They exclude the node's one read-only file for each version.
- `fits`: A trial chooses the number of trees that takes a second. Dask has two worker processes with one
  thread each. All workers have imported XGBoost. The clock runs from `map` to the last result.
- `frames`: A trial chooses the samples per pixel for the example's scene. Each frame starts Blender with one
  thread, in a jail or under `parallel -j2`. Noria's clock includes sending the scene and saving the frames.
  The pixels must be equal.
- `first`: The call imports XGBoost and fits one tree. Noria's clock includes opening the job, reaching a
  miner and starting a jail. Dask's starts before `LocalCluster` with two workers, after the client's imports.
- `upload`: A new process times a call that gets a file of random bytes, including the hashing and the miner's
  copy for the jail. Its memory is the peak of its whole life. The clock of `scp` includes the login. Its
  server offers only SFTP, on a free loopback port and with keys for this run. Both copies must have the same
  SHA-256.
"""

from __future__ import annotations

import argparse
import hashlib
import inspect
import json
import multiprocessing
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ProcessPoolExecutor
from contextlib import ExitStack, chdir, contextmanager
from dataclasses import dataclass, field
from functools import cached_property, partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from benchmarks.baselines.peers import ROOT, Node, PeerMissing, family, running
from benchmarks.compute.market import network
from benchmarks.compute.workloads import row
from benchmarks.report import publish
from benchmarks.runtime_workloads import WORKLOADS
from benchmarks.targets import Row, target_table, verdict
from noria import NativeExecutor

MINERS: Final = 2
LIMIT_SECONDS: Final = 900.0
BUDGET: Final = "500 NOR"
CLIENT_MEGABYTES_MAX: Final = 300
SCP_TARGET: Final = 2
COPIES_MAX: Final = 3
DASK: Final = """
import json, sys, time
import distributed

sys.path.append({root!r})
from benchmarks.baselines.dask_peer import local_client

{function}
begin = time.perf_counter()
with local_client({workers}) as client:
    results = [client.submit(fit, 0, 1).result()]
    if {calls}:
        client.run(fit, 0, 1)
        begin = time.perf_counter()
        results = client.gather(client.map(fit, range({calls}), trees={trees}, pure=False))
    print(json.dumps([time.perf_counter() - begin, results]))
"""
SSHD: Final = """
ListenAddress 127.0.0.1:{port}
HostKey {folder}/host
AuthorizedKeysFile {folder}/user.pub
AuthenticationMethods publickey
PidFile none
StrictModes no
UsePAM no
PermitUserRC no
DisableForwarding yes
Subsystem sftp internal-sftp
ForceCommand internal-sftp
"""

Timed = tuple[float, object]
"""Seconds, and the result that both sides must share."""


@dataclass(frozen=True)
class Run:
    """The sizes of one run, the network that its rows share, and their remarks."""

    is_quick: bool
    stack: ExitStack
    notes: list[str] = field(default_factory=list)

    def size(self, full: int, quick: int = 1) -> int:
        return quick if self.is_quick else full

    @cached_property
    def node(self) -> str:
        return self.stack.enter_context(network(MINERS, "--native", "--units", "1"))


def need_modules(*names: str, package: str) -> None:
    if not all(map(find_spec, names)):
        raise PeerMissing(f"it needs {' and '.join(names)}: pip install {package}")


def need_program(name: str, package: str) -> str:
    if (found := shutil.which(name) or shutil.which(name, path="/usr/sbin")) is None:
        raise PeerMissing(f"it needs {name}: apt install {package}")
    return found


def output_of(*command: str | Path) -> bytes:
    """Run a command with the current folder as its home. Blender takes that folder from ``PWD``."""
    variables = dict.fromkeys(("HOME", "PWD"), str(Path.cwd()))
    return subprocess.check_output(
        command, stdin=subprocess.DEVNULL, env=os.environ | variables, timeout=LIMIT_SECONDS
    )


def compare(rounds: int, *sides: Callable[[], Timed]) -> list[float]:
    """Return each side's median seconds. The order changes with each round, and all results must be equal."""
    times: dict[object, list[float]] = {side: [] for side in sides}
    results = []
    for number in range(rounds):
        for side in sides[:: -1 if number % 2 else 1]:
            seconds, result = side()
            times[side].append(seconds)
            results.append(result)
    assert all(result == results[0] for result in results), f"the results differ: {results}"
    return [statistics.median(each) for each in times.values()]


@contextmanager
def warm_job(node: str, submit: Callable[[NativeExecutor], Future[Any]], **options: Any) -> Iterator[Any]:
    """Open a job in which every miner has run the call of `submit`."""
    with NativeExecutor(BUDGET, node=node, miners=MINERS, progress=False, **options) as executor:
        deadline = time.monotonic() + LIMIT_SECONDS
        while sum(place.done > 0 for place in executor.stats().places) < MINERS:
            assert time.monotonic() < deadline, "a miner takes no calls"
            for future in [submit(executor) for _ in range(MINERS)]:
                future.result(LIMIT_SECONDS)
        yield executor


def new_process() -> ProcessPoolExecutor:
    return ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))


# ---------------------------------------------------------------- CPU time


def train(steps: int) -> float:
    import torch

    torch.set_num_threads(1)
    torch.manual_seed(0)
    inputs, labels = torch.randn(256, 128), torch.randint(10, (256,))
    model = torch.nn.Sequential(torch.nn.Linear(128, 512), torch.nn.ReLU(), torch.nn.Linear(512, 10))
    optimiser = torch.optim.SGD(model.parameters(), lr=0.01)
    for _ in range(steps):
        optimiser.zero_grad()
        loss = torch.nn.functional.cross_entropy(model(inputs), labels)
        loss.backward()
        optimiser.step()
    return float(loss.item())


def cpu_seconds() -> float:
    """Return the CPU time of this process and its living descendants, from the kernel's clock for each."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in family(os.getpid()))


def jailed_and_plain(rounds: int, calls: list[tuple[Callable[[int], object], int]]) -> list[list[float]]:
    def spend(executor: Executor, function: Callable[[int], object], argument: int) -> Timed:
        before, result = cpu_seconds(), executor.submit(function, argument).result(LIMIT_SECONDS)
        return cpu_seconds() - before, result

    with NativeExecutor.local(1, progress=False) as jailed, new_process() as plain:
        for executor in (jailed, plain):
            executor.submit(calls[0][0], 1).result(LIMIT_SECONDS)
        return [compare(rounds, partial(spend, jailed, *one), partial(spend, plain, *one)) for one in calls]


def measure_python(run: Run) -> list[Row]:
    times = jailed_and_plain(run.size(5), list(WORKLOADS))
    ratios = [ours / theirs for ours, theirs in times]
    run.notes.append(f"The single runtime benchmarks take {min(ratios):.2f} to {max(ratios):.2f} ×.")
    ours, theirs = map(sum, zip(*times, strict=True))
    return [row(f"{len(times)} runtime benchmarks, CPU time", ours, "no jail", theirs, "s", 1.05)]


def measure_torch(run: Run) -> list[Row]:
    need_modules("torch", package="torch")
    [(ours, theirs)] = jailed_and_plain(run.size(5), [(train, run.size(1500, 500))])
    return [row("a PyTorch training, CPU time", ours, "no jail", theirs, "s", 1.05)]


# ---------------------------------------------------------------- edits in place


def edit(number: int, text: Path | None = None) -> None:
    with Path(f"samples/{number}").open("r+b") as file:
        file.write(text.read_bytes() if text else b"edited")


def copied_megabytes() -> float:
    """Return what the first process of this program's only jail has written to files."""
    for pid in family(os.getpid()):
        if re.search(r"^NSpid:\t.*\t1$", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE):
            return int(Path(f"/proc/{pid}/task/{pid}/io").read_text().split()[3]) / 10**6
    raise AssertionError("no jail runs")


def timed_edits(count: int, way: str, create: Callable[[], Executor], at_end: Callable[[], None]) -> Timed:
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        samples = [Path(f"samples/{number}") for number in range(count)]
        texts = [Path(f"{number}.txt") for number in range(count)]
        Path("samples").mkdir()
        for sample, text in zip(samples, texts, strict=True):
            sample.write_bytes(hashlib.shake_128(bytes(sample)).digest(10**6))
            text.write_text(text.name)
        with create() as executor:
            executor.submit(edit, 0).result(LIMIT_SECONDS)
            begin = time.perf_counter()
            if way == "a loop":
                for number in range(1, count):
                    executor.submit(edit, number).result(LIMIT_SECONDS)
            else:
                further = [] if way == "a map" else [texts]
                list(executor.map(edit, range(1, count), *further, timeout=LIMIT_SECONDS))
            seconds = time.perf_counter() - begin
            at_end()
        return seconds, [hashlib.sha256(sample.read_bytes()).hexdigest() for sample in samples]


def measure_edits(run: Run) -> list[Row]:
    if os.geteuid():
        raise PeerMissing("it needs root to read a jail's counters")
    count = run.size(100, 10)
    most = COPIES_MAX * count
    jailed = partial(NativeExecutor.local, 1, files=["samples"], writes=["samples"], progress=False)
    copied: list[float] = []
    rows = []
    for way in "a map", "a map with paths", "a loop":
        in_jail = partial(timed_edits, count, way, jailed, lambda: copied.append(copied_megabytes()))
        ours, theirs = compare(1, in_jail, partial(timed_edits, count, way, new_process, lambda: None))
        rows.append(
            row(f"{count} edits in {count} MB, from {way}", ours, "a process pool", theirs, "s", None)
        )
        rows.append(
            Row("their copies", f"{copied[-1]:.0f} MB", "", "", "", f"< {most} MB", copied[-1] < most)
        )
    return rows


# ---------------------------------------------------------------- XGBoost


def fit(seed: int, trees: int) -> float:
    import numpy as np
    import xgboost

    features = np.random.default_rng(seed).random((5000, 20))
    data = xgboost.DMatrix(features, np.sin(9 * features).sum(axis=1), nthread=1)
    return float(xgboost.train({"nthread": 1, "eta": 0.02}, data, trees).predict(data).std())


def load_xgboost() -> None:
    """Import it here, so that the miners install the optional packages that Dask's workers import with it."""
    need_modules("xgboost", "distributed", package="xgboost-cpu distributed")
    fit(0, 1)


def on_dask(calls: int, trees: int) -> Timed:
    """Time the calls on a warm cluster or, without calls, the cluster's start and its first result."""
    # A script of its own, because Dask's workers would import this module and Noria.
    script = DASK.format(
        root=str(ROOT), function=inspect.getsource(fit), workers=MINERS, calls=calls, trees=trees
    )
    seconds, results = json.loads(output_of(sys.executable, "-c", script).splitlines()[-1])
    return seconds, results


def measure_fits(run: Run) -> list[Row]:
    load_xgboost()
    calls, trees = run.size(100, 10), 100
    for _ in range(2):
        begin = time.process_time()
        fit(0, trees)
        trees = round(trees / (time.process_time() - begin))

    def on_miners() -> Timed:
        with warm_job(run.node, lambda executor: executor.submit(fit, 0, 1)) as executor:
            begin = time.perf_counter()
            results = list(executor.map(fit, range(calls), [trees] * calls, timeout=LIMIT_SECONDS))
            return time.perf_counter() - begin, results

    ours, theirs = compare(1, on_miners, partial(on_dask, calls, trees))
    return [row(f"{calls} XGBoost fits of 1 s", ours, "`dask.distributed`", theirs, "s", 1.15)]


def measure_first(run: Run) -> list[Row]:
    load_xgboost()
    with warm_job(run.node, lambda executor: executor.submit(fit, 0, 1)):
        print("the miners have installed XGBoost", file=sys.stderr)

    def on_miners() -> Timed:
        begin = time.perf_counter()
        with NativeExecutor(BUDGET, node=run.node, miners=MINERS, progress=False) as executor:
            result = executor.submit(fit, 0, 1).result(LIMIT_SECONDS)
            return time.perf_counter() - begin, [result]

    ours, theirs = compare(run.size(3), on_miners, partial(on_dask, 0, 1))
    return [row("first result of a new job", ours, "`LocalCluster`'s start", theirs, "s", 1)]


# ---------------------------------------------------------------- Blender


def render(samples: int, frame: object) -> list[str]:
    settings = (
        f"c = __import__('bpy').context.scene.cycles; c.use_adaptive_sampling = 0; c.samples = {samples}"
    )
    options = ["-t", "1", "--python-expr", settings, "-o", "//frame-####", "-f", str(frame)]
    return ["blender", "-b", "scene.blend", *options]


def take_frames(folder: Path, count: int) -> list[str]:
    """Delete the frames, and return the hashes of their pixels. The rest of a PNG file has dates."""
    hashes = []
    for frame in range(1, count + 1):
        path = folder / f"frame-{frame:04}.png"
        data = path.read_bytes()
        hashes.append(hashlib.sha256(data[data.index(b"IDAT") :]).hexdigest())
        path.unlink()
    return hashes


def measure_frames(run: Run) -> list[Row]:
    need_program("blender", "blender")
    parallel = need_program("parallel", "parallel")
    output_of("blender", "-b", "-P", ROOT / "examples" / "blender" / "scene.py")
    frames, seconds = range(1, run.size(20, 4) + 1), run.size(5, 2)

    def cost(samples: int) -> float:
        before = sum(os.times()[2:4])
        output_of(*render(samples, 1))
        return sum(os.times()[2:4]) - before

    least = cost(1)
    samples = max(1, 1 + round(16 * (seconds - least) / (cost(17) - least)))

    def on_miners() -> Timed:
        with warm_job(run.node, lambda executor: executor.submit_command(["true"]), output="frames") as job:
            begin = time.perf_counter()
            commands = [[Path(w) if w == "scene.blend" else w for w in render(samples, n)] for n in frames]
            for future in [job.submit_command(command) for command in commands]:
                future.result(LIMIT_SECONDS)
            return time.perf_counter() - begin, take_frames(Path("frames"), len(frames))

    def on_parallel() -> Timed:
        begin = time.perf_counter()
        output_of(parallel, f"-j{MINERS}", "-q", *render(samples, "{}"), ":::", *map(str, frames))
        return time.perf_counter() - begin, take_frames(Path(), len(frames))

    ours, theirs = compare(1, on_miners, on_parallel)
    return [row(f"{len(frames)} Blender frames of {seconds} s", ours, "GNU Parallel", theirs, "s", 1.15)]


# ---------------------------------------------------------------- a large file


def upload(node: str, path: Path) -> tuple[float, str, float]:
    """Return the seconds of a call that gets the file, its hash there, and this process's peak megabytes."""
    with NativeExecutor(BUDGET, node=node, miners=1, progress=False) as executor:
        executor.submit_command(["true"]).result(LIMIT_SECONDS)
        begin = time.perf_counter()
        executor.submit_command(["test", "-s", path]).result(LIMIT_SECONDS)
        seconds = time.perf_counter() - begin
        digest = executor.submit_command(["sha256sum", path]).result(LIMIT_SECONDS).split()[0].decode()
    (peak,) = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())
    return seconds, digest, int(peak) * 1024 / 10**6


def sshd_command(sshd: str, folder: Path, port: int) -> list[str]:
    """Write new keys and settings, so that the server needs nothing from the system's or the user's."""
    for name in ("host", "user"):
        output_of("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / name)
    (folder / "known").write_text(f"[127.0.0.1]:{port} {(folder / 'host.pub').read_text()}")
    (folder / "config").write_text(SSHD.format(folder=folder, port=port))
    command = [sshd, "-D", "-e", "-f", str(folder / "config")]
    # Root's server needs the folder /run/sshd, so it gets a /run that no other process sees.
    private = 'mount -t tmpfs none /run && mkdir -m 755 /run/sshd && exec "$@"'
    return command if os.getuid() else ["unshare", "--mount", "sh", "-c", private, "sh", *command]


def scp_seconds(server: Node, path: Path, copy: Path) -> float:
    """Time a copy to the server of `sshd_command`, including the login."""
    scp, folder = need_program("scp", "openssh-client"), server.log.parent
    options = ["-qB", "-F", "none", "-i", str(folder / "user"), "-P", str(server.port)]
    options += ["-oIdentityAgent=none", f"-oUserKnownHostsFile={folder}/known", "-oGlobalKnownHostsFile=none"]
    begin = time.perf_counter()
    output_of(scp, *options, path, f"{server.host}:{copy}")
    return time.perf_counter() - begin


def measure_upload(run: Run) -> list[Row]:
    sshd = need_program("sshd", "openssh-server")
    path, megabytes = Path("large.bin").absolute(), run.size(1000, 100)
    with path.open("wb") as file:
        file.writelines(os.urandom(10**6) for _ in range(megabytes))
    with running("sshd", partial(sshd_command, sshd)) as server, new_process() as client:
        folder, peaks = server.log.parent, []

        def to_miner() -> Timed:
            seconds, digest, peak = client.submit(upload, run.node, path).result(LIMIT_SECONDS)
            peaks.append(peak)
            return seconds, digest

        def with_scp() -> Timed:
            seconds = scp_seconds(server, path, folder / "copy")
            with (folder / "copy").open("rb") as copy:
                return seconds, hashlib.file_digest(copy, "sha256").hexdigest()

        ours, theirs = compare(1, to_miner, with_scp)
    peak, most = max(peaks), CLIENT_MEGABYTES_MAX
    return [
        row(f"a file of {megabytes:,} MB to one miner", ours, "`scp`", theirs, "s", SCP_TARGET),
        Row("its client's peak memory", f"{peak:.0f} MB", "", "", "", f"< {most} MB", peak < most),
    ]


ROWS: Final = {
    "python": measure_python,
    "torch": measure_torch,
    "edits": measure_edits,
    "fits": measure_fits,
    "frames": measure_frames,
    "first": measure_first,
    "upload": measure_upload,
}
"""The rows without a network come first, so that its nodes do not disturb them."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="small sizes and one round")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--only", nargs="+", choices=ROWS, default=ROWS)
    options = parser.parse_args()
    rows: list[Row] = []
    with ExitStack() as stack:
        run = Run(options.quick, stack)
        home = stack.enter_context(tempfile.TemporaryDirectory())
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home)
        stack.enter_context(chdir(stack.enter_context(tempfile.TemporaryDirectory())))
        for name in (name for name in ROWS if name in options.only):
            begin = time.monotonic()
            try:
                need_program("bwrap", "bubblewrap")
                rows += ROWS[name](run)
            except PeerMissing as problem:
                print(f"{name} skipped: {problem}")
            else:
                print(f"{name} took {time.monotonic() - begin:.0f} s", file=sys.stderr)
    if rows:
        notes = [" ".join([*run.notes, verdict(rows)])]
        publish("native", [target_table("The native tier", rows)], notes, record=options.record)


if __name__ == "__main__":
    main()
