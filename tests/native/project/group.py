"""Stories of the project view on a group of real nodes, without root. `test_group.py` runs this program.

The first miner has jails of its own, and the second has only an agent. To run some stories with more cases:

    NORIA_CASES=20 python -m tests.native.project.group random_operations
"""

import hashlib
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from contextlib import ExitStack, chdir
from pathlib import Path
from unittest import mock

from noria import NativeExecutor
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.operate.network.group import process
from noria.work.folders import CACHE_VARIABLE, cache_folder
from tests.cli.command import noria
from tests.cli.network.computers import LOCAL, QUICK_FOUNDER, Computer, line_with
from tests.native.folder.cases import CASES, PROGRAMS
from tests.native.folder.differential import restore_project, through
from tests.native.project.operations import contents, operate
from tests.nobody import NOBODY, become_ordinary

SECONDS = 200
OPTIONS = {"budget": "200 NOR", "memory": "256 MiB", "time_limit": 100, "progress": False}
CACHED_BYTES_MAX = 100 << 20
"""The nodes need the plain runtime and its compiled code, but not the larger ones."""
LOUD = {"sed -i": "writes=", "chmod +x": "writes=", "find ../store": "lies outside the project"}
"""The cases that differ from those at home, and words of what Noria then says."""
SWEEP = """
import json, time
from pathlib import Path
from noria import NativeExecutor

def work(number):
    print("begun", flush=True)
    time.sleep(1)
    row = Path(f"in{number}/row").read_text()
    with open("table", "a") as table:
        table.write(row)

with NativeExecutor("200 NOR", memory="256 MiB", time_limit=4, progress=False) as executor:
    futures = [executor.submit(work, number) for number in range(4)]
    while not any(each.log for each in futures):
        time.sleep(0.02)
    print("running", flush=True)
    print(json.dumps([(each.result(), each.attempts, each.receipt.fuel) for each in futures]))
"""


def everyday_commands(miners):
    restore_project()
    names = [name for name in CASES if all(map(shutil.which, PROGRAMS.get(name, ())))]
    unexplained = {}
    with NativeExecutor(**OPTIONS) as executor:
        for number, name in enumerate(names):
            is_right, said = through(executor.options(miners=[miners[number % 2]]), name, False)
            if said if is_right else name not in LOUD or LOUD[name] not in said:
                unexplained[name] = said
    assert not unexplained, unexplained


def random_operations(miners):
    """The miners take turns at random, so each meets the changes of the other, and those of the script."""
    plain = Path("../plain").absolute()
    plain.mkdir()
    with NativeExecutor(writes=["."], **OPTIONS) as executor:
        for seed in range(1, 1 + 40 * int(os.environ.get("NORIA_CASES", "1"))):
            operate(-seed, 4)
            with chdir(plain):
                operate(-seed, 4)
                before = contents(plain)
                wanted = operate(seed, 25)
            view = executor.options(miners=[random.Random(seed).choice(miners)])
            found = view.submit(operate, seed, 25).result()
            assert found == wanted, (seed, before, list(zip(found, wanted, strict=True)))
            assert contents(".") == contents(plain), (seed, before, wanted, contents("."), contents(plain))


def large_file(miners):
    Path("genome").write_bytes(data := random.Random(0).randbytes(20 << 20))
    with NativeExecutor(**OPTIONS) as executor:
        sums = [executor.options(miners=[each]).submit_command(["sha256sum", "genome"]) for each in miners]
    assert [each.result().split()[0].decode() for each in sums] == [hashlib.sha256(data).hexdigest()] * 2


def replicas(_):
    def add_row():
        with Path("table").open("a") as table:
            return table.write(Path("row").read_text())

    Path("row").write_text("x")
    Path("table").touch()
    with NativeExecutor(replicas=2, **OPTIONS) as executor:
        futures = []
        for _ in range(3):
            futures.append(executor.submit(add_row))
            assert futures[-1].result() == 1
    assert Path("table").read_text() == "xxx"
    futures[-1].receipt.save("receipt.json")
    assert noria("receipt", "verify", "receipt.json").returncode == 0


