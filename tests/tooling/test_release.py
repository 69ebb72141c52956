"""What a release publishes is complete. These tests compile nothing, unlike `make wheel` and `make sdist`."""

import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from scripts import crate_licences
from tests.fixtures import REPOSITORY

MATURIN = Path(sys.executable).with_name("maturin")
needs_cargo = pytest.mark.skipif(not shutil.which("cargo"), reason="cargo is not installed")


def run(*command, folder):
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=240)
    assert done.returncode == 0, done.stderr


def pins(name):
    text = (REPOSITORY / f"requirements/{name}.lock").read_text()
    return set(re.findall(r"^\S+==\S+", text, re.MULTILINE))


@needs_cargo
@pytest.mark.long
def test_the_source_archive_has_its_crates_and_gives_a_wheel_the_licences(tmp_path):
    run(MATURIN, "sdist", "--out", tmp_path, folder=REPOSITORY)
    [file] = tmp_path.iterdir()
    with tarfile.open(file) as archive:
        archive.extractall(tmp_path, filter="data")
    source = tmp_path / file.name.removesuffix(".tar.gz")
    assert (source / "scripts/build_backend.py").is_file()
    assert not list(source.rglob("_core*.so"))

    # This is pip's first step, in which Cargo resolves the locked crates.
    options = ["--metadata-directory", tmp_path, "--interpreter", sys.executable]
    run(MATURIN, "pep517", "write-dist-info", *options, folder=source)
    [texts] = tmp_path.glob("noria-*.dist-info/licenses/requirements/crate-licences.txt")
    assert texts.read_bytes() == crate_licences.OUTPUT.read_bytes()


@needs_cargo
@pytest.mark.long
def test_the_licence_texts_are_those_of_the_locked_crates():
    text = crate_licences.render(crate_licences.linked_crates())
    is_current = text == crate_licences.OUTPUT.read_text("utf-8")
    assert is_current, "run `python scripts/crate_licences.py`"
    # LMDB lies deep inside a crate with another licence, and libp2p names its owners only in comments.
    assert "The OpenLDAP Public License" in text
    assert re.search(r"\nlibp2p-core .*\n +Copyright .* Parity", text)


def test_a_crate_without_any_text_of_its_licence_is_refused(tmp_path):
    crate = {"name": "new", "version": "1", "license": "EUPL-1.2", "manifest_path": tmp_path / "Cargo.toml"}
    with pytest.raises(SystemExit, match="new has no text of its licence EUPL"):
        crate_licences.render([crate])


@pytest.mark.parametrize("texts", ["current", "outdated", "missing"])
def test_only_a_wheel_with_the_current_licences_passes_the_check(tmp_path, texts):
    installed = tmp_path / "venv/lib/python3.11/site-packages/noria-1.dist-info/licenses"
    (installed / "requirements").mkdir(parents=True)
    shutil.copy(REPOSITORY / "LICENSE", installed)
    if texts != "missing":
        content = crate_licences.OUTPUT.read_bytes() if texts == "current" else b"MIT"
        (installed / "requirements/crate-licences.txt").write_bytes(content)
    # This Python makes an environment that has the wheel already, and whose programs always succeed.
    scripts = {"python": 'mv venv "$3"', "venv/bin/python": "", "venv/bin/noria": ""}
    (tmp_path / "venv/bin").mkdir()
    for name, script in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "noria.whl").touch()

    command = [REPOSITORY / "scripts/check-wheel", "./python", "noria.whl"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)

    assert done.returncode == (texts != "current"), done
    assert ("lacks this clone's requirements/crate-licences.txt" in done.stderr) == (texts != "current")


def test_the_tests_run_on_the_versions_that_users_get():
    assert pins("runtime") <= pins("build") <= pins("dev")


def test_no_test_tool_holds_back_cryptography():
    [unconstrained] = [pin for pin in pins("new-client") if pin.startswith("cryptography==")]
    assert unconstrained in pins("runtime")
