"""The Rust code compiles for macOS, and its portable paths give the pinned results on Linux."""

import shlex
import sys

import pytest

from tests.conformance.emulation import run
from tests.portability.cross import BUILD_SECONDS, REPOSITORY, TARGETS, cross_rust, script

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(BUILD_SECONDS)]


def test_all_crates_and_their_tests_compile_for_apples_processors():
    """Nothing is linked, because that needs Apple's frameworks."""
    zig = f"{shlex.quote(sys.executable)} -m ziglang"
    environment = cross_rust() | {
        "CC_aarch64_apple_darwin": str(script(TARGETS / "zig-cc", f'{zig} cc "$@" -target aarch64-macos')),
        "AR_aarch64_apple_darwin": str(script(TARGETS / "zig-ar", f'{zig} ar "$@"')),
        # The usual flags are for Apple's compiler.
        "CRATE_CC_NO_DEFAULTS": "1",
        "PYO3_CROSS_PYTHON_VERSION": "3.11",
        "PYO3_BUILD_EXTENSION_MODULE": "1",
    }
    run(
        "cargo", "check", "--release", "--workspace", "--all-targets", "--locked",
        "--target=aarch64-apple-darwin", f"--target-dir={TARGETS / 'macos'}",
        cwd=REPOSITORY, env=environment, timeout_seconds=BUILD_SECONDS,
    )  # fmt: skip


def test_the_sandboxs_tests_pass_on_its_portable_paths():
    printed = run(
        "cargo", "test", "--release", "--locked", "--workspace", "--features=noria-sandbox/portable",
        "--test=sandbox", "--test=recycling",
        cwd=REPOSITORY, timeout_seconds=BUILD_SECONDS,
    )  # fmt: skip
    assert "running 0 tests" in printed, "the feature has removed the recycling and its tests"
    assert "test fuel::" in printed
