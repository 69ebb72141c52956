"""Has the jail's tracer follow a job's steps, and reads what they have missed, listed and started.

A job has stand-ins for little of what lies outside the project, so a test for such a path would take the
wrong branch unnoticed. Only the client knows which of these paths the user has.
"""

from __future__ import annotations

import ctypes
import hashlib
import json
import os
import re
import socket
import struct
import sys
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from noria.workflows.jail.links import OUTSIDE, real_place
from noria.workflows.jail.orders import PRIVATE, PROGRAMS_MAX, Build
from noria.workflows.jail.scratch import HOME_STATE, users_name

NOTES: Final = f"{PRIVATE}/trace"
MACHINES_OWN: Final = (
    r"/(etc|lib|lib32|lib64|proc|sys|run(?!/media)|var/(cache|db|lib|run)|System|Library|packages|noria)(/|\Z)"
    r"|/usr/(?!(local/)?s?bin/)|/dev/(?!shm/)|/var(/tmp)?\Z"
)
"""Each machine has its own system, which on the user's may be macOS. Only its programs are compared."""
ANSWER_SECONDS: Final = 60
RULES_BYTES_MAX: Final = 1 << 16
SET_SECCOMP: Final = 22
MODE_FILTER: Final = 2
SET_TRACER: Final = 0x59616D61
"""Yama lets only a process's ancestors trace it, unless it allows others so."""
UNTRACEABLE: Final = (
    "its machine cannot check which files it misses: ask the owner to set "
    "kernel.yama.ptrace_scope to at most 1, or pass --noria-untraced"
)
INCOMPLETE: Final = (
    "its paths outside the project cannot be checked, since it looks for over 20,000, or starts a program "
    "that hides them, as gpg does: make the rule local, or pass --noria-untraced"
)
INTERRUPTED: Final = "tracing has interrupted one of its programs: pass --noria-untraced"
EXIT_SECONDS: Final = 0.2
"""The jail keeps its Python for the next job only if the tracer has ended by then."""


class JobTrace:
    """The trace of one job. It stays empty without the `address` of a tracer.

    Attributes
    ----------
    absent
        The paths that the steps have looked for in vain, as the user's machine spells them.
    """

    def __init__(self, address: str, users_home: str) -> None:
        self._address = address
        self._users_home = users_home
        # Tracing can never be undone, so a thread that ends with the job bears it.
        self._thread = ThreadPoolExecutor(1)
        self.absent: list[str] = []

    @contextmanager
    def following(self, own: Iterable[str], given: Iterable[str]) -> Iterator[None]:
        """Follow the processes of `start`, except in the project and in the job's `own` folders.

        If a `given` path is missing, the job has removed it, or has yet to make it.
        """
        try:
            with ExitStack() as stack, self._thread:
                if self._address:
                    tracer = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET))
                    self._thread.submit(_attach, tracer, self._address, _ignored(own)).result()
                    stack.callback(_await_exit, tracer)
                yield
        except RuntimeError as failure:
            if _noted("interrupted"):
                failure.args = (f"{failure}, but {INTERRUPTED}",)
            raise
        finally:
            missing = set(filter(str.isprintable, _noted("missing")))
            names = set(map(os.path.basename, missing))
            missing -= {real_place(name) for name in given if os.path.basename(name) in names}
            self.absent = sorted(users_name(place, self._users_home) for place in missing)
        if _noted("incomplete"):
            raise RuntimeError(INCOMPLETE)
        if _noted("interrupted"):
            # Only steps that have reached their end have shown all their lookups, and so may run untraced.
            error = RuntimeError(INTERRUPTED)
            vars(error).update(is_interrupted=True)
            raise error

    def start(self, spawn: Callable[[], int]) -> int:
        """Call a function that starts a process, and return the id."""
        return self._thread.submit(spawn).result()


def _ignored(own: Iterable[str]) -> str:
    home = os.path.expanduser("~")
    tops = [PRIVATE, *own, *(f"{home}/{name}" for name in HOME_STATE)]
    # The machine's Python may lie in /usr.
    tops += {sys.prefix, sys.base_prefix} - {"/", "/usr", "/usr/local"}
    project = re.escape(os.getcwd())
    names = "|".join(map(re.escape, tops))
    return rf"(?s){MACHINES_OWN}|({names})(/|\Z)|{project}(?!.*/{re.escape(OUTSIDE)})(/|\Z)"


def _attach(tracer: socket.socket, address: str, ignored: str) -> None:
    prctl = ctypes.CDLL(None).prctl
    prctl(SET_TRACER, ctypes.c_ulong(-1), 0, 0, 0)
    request = json.dumps({"thread": threading.get_native_id(), "ignored": ignored}).encode()
    with open(NOTES, "ab") as notes:
        tracer.settimeout(ANSWER_SECONDS)
        try:
            tracer.connect(address)
            socket.send_fds(tracer, [request], [notes.fileno()])
            rules = tracer.recv(RULES_BYTES_MAX)
        except OSError as error:
            raise RuntimeError(UNTRACEABLE) from error
    buffer = ctypes.create_string_buffer(rules)
    program = struct.pack("HP", len(rules) // 8, ctypes.addressof(buffer))
    if not rules or prctl(SET_SECCOMP, ctypes.c_long(MODE_FILTER), program, 0, 0):
        raise RuntimeError(UNTRACEABLE)


def _await_exit(tracer: socket.socket) -> None:
    tracer.settimeout(EXIT_SECONDS)
    with suppress(OSError):
        tracer.recv(1)


def _notes() -> list[tuple[str, str, str]]:
    """Return the kind of each note, a space, and its place."""
    with suppress(FileNotFoundError), open(NOTES, "rb") as file:
        return [note.partition(" ") for note in os.fsdecode(file.read()).split("\0")]
    return []


def _noted(wanted: str) -> set[str]:
    return {place for kind, _, place in _notes() if kind == wanted}


def listed_places(excused: Collection[str] = ()) -> set[str]:
    """Return the outside folders whose entries the steps have read, except in the `excused` processes."""
    listings = ((kind.partition(":"), place) for kind, _, place in _notes())
    return {place for (kind, _, thread), place in listings if kind == "listed" and thread not in excused}


def listed_settings(users_home: str) -> list[str]:
    """Return the hidden folders in the home folder that the steps have listed, as the user spells them."""
    hidden = (place for place in listed_places() if place.startswith(os.path.expanduser("~/.")))
    return sorted(users_name(place, users_home) for place in hidden if place.isprintable())


def started_builds() -> dict[str, Build]:
    """Return the machine's programs that the steps have started. One more than the limit means too many."""
    builds: dict[str, Build] = {}
    for path in sorted(filter(str.isprintable, _noted("started"))):
        with suppress(OSError):
            # What a job has brought or made lies on a writable mount.
            is_machines = os.statvfs(path).f_flag & os.ST_RDONLY
            if is_machines and not os.path.samefile(path, sys.executable) and len(builds) <= PROGRAMS_MAX:
                builds[path] = build_of(path)
    return builds


def build_of(path: str) -> Build:
    """Describe a program."""
    with open(path, "rb") as file:
        return os.path.basename(os.path.realpath(path)), hashlib.file_digest(file, "sha256").hexdigest()
