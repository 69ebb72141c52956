"""What a Mac's client sends to a Linux miner, and what it gets back. The Mac is only a patched name."""

import errno
import importlib
import os
import pickle
import re
import signal
import sys
import tempfile
from datetime import tzinfo
from errno import EAGAIN
from fcntl import F_GETLK as LOCK_QUERY
from types import SimpleNamespace

import numpy as np
import pytest

from noria import CannotTravel, NativeExecutor
from noria.client.remote import CannotLoad
from noria.functions.results.notices import SandboxWarning
from noria.functions.zones import standard_zone
from noria.jail.process import JailUnavailable
from noria.native.bootstrap import systems
from noria.native.dependencies.requirements import PackageOrigin, PackageResolver
from noria.native.functions import NativeFunction
from noria.primitives.system import NeedsLinux
from noria.work.foreign_errors import FOREIGN
from tests.native.package_index import install as install
from tests.native.warm_jail import run as run
from tests.native.warm_jail import send as send

pytestmark = pytest.mark.slow


@pytest.fixture
def mac(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")


def pins(*tops, option=()):
    return PackageResolver(option).resolve(tops).packages


def test_a_macs_dependencies_are_not_pinned(install, mac):
    needs = ['tiny_nap; sys_platform == "darwin"', 'tiny_cuda; platform_system == "Linux"', "pyobjc-core"]
    install("tiny_top", "2.0", [*needs, 'tiny_arm; platform_machine == "arm64"', "tiny_base"])
    for name in ("tiny_nap", "tiny_arm", "tiny_base"):
        install(name, "1")
    install("pyobjc_core", "10", files={"tiny_objc/__init__.py": ""})
    requirements = PackageResolver().resolve(["tiny_top", "tiny_objc"])
    assert requirements.packages == ("tiny-base==1", "tiny-top==2.0")
    assert not requirements.source_modules


def test_tensorflow_gets_the_name_that_it_has_on_linux(install, mac):
    files = {"tiny_flow/__init__.py": "", "tiny_flow/core.dylib": ""}
    install("tensorflow_macos", "2.15.0", ["tiny_base"], files=files)
    install("tiny_base", "1")
    assert pins("tiny_flow") == ("tensorflow==2.15.0", "tiny-base==1")
    assert pins("tiny_flow", option=["tensorflow==2.16.1"]) == ("tensorflow==2.16.1", "tiny-base==1")


def test_a_call_that_needs_a_macs_module_is_refused_or_warned(install, mac):
    def may_import():
        import tiny_mlx

        return tiny_mlx

    install("mlx", "0.29", files={"tiny_mlx/__init__.py": "class Array: ..."})
    module = importlib.import_module("tiny_mlx")
    with pytest.warns(SandboxWarning, match="fails if it imports tiny_mlx"):
        assert NativeFunction(may_import).call(()).packages == ()
    for function, arguments in (lambda: module.Array(), ()), (id, (module.Array(),)):
        with pytest.raises(CannotTravel, match=r"tiny_mlx.*built for macOS"):
            NativeFunction(function).call(arguments)
    assert NativeFunction(id, ["mlx==0.29"]).call((module.Array(),)).packages == ("mlx==0.29",)


def test_a_package_that_pip_has_built_travels_unless_it_is_compiled(install, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("PIP_CACHE_DIR", raising=False)
    (cache := tmp_path / "Library/Caches/pip/wheels/a/b/c/d").mkdir(parents=True)
    inner = {"tiny_plain": "data.txt", "tiny_lib": "libz.dylib", "tiny_ext": "x.cpython-312-darwin.so"}
    for name, file in inner.items():
        (cache / f"{name}-1-py3-none-any.whl").touch()
        install(name, "1", files={f"{name}/__init__.py": "", f"{name}/{file}": ""})
    assert list(map(PackageResolver().origin, inner)) == [
        PackageOrigin.SOURCE,
        PackageOrigin.INSTALLED,
        PackageOrigin.INSTALLED,
    ]


def test_homebrews_linked_packages_have_no_record(tmp_path, monkeypatch):
    cellar = tmp_path / "Cellar/tiny/1.2/lib/python3.12/site-packages"
    (site := tmp_path / "lib/python3.12/site-packages").mkdir(parents=True)
    for name in ("tiny_brew", "tiny_brew-1.2.dist-info"):
        (cellar / name).mkdir(parents=True)
        (site / name).symlink_to(cellar / name)
    (cellar / "tiny_brew/__init__.py").touch()
    (cellar / "tiny_brew-1.2.dist-info/METADATA").write_text("Name: tiny_brew\nVersion: 1.2\n")
    (cellar / "tiny_brew-1.2.dist-info/INSTALLER").write_text("brew")
    monkeypatch.syspath_prepend(site)
    assert pins("tiny_brew") == ("tiny-brew==1.2",)


@pytest.mark.parametrize("folder", ["/private/var/db/timezone/tz/1/zoneinfo", "/usr/share/zoneinfo.default"])
def test_a_macs_zone_has_its_name(folder):
    zone = type("tzfile", (tzinfo,), {"__module__": "dateutil.tz", "_filename": f"{folder}/Europe/Lisbon"})
    assert standard_zone(zone()).key == "Europe/Lisbon"


@pytest.mark.long
def test_the_systems_numbers_travel_by_name(send, monkeypatch):
    def look(sent, error):
        return EAGAIN, LOCK_QUERY, int(sent), error.errno, error.filename

    expected = EAGAIN, LOCK_QUERY, int(signal.SIGUSR1), EAGAIN, "file"
    monkeypatch.setattr(errno, "EAGAIN", 35)
    monkeypatch.setitem(errno.errorcode, 35, "EAGAIN")
    monkeypatch.setattr("fcntl.F_GETLK", 7)
    monkeypatch.setitem(globals(), "EAGAIN", 35)
    monkeypatch.setitem(globals(), "LOCK_QUERY", 7)
    monkeypatch.setattr(signal.SIGUSR1, "_value_", 30)
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        call = NativeFunction(look).call((signal.SIGUSR1, BlockingIOError(35, "again", "file")))
    assert send(call) == expected


def test_a_returned_signal_keeps_its_name(run, monkeypatch):
    remote = run(lambda: signal.SIGUSR1)
    monkeypatch.setitem(signal.Signals._value2member_map_, int(signal.SIGUSR1), signal.SIGBUS)
    monkeypatch.setitem(signal.Signals._value2member_map_, 30, signal.SIGUSR1)
    monkeypatch.setattr(signal.SIGUSR1, "_value_", 30)
    assert remote.load() is signal.SIGUSR1


def test_an_exception_gets_the_clients_number(run, monkeypatch):
    def fail(name):
        number = getattr(errno, name)
        raise OSError(number, os.strerror(number))

    expected = {"ENOTEMPTY": 66, "EDEADLK": 11, "EREMOTEIO": FOREIGN + errno.EREMOTEIO}
    monkeypatch.setattr(errno, "ENOTEMPTY", 66)
    monkeypatch.setattr(errno, "EDEADLK", 11)
    monkeypatch.delattr(errno, "EDEADLOCK")
    monkeypatch.delattr(errno, "EREMOTEIO")
    for name, number in expected.items():
        with pytest.raises(OSError, match=f"Errno {number}]") as raised:
            run(fail, name)
        assert raised.value.errno == number


@pytest.mark.skipif(np.finfo(np.longdouble).nmant == 52, reason="long doubles are doubles here")
@pytest.mark.parametrize("kind", [np.longdouble, np.clongdouble, [("x", np.longdouble)]])
def test_long_doubles_never_change_their_format(run, monkeypatch, kind):
    array = np.ones(2, kind)
    remotes = run(lambda given: (given, given[0]), array)
    assert (remotes[0].load() == array).all()
    assert remotes[1].load() == array[0]
    monkeypatch.setattr(systems, "_mantissa_bits", lambda: 105)
    for remote in remotes:
        with pytest.raises(CannotLoad, match=r"astype\(float\)"):
            remote.load()
    with pytest.raises(pickle.UnpicklingError, match=r"astype\(float\)"):
        run(len, array)


class Model(np.ndarray):
    pass


@pytest.mark.parametrize(
    ("use", "line", "answer"),
    [
        (lambda it: it.dot, 0, 5),
        (lambda it: it.size, 1, 2),
        (len, 0, 2),
        (lambda it: it == 0, 0, [True, True]),
        (lambda it: it[0], 0, None),
        (lambda it: 1 - it, 0, [0, 0]),
        (iter, 0, [1, 2]),
    ],
)
def test_without_a_jail_a_remote_names_the_line_that_works(run, monkeypatch, use, line, answer):
    def submit(function, *arguments):
        return SimpleNamespace(result=lambda: run(function, *arguments, trusts=True))

    remote = run(lambda: np.array([1, 2]).view(Model))
    monkeypatch.setattr(sys, "platform", "darwin")
    with pytest.raises(JailUnavailable, match=r"needs Linux.*remote\.load") as raised:
        use(remote)
    typed = re.findall(r"executor\.submit.*?\.result\(\)", str(raised.value))[line]
    names = {"executor": SimpleNamespace(submit=submit), "operator": importlib.import_module("operator")}
    result = eval(typed, names | {"remote": remote, "x": -1 if answer is None else [1, 2]})
    assert np.array(result).tolist() == (2 if answer is None else answer)


def test_a_local_executor_is_refused_before_it_creates_anything(mac, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with pytest.raises(NeedsLinux, match=r"NativeExecutor\.local\(\) needs Linux"):
        NativeExecutor.local(resume=tmp_path / "run", output=tmp_path / "output")
    assert not list(tmp_path.iterdir())
