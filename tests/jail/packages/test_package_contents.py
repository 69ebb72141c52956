"""A package is its content: rebuilt wheels, leftover metadata, editable packages and entry points."""

import importlib
import json
import os
import shutil
import sys
import threading
import warnings
from contextlib import closing
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria import LocalExecutor, NativeExecutor, RunChanged
from noria._core import MachineFailure
from noria.client.resume.identity.sources import SourceLayout, later_metadata_in, packages_in
from noria.functions.capture.packages import bundle
from noria.functions.captured import STANDARD
from noria.functions.results.notices import SandboxWarning
from noria.jail.machine import Machine
from noria.jail.packages import installer
from noria.jail.protocol.calls import Call
from noria.jail.protocol.hints import JailHints, hints_in
from noria.jail.protocol.outputs import split_output
from noria.native.bootstrap.builds import (
    WheelBuild,
    build_of,
    builds_in,
    other_builds,
    pack_builds,
    wanted_builds,
)
from noria.native.dependencies.requirements import PackageResolver
from noria.native.functions import NativeFunction
from noria.native.reports import CallReport
from noria.work.errors import NodeFault
from tests.native.jails import Bench, require_jail
from tests.native.package_index import install as install
from tests.native.package_index import publish as publish

LAB = """
from importlib import metadata, resources

def process(value):
    for step in metadata.entry_points(group="tiny.steps"):
        value = step.load()(value)
    return value

def version():
    return metadata.version("tiny-project")

def table():
    return resources.files("tiny_lab").joinpath("table.txt").read_text()
"""


def factor():
    import tiny_lab

    return tiny_lab.FACTOR


@pytest.fixture
def reinstall(install, tmp_path):
    def reinstall(number):
        install("tiny_lab", "1", files={"tiny_lab.py": f"FACTOR = {number}"})
        for folder in ("site", "site/tiny_lab-1.dist-info"):
            os.utime(tmp_path / folder, (0, number))

    return reinstall


@pytest.fixture
def on_miner(tmp_path, publish):
    def run(fn, *arguments, packages=()):
        sent = NativeFunction(fn, packages).call(arguments)
        call = sent.requirements.put_into(Call(1, 1 << 30, 120, b"", python=sent.python))
        payload = b"".join(sent.pieces) + pack_builds(sent.requirements.builds.values())
        ended = machine.start(0, call, memoryview(payload), None, bench.spool).result(200)
        return sent.decode(split_output(ended.output)[0], CallReport.parse(ended.log))

    warnings.simplefilter("error", SandboxWarning)
    bench = Bench(tmp_path / "machine", installer=installer.Packages(tmp_path / "packages", 1 << 30))
    with closing(bench.machine) as machine:
        yield run


@pytest.fixture
def in_sandbox():
    def run(fn, *arguments, packages=()):
        with LocalExecutor(max_workers=1, packages=packages) as executor:
            return executor.submit(fn, *arguments).result()

    return run


@pytest.fixture
def lab(install, tmp_path, monkeypatch):
    """An editable package whose metadata, like that of hatchling, does not name its modules."""
    package = tmp_path / "project" / "tiny_lab"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text(LAB)
    (package / "steps.py").write_text("def double(value):\n    return 2 * value\n")
    (package / "table.txt").write_text("rows")
    monkeypatch.syspath_prepend(package.parent)
    url = json.dumps({"url": package.parent.as_uri(), "dir_info": {"editable": True}})
    plugins = {"tiny_project-3.dist-info/entry_points.txt": "[tiny.steps]\ndouble = tiny_lab.steps:double\n"}
    install("tiny_project", "3", files=plugins, url=url)
    return importlib.import_module("tiny_lab")


@pytest.mark.long
def test_a_rebuilt_wheel_is_fetched_again_or_refused(on_miner, publish, reinstall):
    for number in (2, 30):
        publish("tiny_lab", "1", files={"tiny_lab.py": f"FACTOR = {number}"})
        reinstall(number)
        assert on_miner(factor) == number
    reinstall(400)
    with pytest.raises(MachineFailure, match=r'other files than yours for tiny-lab==1.*"tiny-lab@source"'):
        on_miner(factor)
    assert on_miner(factor, packages=["tiny-lab@source"]) == 400


