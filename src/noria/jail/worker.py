"""The first process of a jail. It starts each call, ends its processes, and sends what it has made.

It runs under any Python from 3.11, with only the standard library, and talks to the node in `frames`. A
Python call runs in its child, the `runner`. No call can signal or read the worker, and all processes die with
it.
"""

from __future__ import annotations

import ctypes
import json
import os
import re
import resource
import select
import signal
import socket
import stat
import struct
import sys
import time
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from functools import lru_cache
from itertools import islice
from typing import NoReturn

from . import copies, folder, project_folder
from .folder import HOME, OWN
from .frames import (
    BEAT,
    CHUNK,
    DONE,
    ENDED,
    FILE,
    FRAME,
    FRAME_BYTES_MAX,
    GONE,
    LINKS,
    LOG,
    LOST,
    RAISED,
    REPORTS,
    SIGNALLED,
    STARTED,
    STDOUT,
    SUCCEEDED,
    SUSPENSION_SECONDS,
    UNFIT,
    USAGE,
    USED,
    Quoter,
    framed,
    receive,
    send,
)
from .logs import clip
from .project_folder import HAS_PROJECT
from .runner import GRACE_SECONDS, open_files, run_afresh, serve_python

PACKAGE = "noria_jail"
"""A call's jail has these modules under this name. The runner inherits it, so it must hide no other."""
SCRIPT = f"{OWN}/worker.py"
SCRIPT_TEXT = f"""\
if __name__ == "__main__":
    import sys
    sys.path.append("{OWN}")
    from {PACKAGE}.worker import main
    sys.path.pop()
    main(*sys.argv[1:])
"""
BEAT_SECONDS = 0.25
"""With the project view, BEAT holds the newest process id. See `noria.jail.waiting`."""
SHORT_BYTES = 16 << 10
"""Copying this much takes less time than waking another process."""
LOG_SECONDS = 0.05
PIPE_BYTES_MAX = 1 << 20
"""A pipe holds this much if the machine's pages have 64 KiB, or if a call has enlarged it."""
GONE_BYTES_MAX = 6 << 10
"""The end of a long log must also hold the call's own report."""
RUNNER = "--runner"
SCRATCH_FOLDERS_MAX = 200
CACHES = re.compile(r"^\.|^tmp[a-z\d]\w{7}\b|cache|[-_]noria$|\.lock$|^(joblib_|blender_|quit\.blend)")
"""The names of what libraries leave in scratch space. The jail's user is ``noria``."""
SECCOMP = {"x86_64": 317, "aarch64": 277}
"""The number of that system call on each processor."""
NEW_LISTENER = 8
LISTENING_FILTER, DENYING_FILTER = "listening.bpf", "denying.bpf"
SOCKET_COUNT = "socket-count"
"""Only a jail with a list of destinations has this file. It holds the number of listed ports."""
_SET_MODE_FILTER = 1
_SET_SECCOMP, _MODE_FILTER = 22, 2
_SET_DUMPABLE = 4
_SI_USER = 0
_RESET_PEAK = b"5"
_CHILD_FAULTS_FIELD = 8


