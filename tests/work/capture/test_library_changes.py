"""Statements that change a library are found, and those that only use one are not."""

import importlib
import sys

import pytest

from noria.work.capture.library_changes import library_changes

LIBRARY = """
import contextlib
table, items = {}, []
class options: pass
def anything(*positional, **named): return anything
set_option = plot = save = append = setdiff1d = register_kind = anything
@contextlib.contextmanager
def option_context(): yield
"""
START = "import some_library as lib\nfrom some_library import set_option, table\n"


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Import a module whose function `ask` returns the changes at that moment."""
    (tmp_path / "some_library.py").write_text(LIBRARY)
    monkeypatch.syspath_prepend(tmp_path)

    def ask(repeated=()):
        return [change.name for change in library_changes({"some_library"}, repeated)]

    def load(text):
        (tmp_path / "some_user.py").write_text(START + text)
        monkeypatch.setattr("builtins.ask", ask, raising=False)
        return importlib.import_module("some_user")

    yield load
    del sys.modules["some_user"], sys.modules["some_library"]


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("lib.set_option(1)", "set_option"),
        ("set_option(1)", "set_option"),
        ("old = lib.set_option(1)", "set_option"),
        ("lib.options.size = 1", "options.size"),
        ("setattr(lib, 'size', 1)", "size"),
        ("table['k'] = 1", "table"),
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
        "lib.set_option(1)\nfound = ask({'set_option'})",
        "mine = {}\nmine['k'] = 1\nmine.update(k=2)\nfound = ask()",
    ],
)
def test_other_statements_are_quiet(load, text):
    assert load(text).found == []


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