@pytest.mark.long
def test_builds_travel_without_variables(reinstall, tmp_path, monkeypatch):
    def watched(machine, owner, call, payload, *given, **named):
        orders.append((call.env, wanted_builds(builds_in(payload))))
        return start(machine, owner, call, payload, *given, **named)

    require_jail()
    reinstall(2)
    orders = []
    start = Machine.start
    with NativeExecutor.local(1, memory="256 MiB", join=False) as executor:
        monkeypatch.setattr(Machine, "start", watched)
        # The backend then writes its orders as it does for miners.
        monkeypatch.setattr("noria.native.backend.LocalJob", Mock)
        assert executor.submit(factor).result() == 2
    assert orders == [((), dict([build_of(tmp_path / "site/tiny_lab-1.dist-info")]))]


def test_the_most_builds_fit_before_the_longest_hints():
    builds = [WheelBuild(f"{number:08x}", "0" * 8) for number in range(1024)]
    hints = JailHints("/" * 1024, "a" * 64, "b" * 128)
    payload = memoryview(bytes(1 << 16) + pack_builds(builds) + hints.packed())
    assert wanted_builds(builds_in(payload)) == dict(builds)
    assert hints_in(payload) == hints


@pytest.mark.parametrize("error", [None, installer.NoWheel("no answer"), NodeFault("no space")])
def test_invented_builds_cost_one_download_and_fail_no_other_call(reinstall, tmp_path, monkeypatch, error):
    def unpack(_call, _file, line, staging):
        downloads.append(line)
        if error and len(downloads) > 1:
            raise error
        return shutil.copytree(tmp_path / "site", staging / "target", dirs_exist_ok=True)

    reinstall(2)
    downloads = []
    kind, content = build_of(tmp_path / "site/tiny_lab-1.dist-info")
    cache = installer.Packages(tmp_path / "packages", 1 << 30, reserve_bytes=1)
    monkeypatch.setattr(installer._CallInstaller, "_fetch", lambda _, lines, _staging: lines)
    monkeypatch.setattr(installer._CallInstaller, "_unpack", unpack)
    use = partial(cache.use, Path(sys.executable), ["tiny-lab==1"], threading.Event(), Mock())
    for number in range(5):
        with pytest.raises(MachineFailure, match="other files than yours"), use({kind: f"{number:08x}"}):
            pass
    with use({kind: content}) as folder:
        assert (folder / "tiny_lab.py").read_text() == "FACTOR = 2"
    assert len(downloads) == 2


@pytest.mark.parametrize(
    ("file", "text"), [("INSTALLER", "conda"), ("WHEEL", "Tag: cp311-cp311-macosx_11_0_arm64")]
)
def test_a_build_of_conda_or_for_another_platform_is_not_compared(reinstall, tmp_path, file, text):
    metadata = tmp_path / "site/tiny_lab-1.dist-info"
    reinstall(2)
    miner = shutil.copytree(metadata.parent, tmp_path / "miner")
    reinstall(30)
    assert other_builds(miner, dict([build_of(metadata)])).keys() == {"tiny_lab"}
    (metadata / file).write_text(text)
    assert not other_builds(miner, dict(PackageResolver().resolve(["tiny_lab"]).builds.values()))


def test_what_installers_add_is_no_part_of_a_build(reinstall, tmp_path):
    reinstall(2)
    metadata = tmp_path / "site/tiny_lab-1.dist-info"
    before = build_of(metadata)
    with (metadata / "RECORD").open("a") as record:
        for file in ("../../bin/a.py", "bin/a.py", "__pycache__/a.pyc", f"{metadata.name}/INSTALLER"):
            record.write(f"{file},sha256=abc,1\r\n")
    assert build_of(metadata) == before is not None


@pytest.mark.parametrize("versions", ["12", "21"])
def test_leftover_metadata_does_not_choose_the_version(install, tmp_path, versions, recwarn):
    for version in versions:
        install("tiny_lab", version)
    os.utime(tmp_path / f"site/tiny_lab-{version}.dist-info", (0, 0))
    assert PackageResolver().resolve(["tiny_lab"]).packages == (f"tiny-lab=={version}",)
    assert not recwarn
    (tmp_path / "site/tiny_lab.py").write_text("edited = True")
    os.utime(tmp_path / "site")
    with pytest.warns(SandboxWarning, match="several versions of tiny-lab"):
        PackageResolver().resolve(["tiny_lab"])