def lingering_job(miners):
    """Each run of a shared job sees its own project as it is now."""
    jobs = set()
    for folder, text in [("a", "one"), ("a", "two"), ("b", "six")]:
        Path(folder).mkdir(exist_ok=True)
        Path(folder, "row").write_text(text)
        with (
            mock.patch.dict(os.environ, NORIA_JOB_GUARD="on"),
            chdir(folder),
            NativeExecutor(linger=60, **OPTIONS) as executor,
        ):
            rows = [executor.options(miners=[each]).submit_command(["cat", "row"]) for each in miners]
        assert [each.result() for each in rows] == [text.encode()] * 2
        jobs.add(executor.stats().job)
    assert len(jobs) == 1, jobs
    assert noria("job", "cancel", str(*jobs)).returncode == 0


def sleeping_laptop(_):
    """The script stands still for longer than its calls' time limit, while they need its files."""
    for number in range(4):
        Path(f"in{number}").mkdir()
        Path(f"in{number}/row").write_text(f"{number}\n")
    Path("table").write_text("header\n")
    Path("sweep.py").write_text(SWEEP)
    with (
        subprocess.Popen([sys.executable, "sweep.py"], stdout=subprocess.PIPE) as script,
        ExitStack() as stack,
    ):
        stack.callback(script.kill)
        assert script.stdout.readline() == b"running\n"
        script.send_signal(signal.SIGSTOP)
        time.sleep(6)
        script.send_signal(signal.SIGCONT)
        calls = json.loads(script.communicate(timeout=SECONDS)[0])
    assert sorted(Path("table").read_text().split()) == [*"0123", "header"]
    assert all(attempts == 1 and fuel < 4 * FUEL_PER_CORE_SECOND for _, attempts, fuel in calls), calls


STORIES = {
    each.__name__: each
    for each in (everyday_commands, random_operations, large_file, replicas, lingering_job, sleeping_laptop)
}


def start_group(home, stack):
    """Found a group as its users would, and return the machines' names once the agent has joined."""
    names = "desk", "cluster"
    desk, cluster = (Computer(home / name, stack) for name in names)
    for computer in desk, cluster:
        stack.callback(process.stop, computer.folder)
    options = *LOCAL, "--native", "--machine-name"
    quick = [sys.executable, "-c", QUICK_FOUNDER]
    creating = desk.start("create", "uni", "--machines", "2", *options, "desk", program=quick)
    invitation = line_with(creating, "noria network join").split()[3]
    joining = cluster.start("join", invitation, *options, "cluster", program=quick)
    for founder in creating, joining:
        assert founder.wait(SECONDS) == 0, founder.communicate()
    cluster.output("up", "--agents", "0", "--agents-host", "127.0.0.1", "--agents-only")
    ticket = str(home / "ticket")
    noria(
        "miner", "ticket", "--native", "--output", ticket, environment=cluster.environment
    ).check_returncode()
    words = "--native", "--ticket", ticket, "--cores", "1", "--dir", str(home / "agent")
    line_with(cluster.start(*words, command="agent"), "Joined the miner")
    desk.output("project", "on")
    os.environ.update(desk.environment)
    return names


def tell(names):
    """Print each story's failure, or an empty text, and its seconds."""
    os.umask(0o022)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        began_at = time.monotonic()
        miners = start_group(Path(folder), stack)
        print(f"the group has started in {time.monotonic() - began_at:.0f} s", file=sys.stderr)
        for name in names:
            (project := Path(folder, name, "project")).mkdir(parents=True)
            began_at = time.monotonic()
            failure = ""
            try:
                with chdir(project):
                    STORIES[name](miners)
            except Exception:
                failure = traceback.format_exc()
            print(json.dumps([name, failure, round(time.monotonic() - began_at, 1)]), flush=True)


def tell_without_root():
    """Run this program again as an ordinary user, who has a home and a copy of the cache."""
    with tempfile.TemporaryDirectory() as home:
        cache = Path(home, "cache")
        for path in [*cache_folder().glob("runtimes/*.wasm"), *cache_folder().glob("compiled/*.code")]:
            if path.stat().st_size < CACHED_BYTES_MAX:
                (cache / path.parent.name).mkdir(0o700, parents=True, exist_ok=True)
                shutil.copy2(path, cache / path.parent.name)
        for path in [home, *Path(home).rglob("*")]:
            os.chown(path, NOBODY, NOBODY)
        if (child := os.fork()) == 0:
            os.environ.update({"HOME": home, CACHE_VARIABLE: str(cache)})
            become_ordinary()
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


if __name__ == "__main__":
    if os.getuid() == 0:
        sys.exit(tell_without_root())
    os.environ.update({"NORIA_NICENESS": "0", "NORIA_JOB_GUARD": "off"})
    tell(sys.argv[1:] or STORIES)
