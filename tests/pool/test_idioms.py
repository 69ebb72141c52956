"""What programs for process pools commonly do either works, or is told how it can."""

import ctypes
import multiprocessing
import sys
import threading
from pathlib import Path
from types import ModuleType

import dask
import pytest
from tqdm import tqdm

from noria import CannotTravel, FileNotSent, Pool, SandboxWarning
from noria.client.files.renaming import CURRENT, Renaming
from noria.functions.captured import capture
from tests.native.image_fixtures import script  # noqa: F401
from tests.native.jails import require_jail

pytestmark = pytest.mark.long


@pytest.fixture(params=[False, True], ids=["sandbox", "native"])
def native(request):
    if request.param:
        require_jail()
    return request.param


def worker():
    process = multiprocessing.current_process()
    return process.name, process._identity


def test_the_sandbox_has_the_current_process_but_no_more_of_multiprocessing():
    with Pool(1, local=True) as pool:
        with pytest.warns(SandboxWarning, match="same name, number and id"):
            assert pool.apply(worker) == ("ForkPoolWorker-1", (1,))
        with pytest.raises(CannotTravel, match="module multiprocessing"):
            pool.apply(lambda: (worker(), multiprocessing.Queue()))


def keep_lock(lock, step):
    global LOCK, STEP
    LOCK, STEP = lock, step


def locked_step():
    with LOCK, LOCK:
        return STEP


def test_an_initializer_gets_its_own_lock_for_that_of_tqdm_and_for_no_other(native, monkeypatch):
    monkeypatch.setattr(tqdm, "_lock", threading.RLock(), raising=False)
    with Pool(1, keep_lock, (tqdm.get_lock(), 3), local=True, native=native) as pool:
        assert pool.apply(locked_step) == 3
    other = multiprocessing.get_context("fork").RLock()
    with pytest.raises(CannotTravel), Pool(1, keep_lock, (other, 3), local=True, native=native) as pool:
        pool.apply(locked_step)


def write_row(path, name, show):
    Path(name).write_text(f"{show(path)},{path.read_text()}\n")


def test_an_alias_in_a_written_table_warns_once(native, tmp_path, monkeypatch):
    (tmp_path / "study").mkdir()
    (tmp_path / "a.txt").write_text("7")
    monkeypatch.chdir(tmp_path / "study")
    path = Path("../a.txt")
    with Pool(1, local=True, native=native, writes=["rows"]) as pool:
        pool.apply(write_row, (path, "rows/1.csv", lambda path: path.name))
        with pytest.warns(FileNotSent, match="rows/2.csv.*outer-folder"):
            pool.apply(write_row, (path, "rows/2.csv", str))
        pool.apply(write_row, (path, "rows/3.csv", str))
    assert Path("rows/1.csv").read_text() == "a.txt,7\n"


def test_an_alias_is_found_across_the_pieces_of_a_file():
    assert Renaming().alias_in(bytes([byte]) for byte in b"1,%b/a" % bytes(CURRENT)) == CURRENT.name


def test_a_compiled_function_without_a_module_is_blamed_on_its_package(monkeypatch):
    # As OpenCV does, make a function from a C definition alone. This is that of `len`.
    definition = ctypes.c_void_p.from_address(id(len) + object.__basicsize__)
    make = ctypes.PYFUNCTYPE(ctypes.py_object, *[ctypes.c_void_p] * 3)(
        ("PyCFunction_NewEx", ctypes.pythonapi)
    )
    function = make(definition, None, None)
    package = ModuleType("vision")
    vars(package).update(__file__="/vision.so", len=function)
    monkeypatch.setitem(sys.modules, "vision", package)
    with pytest.raises(CannotTravel, match=r"vision is a compiled extension.*Pool\(native=True\)"):
        capture(lambda: function([]))


def test_a_package_that_names_a_missing_module_is_advised_to_travel_whole():
    with pytest.raises(CannotTravel, match="outside the unit") as refusal:
        capture(lambda: multiprocessing.Queue())
    refusal.value.package = "loguru"
    assert 'pass packages=["loguru"]' in str(refusal.value)


def test_the_sandbox_gets_the_array_settings_of_dask(science):
    with Pool(1, local=True, packages=["dask"]) as pool, dask.config.set({"array.chunk-size": "1KiB"}):
        assert pool.apply(lambda: dask.config.get("array.chunk-size")) == "1KiB"
