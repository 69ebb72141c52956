"""CI reuses a build only if its inputs are unchanged. A small Makefile stands in for Noria's."""

import os
import re
import shutil
import subprocess
import sys
import time

import pytest

from scripts.update_ci_copy import BYTES_MAX
from tests.fixtures import REPOSITORY

pytestmark = pytest.mark.long

INSTALLED = re.findall(r"command -v (\S+)", (REPOSITORY / ".ci/run").read_text())
"""Each gets a stand-in, so that no test installs a package."""
MAKEFILE = """
.PHONY: build
check rustfmt docs tools peers rust-tests science newest models: build
build: target/program .venv
target/program: src/source
\t@echo compiling; mkdir -p target; cp $< $@
.venv:
\t@echo installing; mkdir $@
test:
\t@grep right target/program
test-long:
\t@echo report >$(REPORTS)/$@.xml
"""


class Project:
    def __init__(self, folder):
        self.home = folder
        self.clone = folder / "clone"
        self.copy = folder / ".cache/noria-ci/copy"
        for name in (".ci", "scripts"):
            shutil.copytree(REPOSITORY / name, self.clone / name)
        write(self.clone / "Makefile", MAKEFILE)
        write(self.clone / ".gitignore", "/build/")
        write(self.clone / "src/source", "right")
        subprocess.run(["git", "init", "--quiet"], cwd=self.clone, check=True)
        for name in (*INSTALLED, "rustc", "cc", "node"):
            self.add_program(name, "echo 1")

    def add_program(self, name, script):
        write(self.home / "bin" / name, f"#!/bin/sh\n{script}\n").chmod(0o755)

    def run(self, *command, status=0):
        path = f"{self.home}/bin:{os.environ['PATH']}"
        variables = {"HOME": str(self.home), "PATH": path, "PYTHON": sys.executable}
        done = subprocess.run(
            command or [".ci/run"], cwd=self.clone, env=variables, capture_output=True, text=True
        )
        assert done.returncode == status, done
        return done.stdout

    def rebuilt(self):
        return {"compiling", "installing"} & set(self.run().splitlines())


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    assert project.rebuilt() == {"compiling", "installing"}
    return project


def test_another_clone_builds_nothing_but_runs_the_tests(project, tmp_path):
    shutil.rmtree(project.clone / "build")
    project.clone = shutil.copytree(project.clone, tmp_path / "other", copy_function=shutil.copy)
    assert project.rebuilt() == set()
    assert (project.clone / "build/reports/test-long.xml").exists()


def test_a_change_with_an_old_time_is_built_and_its_failure_is_reported(project):
    os.utime(write(project.clone / "src/source", "wrong"), (0, 0))
    table = project.run(status=2).splitlines()[-3:]
    outcomes = [re.split(" {2,}", row)[:2] for row in table]
    assert outcomes == [["make test", "failed"], ["make test-long", "ok"], ["total", "failed"]]


def test_a_steps_processor_time_includes_the_processes_that_it_does_not_wait_for(project):
    busy = f"{sys.executable} -c 'import time\nwhile time.process_time() < 1: pass'"
    project.add_program("busy", busy)
    write(project.clone / "Makefile", MAKEFILE + "\t@(busy &) | cat\n")
    [seconds] = re.findall(r"make test-long .*processor time (\d+) s", project.run())
    assert int(seconds) >= 1


@pytest.mark.parametrize(
    ("folder", "package", "lints"),
    [("crates/evm", "noria-evm", 1), ("crates/sandbox", "noria-sandbox", 2), ("registry/ring", "ring", 0)],
)
def test_clippy_checks_the_clones_crates_before_they_are_compiled(project, folder, package, lints):
    write(project.clone / "crates/evm/lib.rs")
    compiler = "$$RUSTC_WRAPPER echo compiler --emit=link --out-dir deps --json=artifacts lib.rs"
    variables = f"CARGO_MANIFEST_DIR=$(CURDIR)/{folder} CARGO_PKG_NAME={package}"
    write(project.clone / "Makefile", f"{MAKEFILE}rust-tests:\n\t@{variables} {compiler}\n")
    project.add_program("clippy-driver", 'echo clippy "$@"')
    output = project.run()
    passes = re.findall(r"clippy --emit=metadata --out-dir \S+ --deny warnings compiler lib.rs(.*)", output)
    assert passes == ["", ' --cfg feature="portable"'][:lints]
    assert "compiler --emit=link --out-dir deps --json=artifacts lib.rs" in output
    project.add_program("clippy-driver", "exit 1")
    assert ("compiler --emit=link" in project.run(status=2 if lints else 0)) == (lints == 0)


def test_the_copy_loses_what_the_clone_lacks(project, tmp_path):
    write(project.copy / "src/gone/__pycache__/module.pyc")
    outside = write(tmp_path / "outside/file")
    (project.copy / "src/was_link").symlink_to(outside.parent)
    write(project.clone / "src/was_link/new")
    write(project.copy / "src/was_folder/file")
    (project.clone / "src/was_folder").symlink_to("source")
    project.run()
    project.run("diff", "--recursive", "--no-dereference", "src", project.copy / "src")
    assert list(outside.parent.iterdir()) == [outside]


def test_a_new_compiler_or_lock_file_discards_its_builds(project):
    project.add_program("cc", "echo 2")
    assert project.rebuilt() == {"compiling"}
    write(project.clone / "requirements/dev.lock")
    assert project.rebuilt() == {"installing"}


def test_python_is_fetched_once_and_a_failed_fetch_leaves_the_machines(project):
    command = "env", "-u", "PYTHON", ".ci/run"
    install = f'echo fetching; mkdir -p "$5/bin"; ln -s {sys.executable} "$5/bin/python"'
    project.add_program("make", 'echo "$@"')
    project.add_program("python3", f'exec {sys.executable} "$@"')
    project.add_program("micromamba", f"{install}; exit 1")
    output = project.run(*command)
    assert "uses the machine's Python" in output
    assert "PYTHON=" not in output
    project.add_program("micromamba", install)
    assert "fetching" in project.run(*command)
    output = project.run(*command)
    assert "fetching" not in output
    assert f"PYTHON={project.copy.parent}/python-3.11." in output


def test_a_change_of_the_sandbox_discards_compiled_code(project):
    code = write(project.home / ".cache/noria/compiled/a.code")
    project.run()
    assert code.exists()
    write(project.clone / "crates/sandbox/src/prices.csv")
    project.run()
    assert not code.exists()


def test_an_interrupted_build_installs_the_packages_again(project):
    project.add_program("make", "kill -KILL $$")
    project.run(status=137)
    (project.home / "bin/make").unlink()
    assert project.rebuilt() == {"installing"}


def test_a_copy_that_is_too_large_or_ahead_of_the_clock_starts_afresh(project):
    os.truncate(write(project.copy / "target/sparse"), BYTES_MAX)
    assert project.rebuilt() == {"compiling", "installing"}
    os.utime(write(project.copy / "build/stamps/extension"), (0, time.time() + 3600))
    assert project.rebuilt() == {"compiling", "installing"}
