"""How make gets Rust, with stand-ins for the compiler and its installers."""

import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
NEEDED = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"]
SYSTEM_PROGRAMS = ("bash", "cut", "find", "ln", "make", "mkdir", "rm", "sed", "sort", "uname")

# Each installer puts the toolchain $NEW where the real one would, and conda lists it in the home folder.
RUSTUP = """case "$1" in
    which) echo "$RUSTUP_HOME/new/bin/cargo" ;;
    *) ln -s "$NEW" "${RUSTUP_HOME:?}/new" ;;
esac"""
CONDA = 'while [ "$1" != --prefix ]; do shift; done; ln -s "$NEW" "$2"; echo "$2" > "$HOME/environments.txt"'


class Machine:
    def __init__(self, folder):
        self.bin, self.home, self.clone, self.new = (
            folder / name for name in ("bin", "home", "clone", "new")
        )
        for path in (
            self.bin,
            self.home,
            self.new / "bin",
            self.clone / "crates",
            self.clone / "build/stamps",
        ):
            path.mkdir(parents=True)
        for name in SYSTEM_PROGRAMS:
            (self.bin / name).symlink_to(shutil.which(name))
        for name in ("Makefile", "Cargo.toml", "scripts"):
            (self.clone / name).symlink_to(ROOT / name)
        (self.clone / "build/stamps/prerequisites").touch()
        self.add_rust(f"{NEEDED}.1", self.new / "bin")

    def add(self, name, script, folder=None):
        path = (folder or self.bin) / name
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)

    def add_rust(self, version, folder=None):
        for name in ("cargo", "rustc"):
            self.add(name, f"echo {name} {version}", folder)

    def make(self, *arguments):
        """Run a target that needs Rust and prints cargo's version."""
        return subprocess.run(
            [self.bin / "make", "--eval", "version: rust; @cargo --version", "version", *arguments],
            cwd=self.clone,
            env={"PATH": str(self.bin), "HOME": str(self.home), "NEW": str(self.new)},
            capture_output=True,
            text=True,
            timeout=60,
        )

    def built(self):
        return {path.name for path in (self.clone / "build").iterdir()} - {"stamps"}


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


@pytest.mark.parametrize("version", [f"{NEEDED}.0", "1.1000.0-nightly"])
def test_a_recent_rust_is_used_as_it_is(machine, version):
    machine.add_rust(version)
    machine.add("rustup", RUSTUP)
    assert machine.make().stdout == f"cargo {version}\n"
    assert not machine.built()


@pytest.mark.parametrize("installer", ["rustup", "micromamba", "mamba", "conda"])
def test_a_missing_rust_is_fetched_once_and_the_home_stays_empty(machine, installer):
    machine.add(installer, RUSTUP if installer == "rustup" else CONDA)
    output = machine.make().stdout
    assert f"Rust is missing: {installer} fetches Rust {NEEDED} or newer into build/" in output
    assert output.endswith(f"cargo {NEEDED}.1\n")
    assert machine.make().stdout == f"cargo {NEEDED}.1\n"
    assert not list(machine.home.iterdir())


def test_conda_replaces_an_old_rust_if_rustup_fails(machine):
    machine.add_rust("1.9.0")
    machine.add("rustup", "exit 1")
    machine.add("conda", CONDA)
    output = machine.make().stdout
    assert f"Rust 1.9.0 is older than {NEEDED}: conda fetches" in output
    assert output.endswith(f"cargo {NEEDED}.1\n")


@pytest.mark.parametrize(
    ("installers", "remedy"),
    [
        ({}, "Rust is missing: install rustup"),
        ({"rustup": "exit 1", "mamba": "exit 0"}, "rustup, mamba could not fetch it: check the connection"),
    ],
)
def test_a_failure_gives_a_remedy_and_leaves_nothing(machine, installers, remedy):
    for name, script in installers.items():
        machine.add(name, script)
    result = machine.make()
    assert result.returncode != 0
    assert remedy in result.stderr
    assert not machine.built()


def test_a_cargo_that_the_user_names_is_not_replaced(machine):
    machine.add("my-cargo", "echo cargo 1.9.0")
    machine.add("rustup", RUSTUP)
    result = machine.make("CARGO=my-cargo")
    assert result.returncode != 0
    assert "(CARGO=my-cargo): name a newer cargo" in result.stderr
    assert not machine.built()
