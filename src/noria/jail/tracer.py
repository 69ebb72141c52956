"""Notes the paths that a call's processes miss, list and start, if the call asks for that.

Only the system calls show this for programs in every language. A call may not use ``ptrace(2)`` itself, so
the worker forks a *tracer*, which only reads. ``seccomp_unotify(2)`` cannot serve: a signal makes its waiting
call fail with ``EINTR``, and a shell then takes an existing file for missing.

Tracing has one effect of its own: a signal that a process ignores, such as the end of a child, interrupts its
waiting system call. Most programs then ask for the rest. The tracer notes if one does not.

The tracer counts towards the call's limits. If it dies, so do the traced processes. Yama's ``ptrace_scope``
must be at most 1. This module runs in the jail, with only the standard library, and has never run on AArch64.

The protocol:

1. The call sends one packet to `ADDRESS`, with a descriptor for notes. The packet is a JSON object with the
   id of a ``thread``, and a regular expression for the start of ``ignored`` paths.
2. The tracer attaches, and answers with a seccomp filter, or closes the connection. The thread installs that.
3. For the thread and all that it starts, the tracer appends each new note: a kind, a space, a path and a zero
   byte.

The kinds of notes:

- ``missing``: A lookup, or a new link, has not found this real path.
- ``listed:THREAD``: That thread has read the folder's entries.
- ``started``: A program or a script's interpreter is started by this absolute path.
- ``interrupted``: A thread has not asked for the rest. This is missed if another thread takes the signal.
- ``incomplete``: There are over `NOTES_MAX` notes, or a process has hidden its memory.
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import re
import signal
import socket
import stat
import struct
from contextlib import suppress

ADDRESS = "\0noria/tracer"
"""An abstract socket, which only the jail's network namespace has."""
REQUEST_BYTES_MAX = 128 << 10
NOTES_MAX = 20_000
PATH_BYTES_MAX = 4096
TEMPORARY = (b"/tmp/", b"/dev/shm/")
CALLS = {
    "open": (2, None, "path"),
    "stat": (4, None, "path"),
    "lstat": (6, None, "path"),
    "access": (21, None, "path"),
    "readlink": (89, None, "path"),
    "chdir": (80, 49, "path"),
    "execve": (59, 221, "program"),
    "openat": (257, 56, "at"),
    "openat2": (437, 437, "at"),
    "newfstatat": (262, 79, "at"),
    "statx": (332, 291, "at"),
    "readlinkat": (267, 78, "at"),
    "faccessat": (269, 48, "at"),
    "faccessat2": (439, 439, "at"),
    "symlink": (88, None, "link"),
    "symlinkat": (266, 36, "link at"),
    "getdents": (78, None, "listing"),
    "getdents64": (217, 61, "listing"),
}
"""The numbers of each traced system call on x86-64 and AArch64, and the form of its first arguments."""
TRANSFERS = {
    "write": (1, 64, "buffer"),
    "sendto": (44, 206, "buffer"),
    "recvfrom": (45, 207, "buffer"),
    "read": (0, 63, "buffer"),
    "getrandom": (318, 278, "random"),
    "writev": (20, 66, "vector"),
    "sendmsg": (46, 211, "message"),
    "recvmsg": (47, 212, "message"),
    "sendfile": (40, 71, "copy"),
    "splice": (275, 76, "copy"),
    "copy_file_range": (326, 285, "copy"),
}
"""The same for the calls that return part of their bytes after a signal."""
REGISTERS = {"x86_64": (15, 10, 14, 13, 12, 7), "aarch64": (8, 0, 0, 1, 2, 3)}
"""The indexes of a system call's number, result and first four arguments in ``struct user_regs_struct``."""
PATIENCE_STOPS = 16
"""A thread may take some locks before it repeats an interrupted call. Each system call has two stops."""

