"""The whole sandbox, built for aarch64, compiles and runs python-science under qemu."""

import os
from pathlib import Path

import pytest

from noria.work.folders import compiled_folder
from tests.conformance.emulation import run, toolchain_or_skip
from tests.science.computations import GROUPS, call_of, measurement, recorded
from tests.science.units import FUEL_LIMIT

REPOSITORY = Path(__file__).parents[2]
# A folder of its own, because the compiler with the aarch64 library may not be the extension's.
BUILD = REPOSITORY / "build" / "aarch64"
LIMIT_SECONDS = 2 * 3600

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(2 * LIMIT_SECONDS)]


def build_runner(toolchain):
    linker_variable = f"CARGO_TARGET_{toolchain.target.upper().replace('-', '_')}_LINKER"
    run(
        "cargo", "build", "--release", "--locked", "--package=noria-sandbox", "--example=units",
        f"--target={toolchain.target}", f"--target-dir={BUILD}",
        cwd=REPOSITORY, env=os.environ | {linker_variable: toolchain.linker}, timeout_seconds=LIMIT_SECONDS,
    )  # fmt: skip
    return BUILD / toolchain.target / "release/examples/units"


def test_aarch64_has_the_recorded_output_and_fuel(science, tmp_path):
    toolchain = toolchain_or_skip("aarch64", "cortex-a72")
    expected = recorded(science.program_id)
    inputs = [tmp_path / group for group in GROUPS]
    for path in inputs:
        path.write_bytes(call_of(path.name).archive)
    # The cache's key covers the architecture, so only the first run compiles the runtime.
    arguments = [compiled_folder(), science.path, str(FUEL_LIMIT), *inputs]
    printed = run(*toolchain.emulator, build_runner(toolchain), *arguments, timeout_seconds=LIMIT_SECONDS)
    found = {}
    for group, line in zip(GROUPS, printed.splitlines(), strict=True):
        status, fuel, *digits = line.split()
        output = bytes.fromhex("".join(digits))
        assert status == "0", f"{group}: {output.decode(errors='replace')}"
        found[group] = measurement(output, int(fuel))
    assert found == expected
