"""What a compiled file needs, and whether a host has it."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.hosting.services.binaries import LINUX, Binary, BuildRequirements, build_of
from noria.hosting.services.host import server
from noria.jail.mounts.view import View
from tests.hosting.services.builds import MACH_O, OTHER, OWN, elf

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="hosts run Linux")
PROGRAM = Path("/usr/bin/env")


def refusal(*builds, is_add_on=False):
    return server.refuse_binaries(View((), (), ()), [Binary("server", builds, is_add_on)])


@pytest.mark.skipif(not shutil.which("readelf"), reason="readelf is missing")
def test_a_real_program_needs_what_readelf_shows_and_runs_here():
    shown = subprocess.check_output(["readelf", "--program-headers", "--version-info", PROGRAM], text=True)
    glibc = max(map(int, re.findall(r"Name: GLIBC_2\.(\d+)\S* +Flags: none", shown)))
    build = build_of(PROGRAM.read_bytes())
    assert build == BuildRequirements(LINUX, OWN, re.search(r"interpreter: (.*)]", shown)[1], glibc)
    assert refusal(build) == ""


@pytest.mark.parametrize(
    ("data", "build"),
    [
        (b"#!/bin/sh", None),
        (MACH_O, BuildRequirements("macOS")),
        (b"MZ\x90\0", BuildRequirements("Windows")),
        (elf(system=9), BuildRequirements("FreeBSD", OWN)),
        (elf(OTHER, "/lib/ld-musl.so.1"), BuildRequirements(LINUX, OTHER, "/lib/ld-musl.so.1")),
        (elf(rest=b"\0node_register_module_v115\0"), BuildRequirements(LINUX, OWN, node_abi=115)),
    ],
)
def test_files_for_other_machines_are_known(data, build):
    assert build_of(data) == build


@pytest.mark.long
@given(st.dictionaries(st.integers(4, 63) | st.integers(-2_000, 2_000), st.integers(0, 255)), st.integers(0))
def test_a_damaged_program_gives_a_build_that_a_message_can_hold(changes, cut):
    data = bytearray(PROGRAM.read_bytes())
    for at, value in changes.items():
        data[at] = value
    build = build_of(bytes(data[: len(data) - cut % len(data)]))
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(build), type=BuildRequirements | None) == build


@pytest.mark.parametrize(
    ("build", "words"),
    [
        (
            BuildRequirements(LINUX, OTHER),
            f"is for Linux on {OTHER}, but this miner has {OWN}: send a build for Linux on {OWN}",
        ),
        (
            BuildRequirements(LINUX, OWN, "/nix/store/absent/ld.so"),
            "needs /nix/store/absent/ld.so, which this miner lacks",
        ),
        (BuildRequirements(LINUX, OWN, glibc=999), "needs glibc 2.999, but this miner has 2."),
    ],
)
def test_a_host_refuses_what_it_cannot_run_unless_another_build_fits(build, words):
    assert words in refusal(build)
    assert refusal(build, BuildRequirements(LINUX, OWN)) == ""


@pytest.mark.long
def test_an_add_on_must_fit_the_hosts_node():
    if View((), (), ()).find_command("node") is None:
        pytest.skip("a jail finds no Node")
    _, abi = server._node_version(View((), (), ()))
    assert refusal(BuildRequirements(LINUX, OWN, node_abi=abi), is_add_on=True) == ""
    assert re.search(
        "another major version.*npm ci", refusal(BuildRequirements(LINUX, OWN, node_abi=1), is_add_on=True)
    )
