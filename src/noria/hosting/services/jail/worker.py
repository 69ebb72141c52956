"""The first process of a service's jail. It needs only the standard library, and no process can signal it.

Each command runs below a *keeper*, which adopts its orphans. So the worker knows all its descendants, and
their CPU time reaches the worker in the end.

A packet is ``kind u8 ‖ id u64 ‖ value i64``. Each order but STOP gets one answer with its kind and id:

=======  ==============================================  ====================================================
Kind     The order has                                   The answer has
=======  ==============================================  ====================================================
SPAWN    descriptors: a JSON file, stdout and stderr     the exit code, once all descendants have ended
STOP     the id of a SPAWN, and milliseconds of grace
PORTS    the id of a SPAWN as its value                  the ports after the packet, each a u16
CONNECT  a port                                          0 and a descriptor, or an error number
PAUSE                                                    0 or an error number
RESUME                                                   0
=======  ==============================================  ====================================================
"""

from __future__ import annotations

import ctypes
import errno
import json
import math
import os
import selectors
import signal
import socket
import struct
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import NoReturn

from noria.hosting.services.jail.processes import (
    Status,
    all_processes,
    descendants,
    listening_ports,
    resting_threads,
)
from noria.jail.folder import HOME as SCRATCH_HOME
from noria.jail.worker import greet