@lru_cache(1)
def gone_line(notes: tuple[str, ...]) -> bytes:
    """Return the line with the notes of the working folder, if there are any. Most calls have the same."""
    if not notes:
        return b""
    import base64
    import zlib

    kept = list(map(os.fsencode, notes))
    while len(line := base64.b64encode(zlib.compress(b"\0".join(kept)))) > GONE_BYTES_MAX:
        del kept[len(kept) // 2 :]
        if notes[0] == copies.ORDINARY:
            kept[:2] = copies.ORDINARY.encode(), copies.CUT.encode()
    return f"\n{GONE}{line.decode()}\n".encode()


def escaped(path: str) -> bytes:
    """Return the name under which a new file travels."""
    return os.fsencode(folder.escaped(path))


def scratch_files(mounts: Collection[str]) -> Iterator[tuple[str, int, int]]:
    """Yield the path, size and time of each file outside the working folder that may be a result.

    Temporary files and folders do not count. Only their owner may read those of `tempfile` and its like.
    """
    pending = [HOME, "/dev/shm", "/tmp"]
    for current in islice(pending, SCRATCH_FOLDERS_MAX):
        with suppress(OSError), os.scandir(current) as entries:
            for entry in islice(entries, SCRATCH_FOLDERS_MAX):
                found = entry.stat(follow_symlinks=False)
                is_mount = current == "/tmp" and entry.name in mounts
                if is_mount or CACHES.search(entry.name) or not found.st_mode & stat.S_IRGRP:
                    continue
                if stat.S_ISDIR(found.st_mode):
                    pending.append(entry.path)
                elif stat.S_ISREG(found.st_mode) and found.st_size:
                    yield entry.path, found.st_size, found.st_mtime_ns


def other_processes() -> dict[int, str]:
    """Return the names of the living processes beside the worker."""
    found = {}
    for process in {int(name) for name in os.listdir("/proc") if name.isdigit()} - {1}:
        with suppress(OSError), open(f"/proc/{process}/stat", "rb") as status:
            name, _, state = status.read().partition(b"(")[2].rpartition(b") ")
            with open(f"/proc/{process}/cmdline", "rb") as words:
                # The tracker of `multiprocessing` or of loky writes no files.
                if state[:1] not in b"ZX" and b"resource_tracker" not in words.read(4096):
                    found[process] = os.fsdecode(name)
    return found


def take_outer_sigterm() -> bool:
    """Return whether a process outside the jail has sent the worker SIGTERM since the last time.

    Such a sender has no number here, and no call can forge a signal with the code of `kill`.
    """
    found = signal.sigtimedwait([signal.SIGTERM], 0)  # type: ignore[attr-defined, unused-ignore]
    return found is not None and found.si_code == _SI_USER and found.si_pid == 0


def read_record(path: str) -> bytes:
    """Read a file of ``/proc``, with less than half the system calls of a file object."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        # The allocator would map and unmap a large buffer each time. Only a long list of groups needs one.
        data = os.read(descriptor, SHORT_BYTES)
        return data if len(data) < SHORT_BYTES else data + os.read(descriptor, FRAME_BYTES_MAX)
    finally:
        os.close(descriptor)


def spawn(command: list[str], env: dict[str, str], stdout: int, log: int) -> int:
    """Start a program on the worker's ``PATH`` without the cost of a fork, and return its id, or else 0.

    The worker stands still until the program is loaded, so one that may lie in the project view is forked.
    """
    if command and "/" not in command[0] and "PATH" not in env:
        with suppress(OSError, ValueError):
            return os.posix_spawnp(
                command[0],
                command,
                {**os.environ, **env},
                file_actions=[(os.POSIX_SPAWN_DUP2, stdout, 1), (os.POSIX_SPAWN_DUP2, log, 2)],
                setpgroup=0,
                setsigmask=(),
                setsigdef=(signal.SIGPIPE, signal.SIGXFSZ),
            )
    return 0


class ProcessLedger:
    """Collects the kernel's records of a call's processes, which miss no spike and no short process.

    The kernel can reset the peak of a runner, but not that of the children which the runner has collected.
    So the call's largest process had `peak_bytes`, or up to `hidden_bytes` if an older peak hides it.
    """

    def __init__(self) -> None:
        self.peak_bytes = self.hidden_bytes = 0
        self.is_reliable = True
        self.runner = 0
        self.runner_seconds = 0.0
        self.old_peak_bytes = 0
        self.child_faults = b"0"
        self.may_hide = True

    def begin(self) -> None:
        """Forget the last call's peaks."""
        self.peak_bytes = self.hidden_bytes = 0
        self.may_hide = True

    def read_runner(self, runner: int) -> None:
        """Take the own peak of a runner that has answered, and reset it for the next call."""
        try:
            peak = re.search(rb"\nVmHWM:\s+(\d+)", read_record(f"/proc/{runner}/status"))
            if peak is None:  # It has died.
                return
            faults = read_record(f"/proc/{runner}/stat").rpartition(b") ")[2].split()[_CHILD_FAULTS_FIELD]
            with open(f"/proc/{runner}/clear_refs", "wb", buffering=0) as file:
                file.write(_RESET_PEAK)
        except OSError:
            self.is_reliable = False
            return
        self.peak_bytes = max(self.peak_bytes, int(peak[1]) << 10)
        # Each child causes page faults, so an equal count shows that the call had none.
        self.may_hide = faults != self.child_faults
        self.child_faults = faults

    def wait(self, wanted: int, options: int) -> tuple[int, int]:
        """Act like `os.waitpid`, and note what the process and its children have used."""
        process, status, used = os.wait4(wanted, options)
        if not process:
            return process, status
        peak_bytes = used.ru_maxrss << 10
        if process != self.runner or peak_bytes > self.old_peak_bytes:
            self.peak_bytes = max(self.peak_bytes, peak_bytes)
        elif self.may_hide:
            self.hidden_bytes = peak_bytes
        if os.WIFSTOPPED(status):
            self.runner = process
            self.runner_seconds = used.ru_utime + used.ru_stime
            self.old_peak_bytes = peak_bytes
        elif process == self.runner:
            self.runner = 0
            self.runner_seconds = 0
        return process, status

    def report(self) -> bytes:
        """Return the frame USED, or nothing if this system cannot measure a runner."""
        if not self.is_reliable:
            return b""
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        seconds = ended.ru_utime + ended.ru_stime + self.runner_seconds
        return framed(USED, USAGE.pack(round(seconds * 1e6), self.peak_bytes, self.hidden_bytes))


class Worker:
    """Runs the calls that arrive on the node's socket, one at a time."""

    def __init__(self, node: socket.socket, packages: list[str]) -> None:
        self.node = node
        self.packages = packages
        self.mounts = os.listdir("/tmp")
        self.prctl = ctypes.CDLL(None).prctl
        self.child = 0
        self.unsent = b""
        self.beat_due = 0.0
        self.ledger = ProcessLedger()
        self.pipes = ExitStack()
        self.cores: list[int] = []
        self.folder = project_folder.ProjectFolder() if HAS_PROJECT else folder.WorkingFolder()
        self.lost: list[str] = []
        self.scratch: set[tuple[str, int, int]] = set()
        # The handler does nothing, but each signal leaves a byte in the pipe.
        self.exits, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)  # type: ignore[attr-defined, unused-ignore]
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        # The kernel discards a signal to a jail's first process, unless that blocks or handles it.
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    def serve(self) -> NoReturn:
        """Run calls until the node closes its socket."""
        while True:
            order = json.loads(receive(self.node, FRAME.unpack(receive(self.node, FRAME.size))[1]))
            self.prepare(order["checkpoint"], order["outputs"])
            self.pin(order["cores"])
            # The kernel may have killed the idle runner.
            if self.child and (order["needs_new_runner"] or self.reap() is not None):
                self.halt(may_keep_runner=False, has_succeeded=False)
            take_outer_sigterm()  # One that came between two calls has ended neither.
            self.ledger.begin()
            send(self.node, STARTED)
            signal_at = time.monotonic() + order["signal_after"] if order["signal"] else None
            if self.child:
                os.kill(self.child, signal.SIGCONT)
            else:
                with self.standard_input(order["length"]) if order["command"] else nullcontext():
                    self.fork(order["command"], dict(order["env"]))
            self.beat()
            if not order["command"]:
                self.pass_payload(order["length"])
            code = self.follow(order["signal"], signal_at)
            if take_outer_sigterm():
                # The call has probably got it too, and may have answered with an early success.
                sys.exit(128 + signal.SIGTERM)
            code = SUCCEEDED if order["command"] and code == 0 else code
            self.folder.given.check()
            paths: dict[str, str] = {}
            if code == SUCCEEDED and order["outputs"]:
                paths, problem = self.folder.outputs(order["outputs"], self.lost, order["checkpoint"])
                code = UNFIT + problem if problem else code
            elif code == SUCCEEDED:
                paths = self.folder.new_files(self.lost, order["checkpoint"])
            self.check_scratch(paths.values())
            if self.lost and code == SUCCEEDED:
                send(self.node, LOG, f"\n{LOST}{min(self.lost)[:300]}\n".encode())
            self.lost.clear()
            if gone := gone_line(tuple(self.folder.notes())):
                self.unsent += framed(LOG, gone)
            # One write wakes the node only once.
            self.node.sendall(self.unsent + self.ledger.report() + framed(ENDED, str(code).encode()))
            self.unsent = b""
            for name in sorted(paths, key=escaped):
                self.send_file(name, paths[name])
            if order["checkpoint"]:
                # The node puts the next checkpoint into the working folder, and expects that to be empty.
                self.folder.given.intact.clear()
            if code != SUCCEEDED:
                # The node reads a failed call's files itself. It then sends a byte, or ends the jail.
                receive(self.node, 1)
            self.folder.clear()
            folder.empty("/tmp", self.mounts)
            folder.empty("/dev/shm")
            send(self.node, DONE)

    def prepare(self, checkpoint: str | None, outputs: list[str]) -> None:
        """Make the call's folders. A client can make that fail in its view, which is no fault of the node."""
        try:
            self.folder.fill(checkpoint, self.ask_for_links)
        except OSError as error:
            if HAS_PROJECT:
                send(self.node, ENDED, str(error).encode(errors="replace"))
            raise
        self.folder.make_parents(outputs)

    def beat(self) -> None:
        """With the project view, tell the node of the newest process."""
        if HAS_PROJECT:
            send(self.node, BEAT, read_record("/proc/loadavg").split()[-1])
            self.beat_due = time.monotonic() + BEAT_SECONDS

    @contextmanager
    def beating(self) -> Iterator[None]:
        """Beat during a wait for a process. One that waits for the client can neither stop nor die."""
        signal.signal(signal.SIGALRM, lambda *_: self.beat())
        signal.setitimer(signal.ITIMER_REAL, BEAT_SECONDS, BEAT_SECONDS)
        yield
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, signal.SIG_DFL)

    def ask_for_links(self) -> None:
        """Wait while the node links the large files into the working folder."""
        send(self.node, LINKS)
        receive(self.node, 1)

    def check_scratch(self, paths: Collection[str]) -> None:
        """Note a new file outside the working folder, unless one of `paths` is a link to it or its copy."""
        before = self.scratch
        self.scratch = set(scratch_files(self.mounts))
        if not (new := self.scratch - before):
            return
        files = (os.path.realpath(path) for path in paths if not path.endswith("/"))
        returned = {(os.path.basename(path), os.path.getsize(path)) for path in files}
        for path, size, _ in new:
            if (os.path.basename(path), size) not in returned:
                shown = path.replace(HOME, "~", 1)[:150]
                self.lost.append(
                    f"{shown!r} is discarded: write results to the working folder, or use tempfile"
                )

    def pin(self, cores: list[int]) -> None:
        """Move the worker and the runner's threads to these cores."""
        if cores != self.cores:
            self.cores = cores
            for thread in ["0", *(os.listdir(f"/proc/{self.child}/task") if self.child else ())]:
                with suppress(OSError):
                    os.sched_setaffinity(int(thread), cores)  # type: ignore[attr-defined, unused-ignore]

    @contextmanager
    def standard_input(self, length: int) -> Iterator[None]:
        """Receive a command's input, and let only the process that starts meanwhile inherit it."""
        if not length:
            yield
            return
        import tempfile

        empty = os.dup(0)
        with tempfile.TemporaryFile(dir="/tmp") as file:
            for at in range(0, length, FRAME_BYTES_MAX):
                file.write(receive(self.node, min(FRAME_BYTES_MAX, length - at)))
            file.seek(0)
            os.dup2(file.fileno(), 0)
        yield
        os.dup2(empty, 0)
        os.close(empty)

    def fork(self, command: list[str], env: dict[str, str]) -> None:
        """Start the command, or the runner if it is empty. Only that process gets the variables `env`."""
        self.pipes.close()
        (self.stdout, stdout), (self.log, log) = os.pipe(), os.pipe()
        os.set_blocking(self.log, False)
        self.channel, channel = socket.socketpair()
        self.pipes.enter_context(self.channel)
        self.pipes.callback(os.close, self.stdout)
        self.pipes.callback(os.close, self.log)
        # As a writer too, the worker never reads the pipe's end.
        self.reports = os.open(REPORTS, os.O_RDWR | os.O_NONBLOCK)
        self.pipes.callback(os.close, self.reports)
        libraries = os.environ.get("LD_LIBRARY_PATH")
        if libraries and "LD_LIBRARY_PATH" in env:  # The interpreter does not start without them.
            env["LD_LIBRARY_PATH"] = ":".join(filter(None, (env["LD_LIBRARY_PATH"], libraries)))
        self.child = spawn(command, env, stdout, log) or os.fork()
        if self.child:
            channel.close()
            os.close(stdout)
            os.close(log)
            return
        code = 0
        try:
            self.node.close()
            self.folder.given.events.close()
            self.pipes.close()
            self.prctl(_SET_DUMPABLE, 1, 0, 0, 0)
            os.setpgid(0, 0)
            os.dup2(stdout if command else log, 1)
            os.dup2(log, 2)
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
            os.environ.update(env)
            if command:
                signal.signal(signal.SIGPIPE, signal.SIG_DFL)
                signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
                os.execvp(command[0], command)
            if env:
                # Python and the linker read some variables only at their start.
                os.set_inheritable(channel.fileno(), True)
                os.set_inheritable(stdout, True)
                words = [RUNNER, str(channel.fileno()), str(stdout), *self.packages]
                os.execv(sys.executable, [sys.executable, "-P", "-S", SCRIPT, *words])
            serve_python(channel, stdout, self.packages)
        except BaseException as error:
            code = 127 if command else 1
            if command:
                folder, _, name = command[0].rpartition("/bin/")
                is_absent = isinstance(error, FileNotFoundError) and folder not in ("", "/usr", "/usr/local")
                remedy = f"; calls get no environment of yours, so write only {name!r}" if is_absent else ""
                os.write(2, f"cannot run {command[0]!r}: {error}{remedy}\n".encode())
            else:
                sys.__excepthook__(type(error), error, error.__traceback__)
        finally:
            os._exit(code)

    def pass_payload(self, length: int) -> None:
        """Copy the payload to the runner. If that has died, `follow` reports it."""
        # A short payload then wakes the runner only once.
        start = receive(self.node, min(SHORT_BYTES, length))
        with suppress(OSError):
            self.channel.sendall(length.to_bytes(8, "little") + start)
        for at in range(len(start), length, FRAME_BYTES_MAX):
            data = receive(self.node, min(FRAME_BYTES_MAX, length - at))
            with suppress(OSError):
                self.channel.sendall(data)

    def follow(self, signal_name: str, signal_at: float | None) -> int | str | None:
        """Forward the call's output until it has ended and nothing of it runs. Return its exit code.

        The call's first process gets the signal, if there is one, when `time.monotonic` reaches `signal_at`.
        """
        sources = [self.stdout, self.log, self.reports, self.exits, self.channel.fileno()]
        quoter = Quoter()
        code: int | str | None = None
        log, sent = b"", 0.0
        is_signalled = False
        postponed = 0.0
        forwarded = time.monotonic()
        while True:
            wait = 0 if code is not None else LOG_SECONDS if log or self.unsent else None
            if wait is None and signal_at is not None:
                wait = max(0, min(SUSPENSION_SECONDS / 4, signal_at - time.monotonic()))
            if wait is None and HAS_PROJECT:
                wait = max(0, self.beat_due - time.monotonic())
            began = time.monotonic()
            ready = select.select(sources, [], [], wait)[0]
            if signal_at is not None and (waited := time.monotonic() - began) > SUSPENSION_SECONDS:
                signal_at += waited - (wait or 0)
            if HAS_PROJECT and signal_at is not None:
                signal_at -= postponed - (postponed := project_folder.waited_seconds())
            is_over = code is not None and not ready
            if is_over or time.monotonic() >= self.beat_due:
                self.beat()
            for source in ready:
                try:
                    data = os.read(source, 1 << 16)
                except BlockingIOError:  # The call has read the reports itself.
                    continue
                except ConnectionError:
                    data = b""
                if not data:
                    sources.remove(source)
                elif source == self.stdout:
                    self.unsent += framed(STDOUT, data)
                elif source == self.log:
                    log = clip(log + quoter.quote(data))
                elif source == self.reports:
                    # All earlier prints go first. Otherwise a long log could lose the report with its middle.
                    with suppress(BlockingIOError):
                        log += quoter.quote(os.read(self.log, PIPE_BYTES_MAX))
                    log = clip(log + data)
                elif code is None:
                    code = self.reap() if source == self.exits else SUCCEEDED if data[0] & 1 else RAISED
                    if source != self.exits:
                        self.ledger.read_runner(self.child)
                    if code is not None:
                        # A handler may not have run yet, or may have set a flag that the next call would see.
                        may_keep_runner = source != self.exits and data[0] < 2 and not is_signalled
                        with self.beating() if HAS_PROJECT else nullcontext():
                            self.halt(may_keep_runner, has_succeeded=code in (0, SUCCEEDED))
            if code is None and signal_at is not None and time.monotonic() >= signal_at:
                signal_at = None
                is_signalled = True
                send(self.node, SIGNALLED)
                os.kill(self.child, signal.Signals[f"SIG{signal_name}"])
            if is_over:
                log += quoter.quote(b"", is_last=True)
            # However much a call prints, the node gets little.
            if log and (is_over or time.monotonic() > sent + LOG_SECONDS):
                send(self.node, LOG, log)
                log, sent = b"", time.monotonic()
            # A short output goes with a short call's end. A longer call may be killed at its time limit.
            is_due = self.unsent and code is None and time.monotonic() > forwarded + LOG_SECONDS
            if is_due or len(self.unsent) > SHORT_BYTES:
                self.node.sendall(self.unsent)
                self.unsent, forwarded = b"", time.monotonic()
            if is_over:
                return code

    def reap(self) -> int | None:
        """Collect the processes that have ended, and return the child's exit code if it is among them."""
        while (ended := self.ledger.wait(-1, os.WNOHANG))[0]:
            if ended[0] == self.child:
                return os.waitstatus_to_exitcode(ended[1])
        return None

    def halt(self, may_keep_runner: bool, has_succeeded: bool) -> None:
        """Stop the runner if it is alone. Otherwise kill it too, because it may rely on the others."""
        if may_keep_runner:
            os.kill(self.child, signal.SIGSTOP)
            is_stopped = os.WIFSTOPPED(self.ledger.wait(self.child, os.WUNTRACED)[1])
            if is_stopped and sum(name.isdigit() for name in os.listdir("/proc")) == 2:
                return
        if has_succeeded:
            self.wait_for_others()
        self.child = 0
        with suppress(ProcessLookupError, ChildProcessError):
            os.kill(-1, signal.SIGKILL)
            while True:
                self.ledger.wait(-1, 0)

    def wait_for_others(self) -> None:
        """End the runner, give the other processes a moment to end, and note those that do not succeed."""
        names = other_processes()
        if names.pop(self.child, None) is not None:
            os.kill(self.child, signal.SIGKILL)
        # A shell reads `<(grep …)` until that closes its output, and may end just before it does.
        ending = {process for process in names if not os.path.lexists(f"/proc/{process}/fd/1")}
        # Even without `names`, one may appear: a tracker loses its command line while it ends.
        end = time.monotonic() + GRACE_SECONDS
        while (left := other_processes()) and time.monotonic() < end:
            time.sleep(0.005)
        left.pop(self.child, None)
        for process, name in left.items():
            self.lost += [f"a process still had {path!r} open" for _, path in open_files(str(process))]
            self.lost.append(f"the process {name!r} still ran, and was ended: wait for it in the call")
        for process in names.keys() - left:
            with suppress(ChildProcessError):
                code = os.waitstatus_to_exitcode(self.ledger.wait(process, os.WNOHANG)[1])
                # With 1, grep and diff only report what they have found.
                if code and not (code == 1 and process in ending):
                    self.lost.append(
                        f"the process {names[process]!r} failed after the call: wait for it there"
                    )

    def send_file(self, name: str, path: str) -> None:
        """Send a file's size and name, and then its chunks."""
        size = 0 if path.endswith("/") else os.stat(path).st_size
        send(self.node, FILE, size.to_bytes(8, "little") + escaped(name))
        if not size:
            return
        try:
            with open(path, "rb") as file:
                for at in range(0, size, FRAME_BYTES_MAX):
                    send(self.node, CHUNK, file.read(min(FRAME_BYTES_MAX, size - at)))
        except PermissionError:
            # Another call that shares the file has changed its mode. The node fails this one.
            send(self.node, CHUNK)


