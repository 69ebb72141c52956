"""Keys and fingerprints within one process."""

import copy
import dataclasses
import importlib
import sys
import types
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.client.resume.identity.fingerprint import STATE, STRUCTURE, Fingerprint
from noria.client.resume.reader import StoredResultDecoder
from noria.functions.capture.pickled import Pickle, Pickled
from noria.functions.preludes.call_setup import NO_SETUP
from noria.native.backend import NativeCalls
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.limits import NativeCallOptions
from noria.native.resume.tier import NativeTier
from tests.calls.identity.probe import TIERS, identities

on_both_tiers = pytest.mark.parametrize("tier", TIERS)

LAB = """
SCALE = 1
SHIFT = 1
class Point:
    pass
def scaled(x):
    return SCALE * x
def shifted():
    return SHIFT
def closure(k):
    return lambda: k * SHIFT
def uses_alpha(x):
    import alpha
def cores():
    import os
    return os.cpu_count()
"""
LEAVES = [None, 0, 0.0, -0.0, False, 0j, "", "R", b"", bytes(8), np.int64(0), np.float64(0), np.int8(0), abs]
VALUES = st.recursive(
    st.sampled_from(LEAVES),
    lambda inner: (
        st.lists(inner, max_size=2)
        | st.lists(inner, max_size=2).map(tuple)
        | st.dictionaries(st.sampled_from("RB"), inner)
        | st.builds(types.SimpleNamespace, V=inner)
    ),
    max_leaves=4,
)


@pytest.fixture
def lab(tmp_path, monkeypatch):
    (tmp_path / "identity_lab.py").write_text(LAB)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("identity_lab")
    del sys.modules["identity_lab"]


def identify(tier, fn, *args, **options):
    return identities(tier, **options).of(fn).call(args, {})


def install(site, name, version, metadata=""):
    info = site / f"{name}-{version}.dist-info"
    info.mkdir(parents=True)
    (site / f"{name}.py").touch()
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{metadata}")
    (info / "RECORD").write_text(f"{name}.py,,\n")
    (info / "INSTALLER").write_text("pip\n")


@pytest.mark.long
@on_both_tiers
def test_two_values_have_one_key_exactly_if_they_are_the_same(tier):
    identity = identities(tier).of(repr)
    shown = {}

    @given(VALUES)
    def check(value):
        key, fingerprint = identity.call((value,), {})
        assert identity.call((copy.deepcopy(value),), {}) == (key, fingerprint)
        assert shown.setdefault(key, repr(value)) == repr(value)

    check()


@on_both_tiers
def test_names_and_order_of_arguments_count(tier):
    identity = identities(tier).of(dict)
    calls = [
        (("a", 1), {}),
        ((), {"a": 1}),
        (({"a": 1},), {}),
        ((), {"a": 1, "b": 1}),
        ((), {"b": 1, "a": 1}),
    ]
    assert len({identity.call(*call)[0] for call in calls}) == len(calls)


@pytest.mark.long
@on_both_tiers
def test_earlier_functions_and_items_do_not_count(tier, lab):
    items = [1, lab.Point(), np.ones(3), lab.shifted, np.float64(1), 2, lab.Point()]
    alone = [identify(tier, lab.scaled, item) for item in items]
    executor = identities(tier)
    executor.of(lab.shifted)
    copy.copy(lab.Point())
    identity = executor.of(lab.scaled)
    assert [identity.call((item,), {}) for item in reversed(items)] == alone[::-1]


@on_both_tiers
def test_a_map_keeps_its_functions_state_and_sees_that_of_later_items(tier, lab):
    identity = identities(tier).of(lab.scaled)
    plain = identity.call((1,), {})
    _, first = identity.call((lab.shifted,), {})
    lab.SHIFT = 2
    identity.refresh()
    assert identity.call((lab.shifted,), {})[1].changes(first) == ["the global identity_lab.SHIFT"]
    lab.SCALE = 2
    identity.refresh()
    assert identity.call((1,), {}) == plain
    assert identity.call((lab.Point,), {}) != identify(tier, lab.scaled, lab.Point)


@on_both_tiers
def test_closures_among_the_arguments_have_keys_of_their_own(tier, lab):
    one, two, again = (identify(tier, repr, [lab.closure(k)]) for k in (1, 2, 1))
    assert one == again
    assert one[0] != two[0]
    lab.SHIFT = 2
    key, fingerprint = identify(tier, repr, [lab.closure(1)])
    assert (key, fingerprint.changes(one[1])) == (one[0], ["the global identity_lab.SHIFT"])


@pytest.mark.long
@on_both_tiers
def test_large_data_behind_equal_steps_counts(tier):
    identity = identities(tier).of(len)
    arrays = [np.full(10_000, 1.0), np.full(10_000, 2.0)]
    assert len({identity.call((array, array), {})[0] for array in arrays}) == 2


@on_both_tiers
def test_a_returned_object_counts_by_its_pickle_and_its_classes(tier, lab):
    remote = Pickled()
    remote._pickle = Pickle("Point", b"one", (lab.Point,), "python", ())
    key, fingerprint = identify(tier, repr, remote)
    lab.Point.size = 2
    assert identify(tier, repr, remote)[1].changes(fingerprint) == ["the class identity_lab.Point"]
    remote._pickle = dataclasses.replace(remote._pickle, data=b"two")
    assert identify(tier, repr, remote)[0] != key


