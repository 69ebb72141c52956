"""A library's first use in a unit costs less fuel with the shortcuts, and gives the same results."""

import pytest

from noria import LocalExecutor
from noria.functions.capture.scripts import read_script
from noria.functions.captured import SCIENCE, capture
from noria.functions.preludes import shortcuts
from noria.functions.preludes.patch_code import packed_modules
from noria.functions.results.decode import decode_result
from noria.work.carried.shortcut_guest import LIBRARY
from noria.work.science_patches.intent import marks
from tests.native.package_index import install as install
from tests.science.units import FUEL_LIMIT, run

PLUGIN = """
NATIVE_PACKAGE = "tiny_frames"

def is_native(value):
    return False
"""


def fit():
    import numpy as np
    from sklearn.svm import SVC

    rows = np.random.default_rng(0).random((150, 4))
    kinds = (3 * rows[:, 0]).astype(int)
    return SVC(random_state=0).fit(rows[:100], kinds[:100]).score(rows[100:], kinds[100:])


def plugins_of_narwhals():
    from narwhals import plugins

    return [[one.name for one in plugins._discover_entrypoints()] for _ in range(2)]


def all_plugins():
    from importlib import metadata

    return list(map(repr, metadata.entry_points()))


def imports():
    import defusedxml
    from PIL import TiffImagePlugin

    return defusedxml.__file__, defusedxml.__path__, TiffImagePlugin.__spec__.origin


def artists():
    from matplotlib.artist import Artist

    kinds = [type("Dot", (Artist,), {}) for _ in range(4)]
    Artist.set_gid.__doc__ = "Changed.\n\nACCEPTS: a later text"
    Artist.set_url._kwarg_doc = "a later note"
    return [kind.set.__doc__ for kind in (*kinds, type("Dot", (Artist,), {}))]


@pytest.mark.parametrize(
    ("function", "share"),
    [(fit, 0.15), (plugins_of_narwhals, 0.06), (all_plugins, 0.1), (imports, 0.85), (artists, 0.85)],
)
def test_a_shortcut_saves_fuel_and_keeps_the_result(program, function, share):
    call = capture(function, SCIENCE).call()
    long = program.run(call.archive, FUEL_LIMIT)
    short = program.run(shortcuts.with_shortcuts(call).archive, FUEL_LIMIT)
    assert decode_result(short.output) == decode_result(long.output)
    assert short.fuel < share * long.fuel


def test_the_library_has_no_module_that_its_name_alone_would_misplace(program):
    def ambiguous(library):
        import zipimport

        files = zipimport.zipimporter(library)._get_files()
        return [name for name in files if name[-3:] == ".py" and name + "c" in files]

    assert run(program, ambiguous, LIBRARY) == []


@pytest.mark.usefixtures("science")
def test_a_small_fit_is_cheap_in_an_executor():
    with LocalExecutor(1) as executor:
        future = executor.submit(fit)
        assert future.result() > 0.8
    assert future.fuel < 120_000_000


@pytest.mark.usefixtures("science")
def test_narwhals_finds_the_plugin_of_a_sent_package(install):
    files = {
        "tiny_frames.py": PLUGIN,
        "tiny_frames-1.dist-info/entry_points.txt": "[narwhals.plugins]\ntiny = tiny_frames\n",
    }
    install("tiny_frames", "1", files=files)
    with LocalExecutor(1, runtime="python-science", packages=["tiny_frames"]) as executor:
        assert executor.submit(plugins_of_narwhals).result() == [["tiny"], ["tiny"]]


def test_a_script_gets_the_shortcuts(program, tmp_path):
    path = tmp_path / "check.py"
    path.write_text("from sklearn.svm import SVC\ndef main():\n    return SVC().fit([[0], [1]], [0, 1]).tol")
    main = read_script(path).function("main")
    outcome = program.run(shortcuts.script_with_shortcuts(main.compiled(main.call((), {}))), FUEL_LIMIT)
    assert decode_result(outcome.output) == "0.001"
    assert outcome.fuel < 200_000_000


def test_a_group_installs_the_shortcuts_once(program):
    def replacement():
        import zipimport

        return id(zipimport.zipimporter.get_filename)

    group = shortcuts.with_shortcuts(capture(replacement, SCIENCE).group([(), ()]))
    first, second = decode_result(program.run(group.archive, FUEL_LIMIT).output)
    assert first == second


def test_the_shortcuts_name_no_integer_type_and_never_make_a_call_too_large(monkeypatch):
    call = capture(abs, SCIENCE).call((1,))
    sent = shortcuts.with_shortcuts(call).archive
    assert not any(marks(sent.replace(packed_modules(), b""), ()))
    monkeypatch.setattr(shortcuts, "MAX_ARCHIVE_BYTES", len(sent) - 1)
    assert shortcuts.with_shortcuts(call) is call