def greet(node: socket.socket, tasks: int) -> None:
    """Set the jail's limits, hide this process, and give the node its sockets and the folders to measure."""
    os.umask(0o022)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(ValueError):  # The limit is lower already.
        resource.setrlimit(resource.RLIMIT_NPROC, (tasks, tasks))
    # The node sets the session's priority, which may take several attempts.
    session = []
    with suppress(OSError):
        session.append(os.open("/proc/self/autogroup", os.O_WRONLY))
    ctypes.CDLL(None).prctl(_SET_DUMPABLE, 0, 0, 0, 0)
    folders = [os.open(path, os.O_RDONLY) for path in ("/proc", "/dev/shm")]
    socket.send_fds(node, [b"\0"], folders + session)
    for each in session:
        os.close(each)
    if os.path.exists(f"{OWN}/{SOCKET_COUNT}"):
        pass_sockets(node)


def pass_sockets(node: socket.socket) -> None:
    """Give the node a socket for lookups and one for each listed port.

    No copy stays here, because a call that inherited one could make the node's listener block.
    """
    with open(f"{OWN}/{SOCKET_COUNT}") as count, ExitStack() as stack:
        kinds = [socket.SOCK_DGRAM] + [socket.SOCK_STREAM] * int(count.read())
        made = [stack.enter_context(socket.socket(socket.AF_INET, kind)) for kind in kinds]
        socket.send_fds(node, [b"\0"], [one.fileno() for one in made])


