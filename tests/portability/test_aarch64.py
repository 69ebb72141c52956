"""The client's wheel for AArch64, with the sandbox's portable paths, runs under qemu."""

import json
import subprocess
import sys

import pytest

from tests.conformance.emulation import run
from tests.node.networks import quick_network
from tests.portability.cross import (
    BUILD_SECONDS,
    REPOSITORY,
    aarch64_base,
    aarch64_python,
    build_aarch64_wheel,
)

STORED = "tests/compatibility/test_stored.py"
LEFT_OUT = (
    # It needs two workers that start equally fast.
    "tests/client/test_executor.py::test_as_completed",
    # It needs Zig.
    "tests/inference/engine/test_guest.py::test_the_committed_module_is_built_from_its_source",
)
CLIENT_TESTS = (
    "tests/client/test_executor.py",
    "tests/client/test_executor_results.py",
    "tests/client/test_program_executor.py",
    "tests/client/test_random_streams.py",
    "tests/client/test_receipt_files.py",
    "tests/account/test_wallet.py",
    # No test opens a chain's store, because qemu's records of its terabyte of addresses fill the memory.
    *(f"{STORED}::test_the_same_is_found_in_it[0.2.0-{name}]" for name in ("wallet", "functions", "values")),
    f"{STORED}::test_a_call_keeps_its_unit_id",
    "tests/inference/engine/test_guest.py",
    "tests/inference/models/test_families.py",
)

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(3 * BUILD_SECONDS)]


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    aarch64_base()
    wheel = build_aarch64_wheel(tmp_path_factory.mktemp("wheel"))
    python = aarch64_python(tmp_path_factory.mktemp("aarch64"), wheel)
    # The cache's key covers the processor, so only the first run compiles the runtime.
    install = "from noria.work.runtimes import ensure_installed; ensure_installed()"
    run(python, "-c", install, timeout_seconds=BUILD_SECONDS)
    return python


def test_calls_and_models_have_the_bits_and_the_fuel_of_this_machine(python, tmp_path):
    with quick_network(tmp_path / "net", 1) as network:
        words = ("-m", "tests.portability.probe", network.nodes[0].rpc_url)
        here, emulated = (json.loads(run(each, *words, cwd=REPOSITORY)) for each in (sys.executable, python))
    assert emulated == here | {"machine": "aarch64"}
    assert emulated["remote"] == [result for result, *_ in emulated["calls"]]
    assert 2 in {version for version, *_ in emulated["models"].values()}


def test_the_clients_tests_pass(python, tmp_path):
    options = ["-q", "-m", "not long", f"--basetemp={tmp_path}/tests", "-p", "no:cacheprovider"]
    options += [f"--deselect={test}" for test in LEFT_OUT]
    done = subprocess.run(
        [python, "-m", "pytest", *options, *CLIENT_TESTS],
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        timeout=BUILD_SECONDS,
    )
    print(done.stdout[-200:])
    assert done.returncode == 0, done.stdout[-8000:] + done.stderr[-2000:]
