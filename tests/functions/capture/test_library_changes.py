"""Statements that change a library are found, and those that only use one are not."""

import importlib
import sys
from types import ModuleType

import pytest

from noria.functions.capture.analysis.changes import ChangeKind, written_changes
from noria.functions.capture.analysis.progress import ScriptPosition

LIBRARY = """
import contextlib
table, items = {}, []
class options: pass
def anything(*positional, **named): return anything
set_option = plot = save = append = setdiff1d = register_kind = anything
def add_domain(*given): pass
def hook(function): return function
class Model:
    def fit(self, *given): pass
shared = Model()
@contextlib.contextmanager
def option_context(): yield
precisely = option_context
"""
HELPER = "import some_library\nfrom some_library import add_domain\ndef prepare():\n    add_domain(1)"
START = "import some_library as lib\nfrom some_library import set_option, table\n"


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Import a module whose function `ask` returns the changes at that moment."""
    (tmp_path / "some_library.py").write_text(LIBRARY)
    (tmp_path / "some_helper.py").write_text(HELPER)
    monkeypatch.syspath_prepend(tmp_path)
    # The library lies beside the user's modules, and would pass for one.
    own = ("some_user", "some_helper")
    monkeypatch.setattr("noria.functions.capture.analysis.changes._is_own_file", lambda name, _: name in own)

    def ask(verdict=ChangeKind.SETTER):
        changes = written_changes({"some_library"})
        return [one.name for one in changes if one.verdict is verdict and one.has_run(ScriptPosition())]

    def load(text):
        (tmp_path / "some_user.py").write_text(START + text)
        monkeypatch.setattr("builtins.ask", ask, raising=False)
        monkeypatch.setattr("builtins.UNKNOWN", ChangeKind.UNKNOWN, raising=False)
        return importlib.import_module("some_user")

    yield load
    for name in ("some_user", "some_library", "some_helper"):
        sys.modules.pop(name, None)


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("lib.set_option(1)", "set_option"),
        ("set_option(1)", "set_option"),
        ("old = lib.set_option(1)", "set_option"),
        ("lib.options.size = 1", "options.size"),
        ("setattr(lib, 'size', 1)", "size"),
        ("table['k'] = 1", "table"),
        ("from some_library import *\nitems.append(1)", "items"),
        ("lib.table.update(k=1)", "table"),
        ("if True:\n    lib.items.append(1)", "items"),
        ("@lib.register_kind('a')\nclass A: pass", "register_kind"),
        ("def prepare():\n    import some_library as own\n    own.set_option(1)\nprepare()", "set_option"),
    ],
)
def test_a_change_is_found(load, text, name):
    assert load(f"{text}\nfound = ask()").found == [f"some_library.{name}"]


@pytest.mark.parametrize(
    "text",
    [
        "lib.plot(1)\nlib.save(1)\nprint(lib)\nlib.append(1)\nlib.setdiff1d(1)\nfound = ask()",
        "found = ask()\nlib.set_option(1)",
        "def unused():\n    lib.set_option(1)\nfound = ask()",
        "if __name__ == '__main__':\n    lib.set_option(1)\nfound = ask()",
        "with lib.option_context():\n    pass\nfound = ask()",
        "mine = {}\nmine['k'] = 1\nmine.update(k=2)\nfound = ask()",
    ],
)
def test_other_statements_are_quiet(load, text):
    assert load(text).found == []


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("lib.add_domain(1)", "add_domain"),
        ("lib.append(1)", "append"),
        ("from some_helper import add_domain\nadd_domain(1)", "add_domain"),
        ("import some_helper\nsome_helper.some_library.add_domain(1)", "add_domain"),
        ("_ = lib.plot(1)", "plot"),
        ("done = lib.add_domain(1)", "add_domain"),
        ("[lib.add_domain(one) for one in 'ab']", "add_domain"),
        ("lib.shared.fit(1)", "shared.fit"),
        ("lib.plot().__call__(1)", "plot"),
        ("from some_library import *\nadd_domain(1)", "add_domain"),
        ("short = lib.add_domain\nshort(1)", "add_domain"),
        ("@lib.hook\ndef own(): pass", "hook"),
        ("def prepare():\n    lib.add_domain(1)\nprepare()", "add_domain"),
    ],
)
def test_any_call_for_an_effect_is_found(load, text, name):
    assert load(f"{text}\nfound = ask(UNKNOWN)").found == [f"some_library.{name}"]


@pytest.mark.parametrize(
    "text",
    [
        "made = lib.plot(1)",
        "model = lib.Model()\nmodel.fit(1)",
        "lib.Model().fit(1)",
        "@lib.plot\ndef own(): pass",
        "def fit(lib):\n    lib.fit(1)\nfit(lib.Model())",
        "with lib.precisely():\n    pass",
    ],
)
def test_a_call_that_makes_an_object_is_quiet(load, text):
    assert load(f"lib.set_option(1)\n{text}\nfound = ask(UNKNOWN)").found == []


@pytest.mark.parametrize(("text", "count"), [("some_helper.prepare()", 1), ("", 0)])
def test_a_function_counts_if_another_modules_import_has_called_it(load, text, count):
    module = load(f"import some_helper\n{text}\ndef later(): return ask(UNKNOWN)")
    assert module.later() == ["some_library.add_domain"] * count


def test_any_block_counts_while_it_runs(load):
    module = load("lib.set_option(1)\nwith lib.precisely():\n    inside = ask(UNKNOWN)")
    assert module.inside == ["some_library.precisely"]


def test_a_statement_that_submits_has_not_run(load):
    assert load("lib.set_option(\n    found := ask()\n)").found == []


def test_a_later_statement_of_a_loop_counts(load):
    assert load("for _ in 'ab':\n    found = ask()\n    lib.set_option(1)").found == [
        "some_library.set_option"
    ]


def test_a_running_function_counts_up_to_its_current_line(load):
    text = "def main():\n    first = ask()\n    with lib.option_context():\n        return first, ask()"
    assert load(text).main() == ([], ["some_library.option_context"])


def test_a_mock_counts_inside_its_block(load):
    text = "from unittest.mock import patch\nwith patch.object(lib, 'table', 1):\n    inside = ask()\n"
    module = load(text + "after = ask()")
    assert (module.inside, module.after) == (["some_library.table"], [])


def test_a_reload_is_read_again(load, tmp_path):
    module = load("found = ask()")
    (tmp_path / "some_user.py").write_text(START + "lib.set_option(1)\nfound = ask()")
    assert importlib.reload(module).found == ["some_library.set_option"]


@pytest.mark.parametrize(("name", "count"), [("numpy.some_part", 0), ("some_project.some_part", 1)])
def test_numpy_outside_site_packages_is_not_the_users_code(tmp_path, monkeypatch, name, count):
    file = tmp_path / "some_part.py"
    file.write_text("import sys\nsys.setrecursionlimit(5000)")
    module = ModuleType(name)
    module.__file__ = str(file)
    monkeypatch.setitem(sys.modules, name, module)
    monkeypatch.setattr("noria.functions.capture.analysis.changes._INDEX._imports", None)
    assert sum(change.home is module for change in written_changes({"sys"})) == count