def add_filter(name: str, flags: int) -> int:
    """Apply one of the node's filters to all later processes, and return the system call's result."""
    with open(f"{OWN}/{name}", "rb") as file:
        steps = file.read()
    buffer = ctypes.create_string_buffer(steps)
    program = struct.pack("HP", len(steps) // 8, ctypes.addressof(buffer))
    if not flags:  # Bubblewrap uses this older way, so it works in a container that denies ``seccomp(2)``.
        return int(ctypes.CDLL(None).prctl(_SET_SECCOMP, ctypes.c_long(_MODE_FILTER), program, 0, 0))
    numbers = map(ctypes.c_long, (SECCOMP[os.uname().machine], _SET_MODE_FILTER, flags))
    return int(ctypes.CDLL(None).syscall(*numbers, program))


def confine_fallocate() -> list[int]:
    """Return the listener on which the node answers ``fallocate``, or deny that call and return none.

    An old kernel has no listeners, and a container may have taken the only one.
    """
    if (listener := add_filter(LISTENING_FILTER, NEW_LISTENER)) >= 0:
        return [listener]
    if add_filter(DENYING_FILTER, 0):
        sys.exit("the kernel refuses the worker's filter of system calls")
    return []


def serve_node(descriptor: str, tasks: str, *packages: str) -> None:
    """Be the worker on the node's socket."""
    node = socket.socket(fileno=int(descriptor))
    node.set_inheritable(False)
    worker = Worker(node, list(packages))
    listeners = confine_fallocate()
    greet(node, int(tasks))
    socket.send_fds(node, [b"\0"], listeners)
    for listener in listeners:  # A call that inherited it could answer itself.
        os.close(listener)
    with suppress(EOFError):
        worker.serve()


def main(first: str, *words: str) -> None:
    """Be the worker, or a runner that it has started in a new interpreter."""
    if first == RUNNER:
        run_afresh(*words)
    serve_node(first, *words)