PACKET = struct.Struct("<BQq")
SPAWN, STOP, PORTS, CONNECT, PAUSE, RESUME = range(6)
PORTS_MAX = 64
CONNECT_SECONDS = 20
PAUSE_SECONDS = 5
LEFTOVER_SECONDS = 1
"""How long processes may outlive their command. Helpers of libraries end with their pipes."""
STEP_SECONDS = 0.001
CANNOT_RUN = 127
HOME = "/data/.home"
"""A service's home folder is part of its data, because many servers save there unasked."""
LOOPBACKS = ((socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1"))
_SET_CHILD_SUBREAPER = 36


def run_command(order: int, stdout: int, stderr: int) -> NoReturn:
    """Become the command that the file `order` describes."""
    try:
        os.dup2(stdout, 1)
        os.dup2(stderr, 2)
        with open(order, "rb") as file:
            command, variables, cores = json.load(file)
        os.setpgid(0, 0)
        with suppress(OSError):
            os.sched_setaffinity(0, cores)  # type: ignore[attr-defined, unused-ignore]
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, [])
        try:
            os.execvpe(command[0], command, os.environ | variables)
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", error)
            os.write(2, f"noria: cannot run {command[0]!r}: {reason}\n".encode())
    finally:
        os._exit(CANNOT_RUN)


def keep(descriptors: Sequence[int], report: int) -> NoReturn:
    """Be a keeper: start a command, write its exit code to `report`, and end after its last descendant."""
    try:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        ctypes.CDLL(None).prctl(_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        for descriptor in set(map(int, os.listdir("/proc/self/fd"))) - {0, 1, 2, report, *descriptors}:
            with suppress(OSError):
                os.close(descriptor)
        try:
            child = os.fork()
        except OSError as error:
            os.write(descriptors[2], f"noria: cannot start a process: {error.strerror}\n".encode())
            os.write(report, b"%d" % CANNOT_RUN)
            raise
        if not child:
            run_command(*descriptors)
        while True:
            pid, status = os.wait()
            if pid == child:
                child = 0
                os.write(report, b"%d" % os.waitstatus_to_exitcode(status))
    finally:
        os._exit(0)


def send_signal(pid: int, number: int) -> None:
    """Signal a process, unless it has gone."""
    with suppress(ProcessLookupError):
        os.kill(pid, number)


class Command:
    """An order to SPAWN. It has no `keeper` while it waits for the end of a pause."""

    def __init__(self, descriptors: list[int]) -> None:
        self.descriptors = descriptors
        self.keeper = 0
        self.report = -1
        self.code: int | None = None
        self.is_stopping = False
        self.has_ended = False
        self.kill_at = math.inf


class Pause:
    """Stops all processes, step by step. A shell that saw its child stop would take it for suspended."""

    def __init__(self, proc: int) -> None:
        self.proc = proc
        self.stopped: set[tuple[int, int]] = set()
        self.marks: dict[int, list[bytes] | None] | None = None

    def step(self) -> bool:
        """Stop the processes whose parents have stopped, and return whether nothing has run for a step.

        A parent in ``vfork`` can stop only after its child has gone on, so the child must wait for its turn.
        """
        processes = [one for one in all_processes(self.proc) if one.pid != 1]
        marks = {one.pid: resting_threads(self.proc, one.pid) for one in processes}
        for one in processes:
            if marks[one.pid] is None and marks.get(one.parent, []) is not None:
                self.stopped.add(one.key)
                send_signal(one.pid, signal.SIGSTOP)
        is_still = marks == self.marks and None not in marks.values()
        self.marks = marks
        return is_still

    def undo(self) -> None:
        """Continue what this pause has stopped, children first."""
        processes = all_processes(self.proc)
        ranks = {one.key: rank for rank, one in enumerate(descendants(processes, 1))}
        for one in sorted(processes, key=lambda one: ranks.get(one.key, len(ranks)), reverse=True):
            if one.key in self.stopped:
                send_signal(one.pid, signal.SIGCONT)


class Worker:
    """Obeys the node. Nothing here waits for another process."""

    def __init__(self, node: socket.socket) -> None:
        self.node = node
        self.proc = os.open("/proc", os.O_RDONLY)
        self.commands: dict[int, Command] = {}
        self.connecting: dict[socket.socket, float] = {}
        self.pause: Pause | None = None
        self.pausers: list[int] = []
        self.pause_ends = self.next_step = 0.0
        self.selector = selectors.DefaultSelector()
        self.selector.register(node, selectors.EVENT_READ, self.obey)
        # The handler does nothing, but each signal leaves a byte in the pipe.
        self.exits, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)  # type: ignore[attr-defined, unused-ignore]
        self.selector.register(self.exits, selectors.EVENT_READ, self.reap)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.signal(signal.SIGINT, signal.SIG_DFL)

    def serve(self) -> NoReturn:
        """Run until the node closes its socket, which raises `EOFError`."""
        while True:
            times = [*(one.kill_at for one in self.commands.values()), *self.connecting.values()]
            due = min([*times, self.next_step if self.pausers else math.inf])
            for key, _ in self.selector.select(None if due == math.inf else due - time.monotonic()):
                key.data()
            if (now := time.monotonic()) >= due:
                self.keep_time(now)

    def keep_time(self, now: float) -> None:
        """Do what is due."""
        for link in [link for link, ends in self.connecting.items() if now >= ends]:
            self.selector.get_key(link).data(errno.ETIMEDOUT)
        for number, command in list(self.commands.items()):
            if now >= command.kill_at:
                self.kill(number, command)
        if self.pause is not None and self.pausers and now >= self.next_step:
            if self.pause.step():
                self.answer_pausers(0)
            elif now > self.pause_ends:
                self.resume(errno.ETIMEDOUT)
            self.next_step = time.monotonic() + STEP_SECONDS / 2

    def answer(self, kind: int, number: int, value: int, rest: bytes = b"") -> None:
        """Send a packet."""
        self.node.send(PACKET.pack(kind, number, value) + rest)

    def obey(self) -> None:
        """Take one order."""
        packet, descriptors, _, _ = socket.recv_fds(self.node, PACKET.size, 3)
        if not packet:
            raise EOFError
        kind, number, value = PACKET.unpack(packet)
        if kind == CONNECT:
            self.connect(number, value, 0)
        elif kind == SPAWN:
            for descriptor in descriptors:
                os.set_inheritable(descriptor, False)
            self.commands[number] = Command(descriptors)
            self.start_commands()
        elif kind == STOP:
            self.stop(number, value / 1000)
        elif kind == PORTS:
            pids = [one.pid for one in self.family(self.commands.get(value))]
            ports = listening_ports(self.proc, pids)[:PORTS_MAX]
            self.answer(PORTS, number, 0, struct.pack(f"<{len(ports)}H", *ports))
        elif kind == PAUSE:
            self.pause = self.pause or Pause(self.proc)
            self.pause_ends = time.monotonic() + PAUSE_SECONDS
            self.pausers.append(number)
        elif kind == RESUME:
            self.resume(errno.ECANCELED)
            self.answer(RESUME, number, 0)

    def connect(self, number: int, port: int, attempt: int) -> None:
        """Connect to a port at one of `LOOPBACKS`. If the server's backlog is full, finish later."""
        family, address = LOOPBACKS[attempt]
        try:
            link = socket.socket(family)
        except OSError as error:
            self.answer(CONNECT, number, errno.ECONNREFUSED if attempt else error.errno or errno.EIO)
            return

        def finish(code: int = 0) -> None:
            if self.connecting.pop(link, None) is not None:
                self.selector.unregister(link)
            with link:
                code = code or link.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                if not code and link.getsockname()[1] == port:  # It has reached itself.
                    code = errno.ECONNREFUSED
                if not code:
                    try:
                        socket.send_fds(self.node, [PACKET.pack(CONNECT, number, 0)], [link.fileno()])
                        return
                    except OSError as error:
                        code = error.errno or errno.EIO
            if code == errno.ECONNREFUSED and attempt + 1 < len(LOOPBACKS):
                self.connect(number, port, attempt + 1)
            else:
                self.answer(CONNECT, number, errno.ECONNREFUSED if code == errno.EADDRNOTAVAIL else code)

        link.setblocking(False)
        code = link.connect_ex((address, port))
        if code == errno.EINPROGRESS:
            # On the loopback, the outcome is usually known already.
            code = link.connect_ex((address, port))
        if code == errno.EALREADY:
            self.connecting[link] = time.monotonic() + CONNECT_SECONDS
            self.selector.register(link, selectors.EVENT_WRITE, finish)
        else:
            finish(code)

    def start_commands(self) -> None:
        """Start the waiting commands, unless the jail is paused."""
        for number, command in list(self.commands.items()):
            if self.pause is None and not command.keeper:
                try:
                    self.start(command)
                except OSError as error:
                    self.tell(command, f"cannot start a process: {error.strerror}")
                    self.forget(number, CANNOT_RUN)

    def start(self, command: Command) -> None:
        """Fork a command's keeper."""
        if len(command.descriptors) != 3:
            raise OSError(errno.EMFILE, "too many open files")
        command.report, report = os.pipe()
        try:
            self.selector.register(command.report, selectors.EVENT_READ, lambda: self.take_code(command))
            command.keeper = os.fork()
            if not command.keeper:
                keep(command.descriptors, report)
        finally:
            os.close(report)

    def take_code(self, command: Command) -> None:
        """Read the exit code, once the keeper has written it or has ended."""
        if command.report < 0:
            return
        command.code = int(os.read(command.report, 16) or -signal.SIGKILL)
        self.close_report(command)
        if not command.is_stopping:
            command.kill_at = min(command.kill_at, time.monotonic() + LEFTOVER_SECONDS)

    def close_report(self, command: Command) -> None:
        """Stop listening to the keeper."""
        if command.report >= 0:
            self.selector.unregister(command.report)
            os.close(command.report)
            command.report = -1

    def tell(self, command: Command, text: str) -> None:
        """Add a line to a command's stderr, if that has room."""
        with suppress(OSError, IndexError):
            # The command's own end of the pipe must go on blocking.
            stderr = os.open(f"/proc/self/fd/{command.descriptors[2]}", os.O_WRONLY | os.O_NONBLOCK)
            with open(stderr, "wb", buffering=0) as file:
                file.write(f"noria: {text}\n".encode())

    def family(self, command: Command | None) -> list[Status]:
        """Return a command's processes, parents first."""
        if command is None or not command.keeper:
            return []
        return descendants(all_processes(self.proc), command.keeper)

    def stop(self, number: int, grace_seconds: float) -> None:
        """Send SIGTERM to a command's processes. Paused ones get it when they continue."""
        if (command := self.commands.get(number)) is None:
            return
        if not command.keeper:
            self.forget(number, -signal.SIGTERM)
            return
        command.kill_at = min(command.kill_at, time.monotonic() + grace_seconds)
        if not command.is_stopping:
            command.is_stopping = True
            family = self.family(command)
            for one in family:
                send_signal(one.pid, signal.SIGTERM)
            if not family:  # A command that has yet to start would miss the signal.
                command.kill_at = 0

    def kill(self, number: int, command: Command) -> None:
        """Kill a command's processes, and answer once none is left."""
        command.kill_at = time.monotonic() + 10 * STEP_SECONDS
        if command.has_ended:
            # A killed keeper leaves its processes to the worker.
            processes = all_processes(self.proc)
            keepers = {one.keeper for one in self.commands.values() if not one.has_ended}
            victims = descendants((one for one in processes if one.pid not in keepers), 1)
            if not victims:
                self.forget(number, -signal.SIGKILL if command.code is None else command.code)
        elif not command.is_stopping and self.pause is not None:
            command.kill_at = time.monotonic() + LEFTOVER_SECONDS
            return
        else:
            victims = self.family(command)
            if victims and not command.is_stopping:
                self.tell(command, "the command has left processes behind, which were ended: wait for them")
            command.is_stopping = True
        # The kernel continues a stopped group whose parent dies, so children go first.
        for one in reversed(victims):
            send_signal(one.pid, signal.SIGKILL)
        if not command.has_ended:
            if command.code is None and not victims and self.pause is not None:
                # It may not have started its command yet.
                send_signal(command.keeper, signal.SIGKILL)
            # A keeper only collects processes, so it may run during a pause.
            send_signal(command.keeper, signal.SIGCONT)

    def reap(self) -> None:
        """Collect the processes that have ended."""
        os.read(self.exits, 1 << 16)
        with suppress(ChildProcessError):
            while pid := os.waitpid(-1, os.WNOHANG)[0]:
                for command in self.commands.values():
                    if command.keeper == pid and not command.has_ended:
                        command.has_ended = True
                        command.kill_at = 0
                        if command.report >= 0:
                            # A child that has not reached its command yet may still hold the pipe.
                            os.set_blocking(command.report, False)
                            with suppress(BlockingIOError):
                                self.take_code(command)

    def forget(self, number: int, code: int) -> None:
        """Answer the order to SPAWN."""
        command = self.commands.pop(number)
        self.close_report(command)
        for descriptor in command.descriptors:
            os.close(descriptor)
        self.answer(SPAWN, number, code)

    def answer_pausers(self, code: int) -> None:
        """Answer the waiting orders to PAUSE."""
        for number in self.pausers:
            self.answer(PAUSE, number, code)
        self.pausers.clear()

    def resume(self, code: int) -> None:
        """End a pause. If it is incomplete, it fails with this error number."""
        if self.pause is not None:
            self.pause.undo()
            self.pause = None
        self.answer_pausers(code)
        self.start_commands()


def make_home() -> None:
    """Create the home folder. Its cache is a link to the jail's scratch space, so that it fills no copy.

    This happens inside the jail, because the server may have left a link in the folder's place.
    """
    # A full or read-only /data still needs a jail, in which the owner can mend it.
    with suppress(OSError):
        os.makedirs(HOME, 0o700, exist_ok=True)
        os.symlink(SCRATCH_HOME, f"{HOME}/.cache")


def main(descriptor: str, tasks: str, *_: str) -> None:
    """Serve the node."""
    node = socket.socket(fileno=int(descriptor))
    worker = Worker(node)
    make_home()
    greet(node, int(tasks))
    with suppress(EOFError, ConnectionError):
        worker.serve()
