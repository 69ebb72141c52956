"""The site's sources: copied pages, their links, and the generated references."""

import re
from dataclasses import fields
from pathlib import Path

import pytest
import typer

import noria
from docs.site import pages, references
from noria.node.config import NodeConfig
from tests.documents import PACKAGE, read, section, table_rows


def write(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def test_linked_files_become_pages(tmp_path: Path) -> None:
    kept = "[a](#a) [b](http://127.0.0.1/) [c](missing.md)\n```\n[d](../../demo)\n```\n"
    write(
        tmp_path,
        {
            "docs/guide/a.md": "[demo](../../demo) [run](../../demo/README.md#run) " + kept,
            "demo/README.md": "[guide](../docs/guide/a.md#a)\n| `a\\|b` | c\\|d |",
            "demo/run.py": "calls[0](README.md)",
            "demo/__pycache__/run.pyc": "",
            "unlinked.md": "",
        },
    )
    found = {str(path): text.decode() for path, text in pages.collect(tmp_path).items()}
    assert found == {
        "guide/a.md": "[demo](../repository/demo/index.md) [run](../repository/demo/read-me.md#run) " + kept,
        "repository/demo/index.md": pages.UNSEARCHED
        + "# `demo`\n\n- [`README.md`](read-me.md)\n- [`run.py`](run.py.md)\n",
        "repository/demo/read-me.md": "[guide](../../guide/a.md#a)\n| `a|b` | c\\|d |",
        "repository/demo/run.py.md": pages.UNSEARCHED
        + "# `demo/run.py`\n\n`````python\ncalls[0](README.md)\n`````\n",
    }


def test_the_navigation_follows_the_indexes(tmp_path: Path) -> None:
    write(
        tmp_path,
        {
            "index.md": "[x](x.md)\n## Use\n| [A](a.md) | see [x](x.md) |\n| [B](b/index.md) | |\n## Text\n",
            "b/index.md": "# B\n## Speed\n| [`c`](c.md) | |\n",
        },
    )
    assert pages.navigation(tmp_path / "index.md", tmp_path) == [
        {"Use": [{"A": "a.md"}, {"B": ["b/index.md", {"Speed": [{"c": "b/c.md"}]}]}]}
    ]


def test_the_navigation_nests_headings_and_shows_the_benchmarks_as_one_page(tmp_path: Path) -> None:
    write(
        tmp_path,
        {
            "index.md": "\n## Use\n| [A](a/index.md) | |\n### More\n| [B](benchmarks/index.md) | |\n",
            "a/index.md": "# A\n| [C](c.md) | |\n",
            "benchmarks/index.md": "# B\n## Speed\n| [D](d.md) | |\n",
        },
    )
    assert pages.navigation(tmp_path / "index.md", tmp_path) == [
        {"Use": [{"A": ["a/index.md", {"C": "a/c.md"}]}, {"More": [{"B": ["benchmarks/index.md"]}]}]}
    ]


def test_the_commands_omit_what_is_hidden(monkeypatch: pytest.MonkeyPatch) -> None:
    app = typer.Typer(add_completion=False)

    @app.command("old", hidden=True)
    @app.command("pay", epilog="An example.")
    def pay(to: str = typer.Option("me", help="A|B or <C>."), former: str = typer.Option("", hidden=True)):
        """Pay an account."""

    monkeypatch.setattr(references, "app", app)
    text = references.commands()
    assert re.findall("^#+ (.*)", text, re.MULTILINE) == ["`noria`", "`noria pay`"]
    [(flags, meaning)] = table_rows(text)
    assert (flags.split()[0], meaning) == ("`--to", "A&#124;B or &lt;C>. [default: me]")
    assert "Pay an account." in text
    assert "An example." in text


@pytest.mark.slow
def test_the_python_reference_has_each_public_name_once() -> None:
    text = references.python()
    assert sorted(re.findall(r"^::: noria\.(\w+)", text, re.MULTILINE)) == noria.__all__
    order = [".Executor\n", "## Errors", ".JobError\n", "## Warnings", ".JobWaits\n"]
    assert sorted(order, key=text.index) == order


def test_each_setting_has_its_default_and_meaning() -> None:
    rows = table_rows(references.settings())
    assert len(rows) == len(fields(NodeConfig))
    assert ["`mdns`, `NORIA_MDNS`", "`false`", "Whether to discover peers on the local network."] in rows
    assert ["`rpc_port`, `NORIA_RPC_PORT`", "`8545`", "See `rpc_host`."] in rows


def test_the_committed_settings_are_current() -> None:
    page = read(references.SETTINGS_PAGE)
    assert page == references.with_current_settings(page), "run `python -m docs.site.references`"
    assert references.settings() in page


def test_the_page_lists_each_other_variable() -> None:
    sources = "".join(read(path) for path in PACKAGE.rglob("*.py") if "_example-files" not in path.parts)
    used = set(re.findall(r'"(NORIA_[A-Z_]*[A-Z])"', sources))
    rows = table_rows(section(references.SETTINGS_PAGE, "Environment variables"))
    listed = {row[0].strip("`") for row in rows}
    assert listed <= used <= listed | {f"NORIA_{field.name.upper()}" for field in fields(NodeConfig)}