@pytest.mark.long
def test_a_resumed_run_refuses_a_rebuilt_package(reinstall, tmp_path):
    def run(**options):
        with NativeExecutor.local(1, memory="256 MiB", resume=tmp_path / "run", **options) as executor:
            return executor.submit(factor).result()

    require_jail()
    for _ in range(2):
        reinstall(2)
        assert run() == 2
    reinstall(30)
    with pytest.raises(RunChanged, match="a change to the files of tiny-lab"):
        run()
    assert run(changed="keep") == 2


@pytest.mark.long
@pytest.mark.parametrize("tier", ["on_miner", "in_sandbox"])
def test_entry_points_arrive_or_are_named(lab, install, request, tier):
    run = request.getfixturevalue(tier)
    with pytest.warns(Warning, match=r'entry points of tiny.steps.*packages=\["tiny_lab"\]'):
        assert run(lab.process, 3) == 3
    files = {
        "tiny_more.py": "def triple(value):\n    return 3 * value\n",
        "tiny_more-1.dist-info/entry_points.txt": "[tiny.steps]\ntriple = tiny_more:triple\n",
    }
    install("tiny_more", "1", files=files, url='{"url": "file:///more", "dir_info": {}}')
    with pytest.warns(Warning, match="entry points of tiny.steps.*tiny_more"):
        assert run(lab.process, 3, packages=["tiny_lab"]) == 6
    assert "tiny_more" not in sys.modules
    both = run(lambda: (lab.process(3), lab.version(), lab.table()), packages=["tiny_lab", "tiny_more"])
    assert both == (lab.process(3), "3", "rows")


@pytest.mark.long
def test_a_package_reads_its_own_version_and_data_or_gets_advice(lab, on_miner, in_sandbox):
    assert on_miner(lab.version) == "3"
    for fn, name in ((lab.version, "tiny-project"), (lab.table, "tiny_lab")):
        with pytest.raises(Exception, match=rf'pass packages=\["{name}"\]'):
            in_sandbox(fn)
        assert in_sandbox(fn, packages=[name]) == fn()


@pytest.mark.slow
def test_metadata_that_released_bundles_lacked_is_in_no_fingerprint(lab, monkeypatch):
    present = bundle(["tiny_lab"], STANDARD).data
    monkeypatch.setattr("noria.functions.capture.packages.editable_owners", lambda _: {})
    released = bundle(["tiny_lab"], STANDARD).data
    assert packages_in(present, (), SourceLayout()).digest == packages_in(released, (), SourceLayout()).digest
    assert later_metadata_in(present).keys() == {"the metadata of tiny_project"}


@pytest.mark.long
def test_a_checkpoint_from_before_a_changed_secret_is_refused(tmp_path):
    def run(value, changed=None):
        options = {"resume": tmp_path / "run", "checkpoint": "state", "secrets": {"DATABASE": value}}
        with NativeExecutor.local(1, memory="256 MiB", changed=changed, **options) as executor:
            script = "cat state || { echo $DATABASE > new; mv new state; exit 1; }"
            return executor.submit_command(["sh", "-c", script])

    require_jail()
    assert run("trial").exception() is not None
    with pytest.raises(RunChanged, match=r"unfinished call .* a change to the secret DATABASE"):
        run("real").result()
    assert run("real", "rerun").exception() is not None
    assert run("real").result() == b"real\n"


@pytest.mark.slow
def test_plugins_whose_absence_raises_an_error_cause_no_warning(install, recwarn):
    install("tiny_lab", "1", files={"tiny_lab.py": LAB.replace("tiny.steps", "fsspec.specs")})
    plugins = {"tiny_more-1.dist-info/entry_points.txt": "[fsspec.specs]\ntiny = tiny_more:Files\n"}
    install("tiny_more", "1", files=plugins)
    bundle(["tiny_lab"], STANDARD)
    assert not recwarn