_CONTINUE, _UNTIL_CALL, _GET_REGISTERS, _SEIZE, _LISTEN = 7, 24, 0x4204, 0x4206, 0x4208
_FORK, _VFORK, _CLONE, _EXEC, _SECCOMP, _STOP = 1, 2, 3, 4, 7, 128
_EXIT_KILL = 1 << 20
"""Without their tracer, the processes would go on, and each traced call would fail."""
_MARK_CALLS = 1
_CALL_STOP = signal.SIGTRAP | 0x80
_OPTIONS = sum(1 << event for event in (_FORK, _VFORK, _CLONE, _EXEC, _SECCOMP)) | _EXIT_KILL | _MARK_CALLS
_IGNORED_BY_DEFAULT = signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH
_VECTORS_MAX = 1024
_ALL_THREADS = 0x40000000
_GENERAL_REGISTERS = 1
_CURRENT_FOLDER = -100
_ADDRESS_MASK = (1 << 56) - 1
"""AArch64 ignores a pointer's highest byte."""


def listen() -> socket.socket:
    """Return the socket on which the worker takes requests."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(ADDRESS)
    listener.listen()
    listener.setblocking(False)
    return listener


def refuse(listener: socket.socket) -> None:
    """Drop the waiting requests of a call that has ended. Their descriptors could hold memory."""
    with suppress(BlockingIOError):
        while True:
            listener.accept()[0].close()


def start(connection: socket.socket, rules: bytes) -> None:
    """Fork a tracer for the request on a `connection`. Its thread will stop at the calls of the `rules`."""
    if os.fork():
        return
    try:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        # The worker's descriptors lead to the node.
        os.closerange(0, connection.fileno())
        os.closerange(connection.fileno() + 1, os.sysconf("SC_OPEN_MAX"))
        _serve(connection, rules)
    finally:
        os._exit(0)


def _serve(connection: socket.socket, rules: bytes) -> None:
    message, [notes], _, _ = socket.recv_fds(connection, REQUEST_BYTES_MAX, 1)
    request = json.loads(message)
    tracer = Tracer(notes, re.compile(os.fsencode(request["ignored"])))
    tracer.seize(request["thread"])
    connection.send(rules)
    with suppress(ChildProcessError):
        while True:
            tracer.resume(*os.waitpid(-1, _ALL_THREADS))


class Tracer:
    """Appends to the descriptor `notes`, but nothing about the paths whose start matches `ignored`."""

    def __init__(self, notes: int, ignored: re.Pattern[bytes]) -> None:
        self._notes = notes
        self._is_ignored = ignored.match
        self._noted: set[bytes] = set()
        self._reader = 0
        self._memory = os.dup(notes)
        """A descriptor for the memory of the thread `_reader`. To open one takes a fifth of a stop."""
        self._earlier = {folder + name for folder in TEMPORARY for name in os.listdir(folder)}
        processor = os.uname().machine
        column = list(REGISTERS).index(processor)
        self._forms = {row[column]: row[2] for row in CALLS.values()}
        self._transfers = {row[column]: name for name, row in TRANSFERS.items()}
        self._interrupted: dict[int, tuple[int, int, int]] = {}
        """For each such thread, its system call, the address of any bytes that remain, and the stops left."""
        self._indexes = REGISTERS[processor]
        self._registers = (ctypes.c_int64 * 16)()
        self._vector = struct.pack("PN", ctypes.addressof(self._registers), ctypes.sizeof(self._registers))
        self._ptrace = ctypes.CDLL(None, use_errno=True).ptrace
        self._ptrace.argtypes = ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p

    def seize(self, thread: int) -> None:
        """Trace a thread, and all that it starts from now on. May raise `OSError`."""
        if self._ptrace(_SEIZE, thread, None, _OPTIONS):
            raise OSError(ctypes.get_errno(), "cannot trace")

    def resume(self, thread: int, status: int) -> None:
        """Note why a thread has stopped, and let it go on as it would without a tracer."""
        event = status >> 16
        if event != _SECCOMP:
            # A thread that has ended, or has started a program, has other memory or none.
            self._reader = 0
        if not os.WIFSTOPPED(status):
            if self._interrupted.pop(thread, None):
                self._write(b"interrupted ")
            return
        number = os.WSTOPSIG(status)
        is_signal = not event and number != _CALL_STOP
        try:
            if event == _SECCOMP:
                self._examine_call(thread)
            elif event == _EXEC:
                self._examine_start(thread)
            elif is_signal:
                self._examine_signal(thread, number)
            elif not event:
                self._examine_repeat(thread)
        except PermissionError:
            # The process has hidden its memory.
            self._write(b"incomplete ")
        except OSError:
            # It has been killed, or its call is about to fail for a bad argument.
            pass
        if event == _STOP and number != signal.SIGTRAP:
            self._ptrace(_LISTEN, thread, None, 0)
        else:
            request = _UNTIL_CALL if thread in self._interrupted else _CONTINUE
            self._ptrace(request, thread, None, number if is_signal else 0)

    def _call_of(self, thread: int) -> list[int]:
        """Return the values of a thread's `REGISTERS`."""
        # The kernel writes the length back, which stays the same.
        if self._ptrace(_GET_REGISTERS, thread, _GENERAL_REGISTERS, self._vector):
            raise ProcessLookupError(thread)
        return [self._registers[index] for index in self._indexes]

    def _read(self, thread: int, address: int, length: int) -> bytes:
        if thread != self._reader:
            memory = os.open(b"/proc/%d/mem" % thread, os.O_RDONLY)
            os.close(self._memory)
            self._memory = memory
            self._reader = thread
        return os.pread(self._memory, length, address & _ADDRESS_MASK)

    def _text_at(self, thread: int, address: int) -> bytes:
        return self._read(thread, address, PATH_BYTES_MAX).partition(b"\0")[0]

    def _examine_signal(self, thread: int, number: int) -> None:
        """Follow a thread's next system calls, if a signal that it ignores has cut the last one short."""
        call, result, *arguments = self._call_of(thread)
        name = self._transfers.get(call)
        rest = 0
        if name and result > 0 and _waits_for_all(thread, name, arguments):
            rest = _address_after(self._buffers_of(thread, call, arguments), result)
            is_cut = bool(rest) or TRANSFERS[name][2] == "copy"
        else:
            is_cut = call >= 0 and result == -errno.EINTR
        if is_cut and _ignores(thread, number):
            self._interrupted[thread] = call, rest, PATIENCE_STOPS

    def _examine_repeat(self, thread: int) -> None:
        call, _, *arguments = self._call_of(thread)
        wanted, rest, stops = self._interrupted[thread]
        start = _address_after(self._buffers_of(thread, call, arguments), 0)
        is_repeat = (start == rest) if rest else (call == wanted)
        if is_repeat:
            del self._interrupted[thread]
        elif stops:
            self._interrupted[thread] = wanted, rest, stops - 1
        else:
            del self._interrupted[thread]
            self._write(b"interrupted ")

    def _buffers_of(self, thread: int, call: int, arguments: list[int]) -> list[tuple[int, int]]:
        """Return the address and the length of each buffer of a system call."""
        first, address, count, _ = arguments
        form = TRANSFERS[self._transfers[call]][2] if call in self._transfers else ""
        if form == "random":
            return [(first, address)]
        if form == "buffer":
            return [(address, count)]
        if form == "message":
            address, count = struct.unpack("16xqq", self._read(thread, address, 32).ljust(32, b"\0"))
        if form in ("vector", "message") and 0 < count <= _VECTORS_MAX:
            return list(
                struct.iter_unpack("qq", self._read(thread, address, 16 * count).ljust(16 * count, b"\0"))
            )
        return []

    def _examine_call(self, thread: int) -> None:
        call, _, first, second, third, _ = self._call_of(thread)
        form = self._forms.get(call)
        if form == "listing":
            self._note(b"listed:%d" % thread, os.readlink(_descriptor_link(thread, first)))
        elif form == "at":
            self._examine_path(_absolute(thread, first, self._text_at(thread, second)))
        elif form in ("link", "link at"):
            # Later lookups through the link may lie in an ignored folder.
            folder, name = (_CURRENT_FOLDER, second) if form == "link" else (second, third)
            link = _absolute(thread, folder, self._text_at(thread, name))
            self._examine_path(os.path.join(os.path.dirname(link), self._text_at(thread, first)))
        elif form:
            path = self._text_at(thread, first)
            self._examine_path(_absolute(thread, _CURRENT_FOLDER, path))
            if form == "program":
                self._note_program(path)

    def _examine_start(self, thread: int) -> None:
        """Note the interpreter of a script, which the kernel starts without a further system call."""
        with open(f"/proc/{thread}/cmdline", "rb") as words:
            self._note_program(words.read(PATH_BYTES_MAX).partition(b"\0")[0])

    def _note_program(self, path: bytes) -> None:
        if path.startswith(b"/") and os.path.isfile(path):
            self._note(b"started", os.path.normpath(path))

    def _examine_path(self, path: bytes) -> None:
        # After a link, ``..`` may lead anywhere.
        if b"/.." not in path and self._is_ignored(path):
            return
        try:
            os.lstat(path)
        except FileNotFoundError:
            real = os.path.realpath(path)
            if not self._is_in_new_scratch(real):
                self._note(b"missing", real)
        except PermissionError:
            # The process cannot enter that folder either.
            return

    def _is_in_new_scratch(self, path: bytes) -> bool:
        """Return whether a path lies in a temporary folder that the call has made, and may fill at will."""
        for folder in filter(path.startswith, TEMPORARY):
            top = folder + path.removeprefix(folder).partition(b"/")[0]
            return top not in self._earlier and os.path.isdir(top)
        return False

    def _note(self, kind: bytes, path: bytes) -> None:
        if not self._is_ignored(path):
            self._write(kind + b" " + path if len(self._noted) < NOTES_MAX else b"incomplete ")

    def _write(self, note: bytes) -> None:
        if note not in self._noted:
            self._noted.add(note)
            # A lost note would pass for a path that nothing has missed.
            with suppress(OSError):
                if os.write(self._notes, note + b"\0") > len(note):
                    return
            raise SystemExit


