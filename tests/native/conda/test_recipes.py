"""Environment files as people write them."""

import os
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st
from packaging.requirements import Requirement

from noria.native.conda import lock_of
from noria.native.conda.channel_names import ChannelNames
from noria.native.conda.lock_files import TITLE, parse_lock
from noria.native.conda.pip_section import PipSection
from noria.native.conda.recipes import CondaRecipe, RecipeError, read_text, recipe_of_text
from noria.native.conda.solving import stated_lock
from noria.primitives.errors import InvalidOption

pytest.importorskip("yaml")

EXPORTED = """\
name: study  # für Zoë
channels:
  - https://conda.anaconda.org/conda-forge/
  - nodefaults
dependencies:
  - conda-forge::r-base=4.10
  - numpy=1.26.4=py311h64a7726_0
  - pywin32  # [win]
  - gcc  # [not win and x86_64]
  - tqdm  # [optional]
  - sel(osx): clang
  - sel(unix): make
  -
  - pip:
variables:
  LEVEL: 1.10
  FAST: yes
prefix: C:\\Users\\ann\\envs\\study
"""
URL = "https://conda.anaconda.org/conda-forge/linux-64"
SHA = "ab" * 32


@pytest.fixture(autouse=True)
def _without_solver(monkeypatch):
    monkeypatch.delenv("NORIA_CONDA_CHANNELS", raising=False)
    monkeypatch.setattr("noria.native.conda.solving.has_rattler", lambda: False)


@pytest.mark.parametrize(
    ("encoding", "end"), [("utf-8", "\n"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("latin-1", "\r")]
)
def test_an_exported_file_reads_alike_from_any_editor(tmp_path, encoding, end):
    (tmp_path / "e").write_text(EXPORTED, encoding, newline=end)
    assert recipe_of_text(read_text(tmp_path / "e"), "linux-64") == CondaRecipe(
        ("conda-forge::r-base=4.10", "numpy=1.26.4=py311h64a7726_0", "gcc", "tqdm", "make"),
        ("https://conda.anaconda.org/conda-forge/", "nodefaults"),
        variables=(("FAST", "yes"), ("LEVEL", "1.10")),
        notes=("leaves out pywin32, which is for [win]",),
    )
    assert "gcc" not in recipe_of_text(EXPORTED, "linux-aarch64").specs


@pytest.mark.parametrize(
    ("selector", "is_kept"),
    [
        ("(osx or win)", False),
        ("not (osx or win)", True),
        ("linux and (aarch64 or not (x86))", False),
        ("(win or linux) and x86", True),
        ("win (see above)", True),
    ],
)
def test_a_selector_may_have_parentheses(selector, is_kept):
    assert ("b" in recipe_of_text(f"dependencies:\n- a\n- b  # [{selector}]\n", "linux-64").specs) == is_kept


def test_extras_and_a_list_of_an_environment_are_read_as_conda_reads_them():
    recipe = recipe_of_text("dependencies:\n- pandas[performance]>=2\n- a[build=x]\n", "linux-64")
    assert recipe.specs == ("pandas>=2", "a[build=x]")
    assert "extras of pandas[performance]>=2 in line 2" in recipe.notes[0]
    listed = recipe_of_text("# platform: linux-64\na=1=h_0\nb=2=pypi_0\n", "linux-64")
    assert (listed.specs, listed.pip, listed.places["b==2"]) == (("a=1=h_0",), ("b==2",), "line 3")


BOMB = "a0: &a0 [x, x]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(60))


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", "has no `dependencies:`"),
        ("numpy\nscipy\n", "has no `dependencies:`"),
        ("dependencies:\n", "lists no package"),
        ("dependencies:\n  -numpy\n", "no list after `dependencies:` in line 2"),
        ("dependencies:\n  - a\n    - b\n", "several lines in line 2"),
        ('[workspace]\nchannels = ["conda-forge"]\n', "pixi workspace export"),
        ("dependencies:\n\t- a\n", "no valid YAML in line 2"),
        ("name:\xa0x\ndependencies:\n - a\n", "no-break spaces"),
        ("dependencies: [a]\ndependencies: [b]\n", "repeats `dependencies:` in line 2"),
        ("dependencies:\n  - pip: [a]\n  - pip: [b]\n", "repeats `pip:` in line 3"),
        ("dependencies:\n  - pip:\n    - pip: [a]\n", "no plain text for a package in line 3"),
        *(
            (f"dependencies:\n  - pip:\n    - {line}\n", words)
            for words, lines in {
                "in line 3: remove the option": (
                    "--no-index",
                    "-f wheels",
                    "a==1 --hash=md5:00",
                    "-r http://a",
                ),
                "such as .tabulate==": ("numpy=1.26", "a b"),
                "includes 'absent.txt' for pip in line 3": ("-r absent.txt", "-c absent.txt"),
            }.items()
            for line in lines
        ),
        ("dependencies:\n  - python: 3.11\n", "`python:` in line 2"),
        ("dependencies: [a]\nvariables: {PATH: /x}\n", "sets PATH in line 2"),
        ("dependencies: [a]\nvariables: [A=1]\n", "NAME: value"),
        ("dependencies: [a]\nchannels: [" + "c," * 17 + "]", "more than 16 channels"),
        ("dependencies: [" + ",".join(f"p{n}" for n in range(769)) + "]", "more than 768 packages"),
        (BOMB + "dependencies: *a60\n", "no plain text for a package"),
        ("dependencies:\n " + "- " * 2000, "no YAML text"),
        ("\0", "no YAML text"),
        ("#" * (300 << 10), "more than 256 KiB"),
        ("dependencies: [a]", r"needs py-rattler.*noria\[conda\]"),
        ("@EXPLICIT\nnumpy=1.26\n", "in place of an archive's URL"),
        (f"@EXPLICIT\n{URL}/a-1-0.conda#12\n", "neither MD5 nor SHA-256"),
        (f"@EXPLICIT\n{URL}/a-1-0.conda\n{URL}/a-2-0.conda\n", "a package twice"),
        (f"@EXPLICIT\n{URL}/a-1-0.conda\n{URL[:-2]}aarch64/b-1-0.conda\n", "two processors"),
        (f"@EXPLICIT\n{URL[:-8]}osx-arm64/a-1-0.conda\n", "a lock for 'osx-arm64'"),
        ("@EXPLICIT\nhttps://repo.anaconda.com/pkgs/main/noarch/a-1-0.conda\n", "channel `defaults`"),
        (
            "@EXPLICIT\nhttps://u:secret@x.test/t/secret/c/noarch/a-1-0.conda\n",
            r"//\.\.\.@x.test/t/\.\.\./c'",
        ),
        (f"{TITLE}\n<<<<<<< HEAD\n", "damaged"),
    ],
    ids=lambda value: ascii(value[:30]),
)
def test_a_refusal_names_the_file_and_the_cause(tmp_path, text, words):
    (tmp_path / "env").write_text(text)
    with pytest.raises(InvalidOption, match=f"^conda names '.*env', which .*{words}"):
        lock_of(tmp_path / "env")


