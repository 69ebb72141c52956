"""The command line of the worker, and the compiled program of an image."""

import subprocess
from contextlib import closing

import pytest

from noria.work.pool.enclave_process import worker_command
from tests.work.enclave.host import PATIENCE, PUPPET, Host, script
from tests.work.modules import place

SERVE = "--listen 127.0.0.1:0 --reports . "


def run(folder, arguments):
    command = worker_command(*arguments.split())
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=PATIENCE, check=False)


def test_a_compiled_program_is_reproducible_and_needs_no_other_file(tmp_path):
    program = place(tmp_path, PUPPET)
    for name in "ab":
        assert (
            run(tmp_path, f"--module {program.path.name} --cache {name}.d --compile-to {name}").returncode
            == 0
        )
    code = (tmp_path / "a").read_bytes()
    assert code == (tmp_path / "b").read_bytes()
    program.path.unlink()
    files = ("--reports", tmp_path, "--compiled", tmp_path / "a")
    command = worker_command("--listen", "127.0.0.1:0", "--exit-with-stdin", *files)
    with closing(Host(tmp_path, program, None, units=1, command=command)) as host:
        assert host.output(host.hire(), script(b"fine")) == b"fine"
    (tmp_path / "b").write_bytes(code[:-1])
    assert "damaged" in run(tmp_path, SERVE + "--compiled b").stderr


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        ("", 2, "--listen is missing"),
        ("--port 1", 2, "not an option"),
        ("--units", 2, "needs a value"),
        ("--units 0", 2, "from 1 to"),
        ("--listen 0.0.0.0:0", 2, "loopback"),
        (SERVE + "--compiled a --cache b", 2, "either"),
        (SERVE + "--compiled a --module b --cache c", 2, "either"),
        (SERVE + "--cache c", 2, "either"),
        ("--module a --module b --cache c --compile-to d", 2, "needs one --module"),
        (SERVE + "--compiled missing", 1, "cannot read missing"),
        (SERVE + "--compiled text", 1, "damaged"),
        (SERVE + "--module text --cache cache", 1, "WebAssembly"),
    ],
)
def test_an_error_is_one_line(tmp_path, arguments, code, message):
    (tmp_path / "text").write_text("text")
    done = run(tmp_path, arguments)
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (code, "", 1)
    assert message in done.stderr
