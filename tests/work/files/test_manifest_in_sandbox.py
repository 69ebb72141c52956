"""Python and the sandbox accept exactly the same manifests."""

from collections.abc import Callable

import pytest
from hypothesis import given

from noria import _core
from noria.work.files.manifest import Folder, InvalidFolder
from tests.work.files.folders import INVALID, VALID, damaged, manifests
from tests.work.modules import NOTHING

pytestmark = pytest.mark.slow

Accepts = Callable[[bytes], bool]


@pytest.fixture(scope="module")
def sandbox_accepts(tmp_path_factory: pytest.TempPathFactory) -> Accepts:
    program = _core.Sandbox(str(tmp_path_factory.mktemp("cache")), "wasmtime").load(NOTHING)

    def accepts(manifest: bytes) -> bool:
        try:
            return program.run(b"", 10**9, None, None, manifest, bytes).status == 0
        except ValueError:
            return False

    return accepts


def test_the_sandbox_has_the_same_limits(sandbox_accepts: Accepts) -> None:
    assert [name for name, manifest in (VALID | INVALID).items() if sandbox_accepts(manifest)] == list(VALID)


@pytest.mark.long
@given(damaged(manifests()))
def test_both_parsers_agree(sandbox_accepts: Accepts, manifest: bytes) -> None:
    try:
        Folder.parse(manifest)
    except InvalidFolder:
        assert not sandbox_accepts(manifest)
    else:
        assert sandbox_accepts(manifest)