def test_the_type_of_a_value_tells_a_file_from_packages(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    for value, words in (
        ("r-base", "does not exist.*in a list"),
        (tmp_path / "pipe", "no regular file"),
        ([tmp_path], "in place of a package"),
        ({"r-base": 4}, "must be a file"),
        (True, "must be a file"),
    ):
        with pytest.raises(InvalidOption, match=words):
            lock_of(value)
    assert lock_of(None) == lock_of("") == lock_of([]) == ()


def test_an_explicit_lock_with_its_hashes_needs_no_solver_whatever_its_name(tmp_path):
    lines = (
        f"# platform: linux-64\n@EXPLICIT\n{URL}/x-1%21164-0.tar.bz2#sha256:{SHA}\n{URL}/a-1-0.conda#{SHA}\n"
    )
    (tmp_path / "environment.yml").write_text(lines)
    assert lock_of(tmp_path / "environment.yml") == (
        f"conda-forge/linux-64/a-1-0.conda#{SHA}",
        f"conda-forge/linux-64/x-1!164-0.tar.bz2#{SHA}",
    )
    assert len(list(tmp_path.iterdir())) == 1


def test_a_label_needs_a_name_of_its_own(monkeypatch):
    with pytest.raises(RecipeError, match="NORIA_CONDA_CHANNELS=NAME=URL"):
        ChannelNames().name_of("conda-forge/label/dev")
    monkeypatch.setenv("NORIA_CONDA_CHANNELS", "dev=https://conda.anaconda.org/conda-forge/label/dev")
    assert ChannelNames().name_of("conda-forge/label/dev") == "dev"


PIECES = [
    *EXPORTED.splitlines(keepends=True),
    *("@EXPLICIT\n", f"{URL}/a-1-0.conda", f"#{SHA}", "&a ", "*a", "!!set ", "? ", '"\\U99999999"', "---\n"),
    *"[]{}:,-#/%|>' \n",
]


PIP_PIECES = ["-r ", "-e ", "--hash=", "a", "own.txt", "==1.0", "; os_name", "://", ".whl", *"[]@#.\\\0'/ \n"]


@given(st.lists(st.sampled_from(PIP_PIECES) | st.text(max_size=3), max_size=12).map("".join))
def test_any_line_for_pip_gives_plain_requirements_or_a_named_error(tmp_path_factory, text):
    folder = tmp_path_factory.getbasetemp()
    (folder / "own.txt").write_text(text)
    with suppress(RecipeError):
        requirements = PipSection.of(CondaRecipe((), pip=(text, "-r own.txt")), folder).requirements
        assert not any(Requirement(line).url or line.startswith("-") for line in requirements)


@given(st.lists(st.sampled_from(PIECES) | st.text(max_size=3), max_size=25).map("".join))
def test_any_text_gives_packages_or_a_named_error(text):
    with suppress(RecipeError):
        recipe = recipe_of_text(text, "linux-64")
        assert recipe.specs
        assert len(stated_lock(recipe)) in (0, len(recipe.specs))
    with pytest.raises(RecipeError):
        parse_lock(f"{TITLE}\n{text}")
