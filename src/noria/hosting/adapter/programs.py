"""Runs a command line as a shell and Python would, and then forgets its modules."""

import asyncio
import base64
import gc
import getpass
import json
import logging
import os
import runpy
import select
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from importlib import import_module
from importlib.machinery import SourceFileLoader
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from . import leftovers
from .console import OUTPUT_BYTES_MAX, Console

NOT_FOUND: Final = 127
MODULES: Final = {"django-admin": "django"}
"""Programs whose module has another name."""
STREAMS: Final = ("stdin", "stdout", "stderr")


def run(command: dict[str, Any], console: Console) -> int:
    """Run a command to its end, and return its exit code."""
    words = command["words"]
    # Without a terminal, Django would skip its questions and report success.
    console.is_terminal |= "createsuperuser" in words
    _remember_code()
    with _process(console):
        os.environ.update(command["variables"])
        code = _exit_code(partial(_start, words, command["script"], console), console)
        if not code and "django.core.management" in sys.modules and "migrate" in words[:-2]:
            console.say("noria: each start-up runs `migrate`, which applies all migrations again")
        code = _exit_code(leftovers.end_request, console) or code
    if console.is_overfull:
        console.say(f"noria: a command may print at most {OUTPUT_BYTES_MAX >> 20} MiB")
        return 1
    return code


def _exit_code(function: Callable[[], None], console: Console) -> int:
    try:
        function()
    except SystemExit as end:
        if not isinstance(end.code, int | None):
            console.say(str(end.code))
            return 1
        return (end.code % 256 or 1) if end.code else 0
    except BaseException as error:
        console.blame(error)
        return 1
    return 0


def _start(words: list[str], script: str | None, console: Console) -> None:
    entry = json.loads(Path("/noria/settings.json").read_bytes())["entry"]
    os.environ.setdefault("FLASK_APP", entry)
    match words:
        case ["python", "-c", text, *rest]:
            _run_source(text.encode(), "<string>", ["-c", *rest])
        case ["python", "-", *rest]:
            _run_source(console.stdin.buffer.read(), "<stdin>", ["-", *rest])
        case ["python", "-m", name, *rest]:
            _run_module(name, rest, entry, console)
        case ["python", path, *rest]:
            file = Path(path).absolute()
            if script is None and not file.is_file():
                console.say(f"noria: neither your current folder nor the application has the file {path}")
                sys.exit(2)
            if file.is_file():
                sys.path.insert(0, str(file.parent))
            source = file.read_bytes() if script is None else base64.b64decode(script)
            _run_source(source, str(file), [path, *rest])
        case [name, *rest]:
            _run_module(MODULES.get(name, name), rest, entry, console)


def _run_source(source: bytes, file: str, arguments: list[str]) -> None:
    sys.argv = arguments
    sys.modules["__main__"] = main = ModuleType("__main__")
    if not file.startswith("<"):
        main.__file__ = file
    exec(compile(source, file, "exec"), vars(main))


def _run_module(name: str, arguments: list[str], entry: str, console: Console) -> None:
    if not find_spec(name.partition(".")[0].replace("-", "_") or "_"):
        console.say(f"noria: the application has no {name}; name its package in requirements.txt, and deploy")
        sys.exit(NOT_FOUND)
    if name == "django" and not any(each.startswith("--settings") for each in arguments):
        # As in wsgi.py, the entry names the settings.
        import_module(entry.partition(":")[0])
    sys.argv = [name, *arguments]
    runpy.run_module(name.replace("-", "_"), run_name="__main__", alter_sys=True)


def _remember_code() -> None:
    """Compile each module once, although the application imports it again. That saves most of the fuel."""
    compile_once = cache(partial(compile, mode="exec", dont_inherit=True))
    loader: Any = SourceFileLoader
    loader.source_to_code = lambda _, data, path, *rest, **named: compile_once(data, path)


@contextmanager
def _process(console: Console) -> Iterator[None]:
    """Give a command its own streams, variables and modules, as far as one interpreter can."""
    changes: list[tuple[Any, str, Any]] = [
        *((sys, form.format(name), getattr(console, name)) for name in STREAMS for form in ("{}", "__{}__")),
        *((sys, name, list(getattr(sys, name))) for name in ("argv", "path", "meta_path")),
        (os, "_exit", sys.exit),
        (getpass, "getpass", console.getpass),
        # `manage.py shell` asks whether its input is ready.
        (select, "select", lambda readers, writers, *_: (readers, writers, [])),
    ]
    before = [(owner, name, getattr(owner, name, None)) for owner, name, _ in changes]
    modules = dict(sys.modules)
    variables = dict(os.environ)
    for owner, name, value in changes:
        setattr(owner, name, value)
    yield
    for owner, name, value in before:
        setattr(owner, name, value)
    for name in list(sys.modules):
        if name not in modules and name.partition(".")[0] not in sys.stdlib_module_names:
            del sys.modules[name]
    sys.modules.update(modules)
    os.environ.clear()
    os.environ.update(variables)
    os.chdir("/app")
    logging.root.handlers.clear()
    logging.root.manager.loggerDict.clear()
    asyncio.set_event_loop(asyncio.new_event_loop())
    gc.collect()
