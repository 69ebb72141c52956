"""`packages` sends pure Python packages whole."""

import io
import sys
import zipfile

import pytest

from noria import LocalExecutor
from noria.client import remote
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.capture import packages
from noria.functions.capture.origins import CannotTravel, ImportNotSent, Origin
from noria.functions.results.misses import NOTHING_UNSENT
from tests.client.network_world import executor, world
from tests.client.runtime import python_runtime

pytestmark = pytest.mark.slow

SHOP = """
import importlib, os, pathlib, pkgutil
from importlib import metadata, resources
import till

def facts():
    file = pathlib.Path(__file__).with_name("prices.txt")
    with open(os.path.join(os.path.dirname(__file__), "prices.txt")) as opened:
        return (
            opened.read(), file.read_text(), file.exists(), file.with_name("no").exists(),
            resources.files("shop").joinpath("prices.txt").read_text(),
            pkgutil.get_data("shop", "prices.txt"),
            metadata.version("Corner-Shop"), importlib.import_module("shop.plugins.tax").RATE, till.CASH,
        )
"""
FILES = {
    "shop/__init__.py": SHOP,
    "shop/prices.txt": "tea 3",
    "shop/plugins/tax.py": "RATE = 20",
    "shop/.env": "secret",
    "till.py": "CASH = 5",
    "turbo/__init__.py": "",
    "turbo/core.so": "",
    "racer.py": "",
}
INSTALLED = {
    "corner_shop": ("shop", "Till>=1", "absent; os_name == 'nt'", "turbo; extra == 'fast'"),
    "till": ("till", "corner-shop"),
    "turbo": ("turbo",),
    "racer": ("racer", "turbo"),
}


@pytest.fixture
def site(tmp_path, monkeypatch):
    python_runtime()
    files = dict(FILES)
    for name, (package, *needs) in INSTALLED.items():
        lines = [f"Name: {name}", "Version: 1.5", *(f"Requires-Dist: {each}" for each in needs)]
        files[f"{name}-1.5.dist-info/METADATA"] = "\n".join(lines)
        files[f"{name}-1.5.dist-info/top_level.txt"] = package
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    found = list(packages.metadata.distributions(path=[str(tmp_path)]))
    monkeypatch.setattr(packages.metadata, "distributions", lambda: found)
    yield tmp_path
    for name in [name for name in sys.modules if name.partition(".")[0] in ("shop", "till")]:
        del sys.modules[name]


@pytest.mark.long
def test_a_package_finds_its_files_and_is_uploaded_once(site, monkeypatch):
    import shop

    with (
        world(monkeypatch, site) as network,
        executor(packages=["shop"], fuel_limit=10**10, miners=2) as made,
    ):
        assert made.submit(shop.facts).result() == shop.facts()
        assert made.submit(abs, -1).result() == 1
        data = RuntimeChoice(None, ["shop"]).bundle
        stores = [each.blobs.values() for miner in network.miners for each in miner.assignments.values()]
        assert [sum(data in blob for blob in store) for store in stores] == [1, 1]


def test_a_bundle_has_no_dates_or_hidden_files(site):
    data = RuntimeChoice(None, ["Corner-Shop"]).bundle
    assert data == RuntimeChoice(None, ["till", "shop"]).bundle
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
        assert "shop/.env" not in archive.namelist()
        assert {entry.date_time[0] for entry in archive.infolist()} == {1980}


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("absent", "not installed"),
        ("../shop", "not installed"),
        ("", "not installed"),
        ("json", "part of Python"),
        ("turbo", "compiled"),
        ("shop", "fewer packages"),
    ],
)
def test_unusable_packages_are_refused(site, monkeypatch, name, reason):
    monkeypatch.setattr(packages, "BUNDLE_BYTES_MAX", 100)
    with pytest.raises(CannotTravel, match=reason):
        LocalExecutor(packages=[name])


def test_extras_of_a_name_and_of_a_requirement_are_followed(site):
    with pytest.warns(ImportNotSent, match="turbo"):
        RuntimeChoice(None, ["corner-shop[fast]"])
    (site / "till-1.5.dist-info/METADATA").write_text(
        "Name: till\nVersion: 1\nRequires-Dist: corner-shop[fast]"
    )
    with pytest.warns(ImportNotSent, match="turbo"):
        RuntimeChoice(None, ["till"])


def test_a_string_is_not_a_list_of_names():
    with pytest.raises(TypeError, match="list of names"):
        LocalExecutor(packages="dask")


def test_a_compiled_requirement_causes_a_warning(site):
    with pytest.warns(ImportNotSent, match="turbo"):
        RuntimeChoice(None, ["racer"])


def test_dask_computes_on_an_executor(science):
    import dask
    import dask.array as da

    with LocalExecutor(1, packages=["dask"]) as made:
        assert dask.compute(dask.delayed(lambda x: x + 1)(dask.delayed(pow)(2, 5)), scheduler=made) == (33,)
        assert da.arange(100_000, chunks=-1).sum().compute(scheduler=made) == 4_999_950_000


@pytest.mark.long
def test_a_graph_that_shuffles_through_a_folder_is_refused():
    import dask.bag

    groups = dask.bag.from_sequence(range(6), npartitions=2).groupby(abs, shuffle="disk")
    with LocalExecutor(1, packages=["dask"]) as made, pytest.raises(CannotTravel, match="share no disk"):
        groups.compute(scheduler=made)


def test_cytoolz_travels_as_toolz(science):
    from cytoolz import complement, compose, curry, first, juxt

    function = juxt(compose(str, curry(pow, exp=2), first), complement(len))
    with LocalExecutor(1, runtime=science) as made:
        assert made.submit(function, [3]).result() == ("9", False)


@pytest.mark.long
def test_an_object_of_a_package_answers_after_its_executor(site):
    (site / "till.py").write_text("class Till:\n    def cash(self): return 5")
    import till

    with LocalExecutor(1, packages=["shop"], progress=False) as made:
        returned = made.submit(lambda: {till.Till(): 1, len: 2}).result()
    try:
        assert returned.keys()[0].cash() == 5
    finally:
        remote._SANDBOXES.close()


@pytest.mark.slow
def test_a_missing_package_is_advised_for_the_tier_that_takes_it(site):
    def load(backwards):
        return __import__(backwards[::-1]).__name__

    with LocalExecutor(1) as made:
        pure, compiled = (made.submit(load, name[::-1]).exception() for name in ("shop", "turbo"))
    assert pure.__notes__[0].endswith('name it in packages=["shop"]')
    assert "turbo has compiled modules, so use NativeExecutor" in compiled.__notes__[0]
    refusal = CannotTravel("module socket", f"socket is {Origin.MISSING.value}", "", "")
    refusal.package = "turbo"
    assert "use NativeExecutor" in str(refusal)
    native = NOTHING_UNSENT.explain(ModuleNotFoundError("No module named 'turbo'"), [])
    assert native.__notes__[0].endswith('name it in packages=["turbo"]')
