"""Wheels that a miner downloads for its agents. The index is a folder."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from noria._core import MachineFailure
from noria.cluster.messages import BadReport
from noria.cluster.native import downloads
from noria.cluster.native.messages import QUERY, WheelQuery
from noria.jail.packages import NoWheel, Packages
from noria.jail.protocol.calls import CommandPackages
from tests.cluster.harness import result_of, until
from tests.cluster.native.world import GIB, PYTHON, a_call, returned
from tests.native.package_index import publish  # noqa: F401

ARM = WheelQuery("tiny==1", "3.13.1", "cp313", ("manylinux_2_28_aarch64", "linux_aarch64"))


def query(**changes):
    return msgspec.msgpack.encode(msgspec.structs.replace(ARM, **changes))


@pytest.mark.long
async def test_an_agent_gets_a_package_and_its_dependency_from_the_miner(world, publish, monkeypatch):  # noqa: F811
    monkeypatch.setattr(downloads, "WAIT_SECONDS", 0.1)
    publish("tiny_top", "1", ["tiny_base>=2", 'absent; sys_platform == "win32"'])
    publish("tiny_base", "2", files={"tiny_base.py": "VERSION = 2", "large": os.urandom(1_500_000)})
    await world.add_agent()
    run = world.start("from tiny_base import VERSION as result", python=PYTHON, packages=("tiny-top==1",))
    await until(lambda: run.note.startswith("installing tiny-") or run.done())
    assert not run.done(), run.result()
    assert await returned(run) == (b"2", {})
    assert [path.suffix for path in world.folder.glob("wheels/wheels/*/*")] == [".whl", ".whl"]

    call = a_call().with_packages(CommandPackages(PYTHON, False, ("tiny-top==1",)))
    script = "python -c 'import tiny_base; print(tiny_base.VERSION)' > log; false"
    run = world.start(script, env=call.env, packages=call.packages, keep_on_failure=("log",))
    assert await returned(run) == (b"exit code 1", {"~kept/log": b"2\n"})

    (world.folder / "index" / "unbuilt-1.tar.gz").touch()
    with pytest.raises(MachineFailure, match=r"(?s)unbuilt@source.*No matching distribution"):
        await result_of(world.start(python=PYTHON, packages=("unbuilt==1",)))
    assert not world.cluster.fleet.snapshot().dropped


@pytest.mark.long
def test_the_miner_downloads_for_the_agent_s_platform_and_only_once(tmp_path, publish):  # noqa: F811
    names = [f"tiny-1-cp313-cp313-manylinux_2_28_{processor}.whl" for processor in ("x86_64", "aarch64")]
    for name in names:
        publish("tiny", "1")
        (tmp_path / "index" / "tiny-1-py3-none-any.whl").rename(tmp_path / "index" / name)
    for _ in range(2):
        with Packages(tmp_path / "cache", GIB).download(ARM.line, ARM.options(), threading.Event()) as file:
            assert Path(file.name).name == names[1]
        (tmp_path / "index" / names[1]).unlink(missing_ok=True)


@pytest.mark.parametrize(
    "data",
    [
        *(
            query(line=line)
            for line in ("--pre", "./tiny", "tiny.tar.gz", "tiny @ file:///x", "tiny==1\n", "")
        ),
        *(query(platforms=tags) for tags in ((), ("--pre",), ("linux_x86_64 x",), ("linux_a",) * 101)),
        query(abi="../cp313"),
        query(python="3"),
        b"\xc1",
    ],
    ids=lambda _: "",
)
async def test_no_option_path_or_url_reaches_pip(data):
    served = downloads.PackageDownloads(None, None)
    assert "downloads no wheel" in (await served.ask(data)).problem
    with pytest.raises(BadReport):
        await served.read(0)


async def test_an_attempt_s_wheels_are_capped_and_the_index_stays_secret(tmp_path, monkeypatch):
    def download(line, *_):
        if line == "absent":
            raise NoWheel("401 for http://127.0.0.1/token/simple")
        return (tmp_path / "a.whl").open("rb")

    (tmp_path / "a.whl").write_bytes(b"12345")
    monkeypatch.setattr(downloads, "WHEEL_BYTES_MAX", 9)
    monkeypatch.setattr(downloads, "PACKAGES_MAX", 3)
    packages = SimpleNamespace(download=download)
    with ThreadPoolExecutor(1) as threads, closing(downloads.PackageDownloads(packages, threads)) as served:
        assert (await served.ask(query(line="absent"))).problem == "401 for the index"
        assert [(await served.ask(query())).size for _ in range(4)] == [5] * 4
        assert await served.read(3) == b"45"
        with pytest.raises(MachineFailure, match="packages exceed"):
            await served.ask(query(line="third"))
        with pytest.raises(BadReport, match="more than 3 packages"):
            await served.ask(query(line="fourth"))


async def test_a_call_without_packages_gets_no_wheel(world, publish):  # noqa: F811
    await world.add_agent(SimpleNamespace(run=lambda task: task.get(QUERY + query(), 0)))
    world.start()
    await until(lambda: world.cluster.fleet.snapshot().dropped)
    assert "asked for a package" in world.cluster.fleet.snapshot().dropped[0].reason