@on_both_tiers
def test_the_seed_counts(tier):
    none, zero, one = (identify(tier, abs, 1, seed=seed)[1] for seed in (None, 0, 1))
    assert zero.changes(none) == one.changes(zero) == ["seed"]


def test_the_runtime_counts():
    science = identify("sandbox", abs, 1, runtime="python-science")[1]
    assert "the runtime" in science.changes(identify("sandbox", abs, 1)[1])


def test_the_version_of_python_counts(monkeypatch):
    before = identify("native", abs, 1)[1]
    monkeypatch.setattr("noria.native.identity.calls.PYTHON", "3.99")
    assert identify("native", abs, 1)[1].changes(before) == ["the version of Python"]


def test_an_optional_package_counts_by_its_version_and_not_by_its_import(lab, tmp_path, monkeypatch):
    found = []
    for version in ("1.0", "2.0"):
        site = tmp_path / version / "site-packages"
        install(site, "alpha", "1.0", 'Requires-Dist: beta; extra == "plot"\n')
        install(site, "beta", version)
        monkeypatch.syspath_prepend(site)
        found.append(identify("native", lab.uses_alpha, 1)[1])
    assert found[1].changes(found[0]) == ["the package beta"]
    monkeypatch.setitem(sys.modules, "beta", types.ModuleType("beta"))
    assert identify("native", lab.uses_alpha, 1)[1] == found[1]


@pytest.fixture
def optional_beta(tmp_path, monkeypatch):
    site = tmp_path / "site-packages"
    install(site, "alpha", "1.0", 'Requires-Dist: gamma\nRequires-Dist: beta; extra == "plot"\n')
    # A package that miners install anyway is no further change.
    install(site, "beta", "1.0", 'Requires-Dist: gamma; extra == "fast"\n')
    install(site, "gamma", "1.0")
    monkeypatch.syspath_prepend(site)


@pytest.mark.usefixtures("optional_beta")
def test_an_optional_package_counts_if_the_scripts_text_decides_its_use(lab, tmp_path, monkeypatch):
    def fingerprint(text, **options):
        script = types.ModuleType("__main__")
        script.__file__ = str(tmp_path / "main.py")
        Path(script.__file__).write_text(text)
        monkeypatch.setitem(sys.modules, "__main__", script)
        return identify("native", lab.uses_alpha, 1, **options)[1]

    def changes(text, **options):
        return fingerprint(text, **options).changes(fingerprint("'A docstring.'"))

    named = ["the use of the optional package beta"]
    assert changes("'A docstring.'\nimport os\nfrom beta.plots import line") == named
    assert changes("", packages=["beta"]) == named
    assert changes("import os, json\nsweep()\nimport beta") == []


@pytest.mark.long
@pytest.mark.usefixtures("optional_beta")
@pytest.mark.parametrize("was_loaded", [False, True])
def test_a_miners_result_is_outdated_if_an_optional_package_has_come_or_gone(lab, monkeypatch, was_loaded):
    def reader(is_loaded):
        monkeypatch.setitem(sys.modules, "beta", types.ModuleType("beta") if is_loaded else None)
        tier = NativeTier(
            NativeCalls(NativeCallOptions(), ModuleTransferPolicy(), NO_SETUP, None, None, None, False),
            Path(),
        )
        return StoredResultDecoder(tier, "uses_alpha", lab.uses_alpha)

    def reuse(is_loaded, replicas):
        result = types.SimpleNamespace(replicas=replicas)
        return reader(is_loaded).changes(symbols, result, ())

    first = reader(was_loaded)
    symbols = first.symbols(first.freeze()((), ""), ())
    assert reuse(was_loaded, ["a receipt"]) == reuse(not was_loaded, []) == []
    assert reuse(not was_loaded, ["a receipt"]) == ["the use of the optional package beta"]


def test_the_cores_count_if_the_code_asks_for_them(lab):
    def changes(fn):
        calls = (
            NativeCalls(
                NativeCallOptions(cores_per_call=n), ModuleTransferPolicy(), NO_SETUP, None, None, None, False
            )
            for n in (1, 2)
        )
        one, two = (NativeTier(each, Path()).identity(fn).call((), {})[1] for each in calls)
        return two.changes(one)

    assert changes(lab.cores) == ["the number of cores"]
    assert changes(lab.shifted) == []


def test_a_pickle_that_is_too_deep_to_read_counts_by_its_bytes(lab):
    found = []
    for value in (1, 2, 2):
        lab.SCALE = value
        for _ in range(sys.getrecursionlimit() // 3):
            lab.SCALE = (lab.SCALE,)
        found.append(identify("native", lab.scaled, lab.SCALE))
    assert found[1] == found[2]
    assert found[0][0] != found[1][0]
    assert found[0][1].changes(found[1][1]) == ["the code or its data"]


def test_a_command_counts_by_its_words_and_env():
    command = identities("native").command()
    key, fingerprint = command.call(["cat", "a"], {})
    assert command.call(["cat", Path("a")], {})[0] == key != command.call(["cat a"], {})[0]
    other = identities("native", env={"A": "1"}).command()
    assert other.call(["cat", "a"], {})[1].changes(fingerprint) == ["env"]


def test_consequences_are_named_only_without_a_cause():
    old = Fingerprint({"z": b"1", STATE: b"1", STRUCTURE: b"1"})
    assert Fingerprint({"a": b"1", "z": b"2", STATE: b"2"}).changes(old) == ["z", "a"]
    assert Fingerprint({"z": b"1", STATE: b"2"}).changes(old) == [STATE]
    assert old.changes(old) == []
