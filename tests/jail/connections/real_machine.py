"""A process that runs calls on a machine of its own, as root or as an ordinary user.

It reads one call from each line of its input, and answers with a line that says how the call has ended.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from noria.jail.connections.destinations import parse_destinations
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.protocol.outputs import split_output
from noria.work.units.receipts import Status
from tests.native.jails import Bench, require_jail
from tests.nobody import without_root

REPOSITORY = Path(__file__).resolve().parents[3]
END_SECONDS = 120


@contextmanager
def machine_process(
    python: Path, user: str, pins: Sequence[str], roots: Path
) -> Iterator[Callable[..., str]]:
    """Yield a function that runs a script in a jail, and returns its output.

    The jail may reach the pinned names, has the packages of `python`, and trusts the certificates in `roots`.
    """
    require_jail()
    if user == "root" and os.getuid() != 0:
        pytest.skip("this needs root")
    command = [python, "-m", __name__, *pins]
    if user == "ordinary":
        command = [*without_root([REPOSITORY, Path(sys.base_prefix), python.parents[1], roots]), *command]
    variables = {"PATH": os.environ["PATH"], "SSL_CERT_FILE": str(roots)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=REPOSITORY, env=variables, **pipes) as process:

        def run(script: str, *, is_python: bool) -> str:
            print(json.dumps([script, is_python]), file=process.stdin, flush=True)
            user_id, has_succeeded, output, log = json.loads(process.stdout.readline())
            assert (user_id == 0) == (user == "root")
            assert has_succeeded, f"{output}\n{log}"
            return output

        try:
            yield run
            process.communicate(timeout=END_SECONDS)
        finally:
            process.kill()


def _serve(pins: Sequence[str]) -> None:
    policy = ConnectionPolicy.parse(pins)
    connect = tuple(map(str, parse_destinations(pin.partition("=")[0] for pin in pins)))
    with tempfile.TemporaryDirectory() as folder:
        bench = Bench(Path(folder), connections=policy)
        with closing(bench.machine):
            for line in sys.stdin:
                script, is_python = json.loads(line)
                ended = bench.run(script, is_python=is_python, connect=connect, memory_bytes=1 << 30)
                has_succeeded = ended.status == Status.OK
                output = split_output(ended.output)[0] if has_succeeded else ended.output
                texts = [part.decode(errors="replace") for part in (output, ended.log)]
                print(json.dumps([os.getuid(), has_succeeded, *texts]), flush=True)


if __name__ == "__main__":
    _serve(sys.argv[1:])
