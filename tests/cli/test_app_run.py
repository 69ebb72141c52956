"""``noria app run`` serves over HTTP, and keeps its state between runs."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx
import pytest

from noria.hosting.version import PROGRAM, read_file
from tests.cli.command import LIMIT_SECONDS, NORIA, assert_one_line_error, file_with, noria
from tests.hosting.list_app import list_app

pytestmark = pytest.mark.long


@contextmanager
def serving(*arguments: str | Path) -> Iterator[httpx.Client]:
    command = [*NORIA, "app", "run", "--port", "0", *map(str, arguments)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            url = httpx.URL(process.stdout.readline().strip())
            address, headers = f"http://127.0.0.1:{url.port}", {"host": url.host}
            with httpx.Client(
                base_url=address, headers=headers, timeout=LIMIT_SECONDS, trust_env=False
            ) as client:
                yield client
            process.terminate()
            assert process.wait(LIMIT_SECONDS) == 0
        finally:
            process.kill()


def test_a_wasi_program_keeps_its_state_and_one_process_owns_it(tmp_path: Path) -> None:
    version, read = list_app()
    (program := tmp_path / "list.wasm").write_bytes(read_file(version, PROGRAM, read))
    with serving(program) as client:
        assert client.post("/", content="abcd").text == "abcd"
        assert client.delete("/").status_code == 502
        assert client.post("/", content=bytes(3 << 20)).status_code == 413
        assert_one_line_error(noria("app", "run", program, "--port", "0"), 1, ".noria-state", "--dir")
    with serving(program) as client:
        assert client.post("/", content="efgh").text == "abcdefgh"


def test_a_static_site_publishes_only_its_visible_files(tmp_path: Path) -> None:
    file_with(tmp_path / "index.html", "home")
    file_with(tmp_path / ".secret", "private")
    with serving(tmp_path) as client:
        assert client.get("/").text == "home"
        assert {client.get(path).status_code for path in ("/.secret", "/%2e%2e/noria/settings.json")} == {404}
    file_with(tmp_path / "build.py", "")
    assert_one_line_error(noria("app", "run", tmp_path, "--port", "0"), 1, "move build.py out")