def _waits_for_all(thread: int, name: str, arguments: list[int]) -> bool:
    """Return whether only a signal explains a short transfer. A pipe or a socket gives just what it has."""
    descriptor, _, third, fourth = arguments
    if name == "read":
        return stat.S_ISCHR(os.stat(_descriptor_link(thread, descriptor)).st_mode)
    flags = {"recvfrom": fourth, "recvmsg": third}.get(name, socket.MSG_WAITALL)
    return bool(flags & socket.MSG_WAITALL)


def _address_after(buffers: list[tuple[int, int]], count: int) -> int:
    """Return where the buffers go on after so many bytes; 0 if they end there."""
    for address, length in buffers:
        if count < length:
            return address + count
        count -= length
    return 0


def _ignores(thread: int, number: int) -> bool:
    with open(f"/proc/{thread}/status", "rb") as status:
        masks = re.findall(rb"^Sig(?:Ign|Cgt):\t(\w+)", status.read(), re.MULTILINE)
    is_ignored, is_caught = (int(mask, 16) >> (number - 1) & 1 for mask in masks)
    return bool(is_ignored) or (number in _IGNORED_BY_DEFAULT and not is_caught)


def _absolute(thread: int, folder: int, path: bytes) -> bytes:
    return path if path.startswith(b"/") else os.readlink(_descriptor_link(thread, folder)) + b"/" + path


def _descriptor_link(thread: int, register: int) -> bytes:
    descriptor = ctypes.c_int(register).value
    if descriptor == _CURRENT_FOLDER:
        return b"/proc/%d/cwd" % thread
    return b"/proc/%d/fd/%d" % (thread, descriptor)
