"""What `test_images.py` shares with other tests."""

import atexit
import json
import subprocess
import sys
import textwrap
from functools import cache

import pytest

from tests.native.jails import require_jail

START = """
import functools, importlib, os, pathlib, sys, warnings
import noria, pytest
from noria import CannotTravel, FileNotSent, NativeExecutor, SandboxWarning
from noria.native.functions import NativeFunction
warnings.filterwarnings("error", module=r"noria\\.(?!native\\.bootstrap)")
def payload(function, *arguments):
    return b"".join(NativeFunction(function).call(arguments).pieces[1:])
def runner(**options):
    executor = NativeExecutor.local(1, **options)
    return lambda function, *arguments: executor.submit(function, *arguments).result()
"""
SERVE = """
import gc, json, os, pathlib, signal, sys, types
import pytest
from noria import NativeExecutor
gc.freeze()
for line in sys.stdin:
    if not (child := os.fork()):
        break
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
else:
    sys.exit()

signal.alarm(200)
folder, log, sys.argv = json.loads(line)
for number, path in enumerate((os.devnull, os.devnull, log)):
    os.dup2(os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC), number)
os.chdir(folder)
sys.path.insert(0, folder)
main = sys.modules["__main__"] = types.ModuleType("__main__")
main.__file__ = os.path.abspath(sys.argv[0])
del __name__  # Noria would take this frame for the script's.
exec(compile(pathlib.Path(main.__file__).read_text(), main.__file__, "exec"), vars(main))
"""
"""Forks for each script, because the imports cost more than most scripts. `tests/calls` has real starts."""


@cache
def _server():
    command = [sys.executable, "-P", "-c", SERVE]
    server = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    atexit.register(server.communicate, timeout=200)
    return server


def _run_forked(folder, arguments):
    server = _server()
    log = folder.with_suffix(".log")
    try:
        print(json.dumps([folder, log, arguments], default=str), file=server.stdin, flush=True)
        code = int(server.stdout.readline())
    except BaseException:
        _server.cache_clear()  # Otherwise the next script would read this one's reply.
        raise
    assert code == 0, f"exit code {code}: {log.read_text()}"


@pytest.fixture
def script(tmp_path):
    """Run a script beside some files. In a name, ``__`` is a slash, and the default suffix is .py.

    All forked scripts start with the same environment and hash seed.
    """
    require_jail()

    def script(text, *arguments, is_forked=True, **files):
        for name, content in {**files, "script": START + textwrap.dedent(text)}.items():
            path = tmp_path / name.replace("__", "/").replace("/init", "/__init__")
            path = path if path.suffix else path.with_suffix(".py")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(textwrap.dedent(content))
        words = ["script.py", *arguments]
        if is_forked:
            _run_forked(tmp_path, words)
        else:
            subprocess.run([sys.executable, *words], cwd=tmp_path, timeout=200, check=True)

    return script
