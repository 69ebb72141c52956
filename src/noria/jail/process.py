"""One jail as the node sees it: a bubblewrap process, its folder, and a socket whose bytes are hostile."""

from __future__ import annotations

import marshal
import os
import platform
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.jail import copies, declared, frames, launcher, process_ids, project_folder, runner, worker
from noria.jail import folder as working_folder
from noria.jail.gpus.devices import Gpu
from noria.jail.mounts.conda_files import conda_files
from noria.jail.mounts.libraries import linker_environment
from noria.jail.mounts.view import ETC, SCRATCH, JailConda, JailMount, View
from noria.jail.network import ForeignSocket, JailNetwork, JailSockets, receive_sockets
from noria.jail.project.mounting import unmount_below
from noria.jail.protocol.calls import Call
from noria.jail.protocol.hints import LINK_VARIABLE
from noria.jail.scopes import enforced_limits, has_scopes, scope_command
from noria.jail.seccomp import ARCHITECTURES, build_filter, listening_filter
from noria.jail.segments import serve_segments
from noria.jail.shown_project import ProjectOpener, ShownProject
from noria.jail.usage import Meter
from noria.native.bootstrap.references import OUTSIDE_VARIABLE
from noria.primitives.machine.priority import lower_session
from noria.primitives.system import is_linux
from noria.primitives.text import mask_unprintable
from noria.work.errors import NodeFault
from noria.work.units import logs

TICK_SECONDS: Final = 0.25
AHEAD_BYTES: Final = 4096
"""A read takes up to this much more than it needs, which covers all frames of a short call."""
START_SECONDS: Final = 60
DEATH_SECONDS: Final = 30
INTERRUPT_SECONDS: Final = 0.05
"""A process that waits for the project view cannot die. It gets an error after the others' time to die."""
EXIT_SECONDS: Final = 5
"""How long bubblewrap may take to exit once the worker's socket has closed."""
THREADS_MAX: Final = 512 + 16 * (os.cpu_count() or 1)
"""The limit for a call's processes and threads. Many libraries start a thread for each core that exists."""
INSTALL: Final = (
    "install bubblewrap 0.8 or later, for example with `sudo apt install bubblewrap`. Ubuntu 22.04 and "
    "RHEL 9 have an older one: there, run `conda create -p /opt/bubblewrap -c conda-forge bubblewrap`, and "
    "link /opt/bubblewrap/bin/bwrap into /usr/local/bin"
)
ALLOW_NAMESPACES: Final = (
    "allow unprivileged user namespaces. On Ubuntu 24.04, install `apparmor-profiles` and run `sudo "
    "ln -s /usr/share/apparmor/extra-profiles/bwrap-userns-restrict /etc/apparmor.d/` and `sudo "
    "apparmor_parser -r /etc/apparmor.d/bwrap-userns-restrict` (on a desktop, that profile can keep Flatpak "
    "programs from saving files). It serves only /usr/bin/bwrap, so no other bwrap, such as conda's, may "
    "come before that on PATH. Elsewhere, check the sysctls `user.max_user_namespaces` and "
    "`kernel.unprivileged_userns_clone`, or the container's options"
)
BIND_FOLDERS: Final = (
    "this container's root cannot be mounted again, so bind that path into the container. With Apptainer, "
    "add it to `-B /usr,/etc/ld.so.cache,/etc/alternatives`"
)
ALLOW_NETWORK: Final = (
    "run Noria as an ordinary user, or give root the capability CAP_NET_ADMIN. If that does not help, check "
    "the rules of AppArmor or SELinux for bubblewrap"
)


class JailUnavailable(NodeFault):
    """No jail starts on this machine. The message names the problem and its remedy."""

    def __init__(self, problem: str, remedy: str) -> None:
        super().__init__(problem, remedy)
        self.problem = problem
        self.remedy = remedy

    def __str__(self) -> str:
        return f"{self.problem}: {self.remedy}"


class JailBroken(NodeFault):
    """A jail has died, or has broken the protocol."""


class JailInterrupted(JailBroken):
    """The system has ended a jail or one of its processes. See `noria.jail.restarts`."""


def remove_folder(folder: Path) -> None:
    """Remove a folder in which jails have run, however they have left it. They must be dead."""
    with suppress(FileNotFoundError):
        unmount_below(folder)
        working_folder.empty(str(folder))
        folder.rmdir()


def worker_sources(package: str) -> dict[str, bytes]:
    """Return the files of the worker's modules, for the folder `package` among a jail's own files."""
    modules = copies, declared, frames, logs, working_folder, project_folder, runner, worker
    files = (Path(str(module.__file__)) for module in modules)
    return {f"{package}/__init__.py": b""} | {f"{package}/{file.name}": file.read_bytes() for file in files}


def hand_over(file: Path | int) -> None:
    """Give a file of the node's to the user of the jails, who differs only if the node is root."""
    if os.geteuid() == 0:
        os.chown(file, launcher.NOBODY, launcher.NOBODY)


@dataclass(frozen=True, slots=True)
class ServiceJailOptions:
    """What a hosted service's jail has in place of a call's: the working folder `data`, and another worker.

    `files` and `links` appear in the jail's own folder. The node's interpreter runs `code`, with a socket of
    packets and the limit of tasks as its arguments. That code must call `worker.greet`.
    """

    data: Path
    code: str
    files: Mapping[str, bytes]
    links: Mapping[str, str]


class Jail:
    """A started jail for calls like `call`. It dies with the thread that has created it.

    Each wait calls `tick` at least four times a second, which raises to end the wait.
    `close` calls `on_stuck` if a process survives.

    `work` is mounted as the working folder or above it, and `layout` says where a call's files lie in it.
    If the call lists destinations, `sockets` are those for the jail's relay. They close with the jail.
    A driver's jail has further `mounts`, and writes to its `lasting` folder through them. With the project
    view, `work` is the root of that.
    """

    def __init__(
        self,
        folder: Path,
        view: View,
        call: Call,
        packages: Sequence[Path],
        bootstrap: bytes,
        *,
        gpus: Sequence[Gpu] = (),
        niceness: int = 0,
        resident: ServiceJailOptions | None = None,
        mounts: Sequence[JailMount] = (),
        lasting: Path | None = None,
        conda: JailConda | None = None,
        project: ProjectOpener | None = None,
    ) -> None:
        self.folder = folder
        self.project: ShownProject | None = None
        self.conda = conda
        self.writable = [folder / name for name in SCRATCH] + ([resident.data] if resident else [])
        self.writable += [lasting] if lasting else []
        self._mounts = mounts
        self._resident = resident
        self._packages = packages
        self.files = folder / "own" / "files"
        self.work = folder / "work"
        self.plan = folder / "own" / Path(working_folder.PLAN).name
        self._outside = "" if resident or mounts else dict(call.env).get(OUTSIDE_VARIABLE, "")
        self._mirror = "" if project else call.folder
        self._top = view.mount_point(self._mirror, self._outside, gpus)
        levels = 1 if project else len(self._top.parts)
        self.layout = working_folder.MountLayout(Path(call.folder).parts[levels:])
        self.tick: Callable[[], None] = lambda: None
        self.on_stuck: Callable[[], None] = lambda: None
        self.sockets: JailSockets | None = None
        self._network = JailNetwork(call.connect)
        self._meter: Meter | None = None
        self._niceness = niceness
        self._autogroup: int | None = None
        self._unread = memoryview(b"")
        self._stack = ExitStack()
        if not is_linux() or platform.machine() not in ARCHITECTURES:
            raise JailUnavailable("native calls need Linux on x86-64 or AArch64", "use another machine")
        try:
            self.files.mkdir(parents=True)
            self.project = project(folder, self._stack) if project else None
            further = conda_files(view, call, packages) if conda else {}
            self._prepare(bootstrap, further | (self.project.files if self.project else {}))
            self._start(view, call, packages, gpus)
        except BaseException:
            self.close()
            raise

    @property
    def meter(self) -> Meter:
        """Measures this jail."""
        assert self._meter is not None
        return self._meter

    @property
    def channel(self) -> socket.socket:
        """The socket to the worker, for a resident's own protocol."""
        return self._socket

    def has_program(self, name: str) -> bool:
        """Return whether the jail's packages put a program on its ``PATH``."""
        if self.conda is not None and self.conda.has_program(name):
            return True
        return "/" not in name and any(os.access(one / "bin" / name, os.X_OK) for one in self._packages)

    def memory_scope(self) -> Path | None:
        """Return the folder of the jail's cgroup, if it has one of its own that limits its memory."""
        if "memory" not in enforced_limits():
            return None
        groups = Path(f"/proc/{self._process.pid}/cgroup").read_text()
        return Path("/sys/fs/cgroup" + groups.rpartition("0::")[2].strip())

    def lower_priority(self) -> None:
        """Give the jail's session its niceness, unless an earlier attempt has succeeded."""
        if self._autogroup is not None and lower_session(self._autogroup, self._niceness):
            self._autogroup = None

    def move_process_ids(self, python: Path, position: float) -> None:
        """Before the first call, let the ids go on from a fraction of their range, if the system allows it.

        Otherwise calls have the usual ids, and their client warns if that matters.
        """
        proc = self.meter.proc
        command = [str(python), "-I", "-S", process_ids.__file__, str(proc), repr(position)]
        env = linker_environment()
        with suppress(subprocess.TimeoutExpired):
            subprocess.run(command, capture_output=True, pass_fds=(proc,), env=env, timeout=START_SECONDS)
        if self.meter.processes():
            raise JailBroken("the process that moves the jail's process ids has not left it")

    def ended(self) -> JailBroken:
        """Return the error for a jail that has closed its socket."""
        return JailBroken(f"the jail has ended unexpectedly: {self._last_words()}")

    def send(self, data: bytes | memoryview) -> None:
        """Send all of `data`."""
        rest = memoryview(data)
        while rest:
            rest = rest[self._transfer(self._socket.send, rest) :]

    def receive(self) -> tuple[int, bytes]:
        """Return the kind and the data of the next frame."""
        kind, length = frames.FRAME.unpack(self._read(frames.FRAME.size))
        if length > frames.FRAME_BYTES_MAX:
            raise JailBroken("the jail has sent too long a message")
        return kind, self._read(length)

    def kill(self) -> bool:
        """Kill all processes, and return whether they have died in time."""
        self._process.kill()
        self._socket.close()
        if self.project is not None:
            self._wait_for_death(INTERRUPT_SECONDS)
            self.project.server.interrupt()
        return self._wait_for_death(DEATH_SECONDS)

    def close(self) -> None:
        """Kill all processes, and remove the folder once they are dead."""
        with self._stack:
            if self.project is not None:
                # This closes the device, and so frees the processes that wait for it.
                self.project.server.close()
                self.project = None
            if self._meter is not None and not self.kill():
                self.on_stuck()
                return
        with suppress(OSError):
            remove_folder(self.folder)

    def _wait_for_death(self, seconds: float) -> bool:
        ends = time.monotonic() + seconds
        while self.meter.processes() or not self._has_worker_died():
            if time.monotonic() > ends:
                return False
            time.sleep(0.002)
        return True

    def _has_worker_died(self) -> bool:
        try:
            return (
                Path(f"/proc/self/fd/{self.meter.proc}/1/stat").read_bytes().rpartition(b") ")[2][:1] in b"ZX"
            )
        except OSError:
            return True

    def _read(self, length: int) -> bytes:
        if (filled := len(self._unread)) < length:
            room = memoryview(bytearray(length + AHEAD_BYTES))
            room[:filled] = self._unread
            while filled < length:
                filled += self._transfer(self._socket.recv_into, room[filled:])
            self._unread = room[:filled]
        data = bytes(self._unread[:length])
        self._unread = self._unread[length:]
        return data

    def _transfer(self, move: Callable[[memoryview], int], data: memoryview) -> int:
        self.lower_priority()
        self.tick()
        try:
            if count := move(data):
                return count
        except TimeoutError:
            return 0
        except ConnectionError:
            pass
        self._check_signal()
        raise self.ended()

    def _check_signal(self) -> None:
        """Raise `JailInterrupted` if a signal has ended bubblewrap or the worker.

        Like a shell, bubblewrap adds 128 to the signal that has ended its child.
        """
        with suppress(subprocess.TimeoutExpired):
            code = self._process.wait(EXIT_SECONDS)
            for ending in signal.SIGTERM, signal.SIGKILL:
                if code in (-ending, 128 + ending):
                    raise JailInterrupted(f"the jail got {ending.name} from outside")

    def _last_words(self) -> str:
        lines = (self.folder / "errors").read_text(errors="replace").strip().splitlines()
        return mask_unprintable(lines[-1][:300]) if lines else "it was killed"

    def _prepare(self, bootstrap: bytes, further: dict[str, bytes]) -> None:
        own = self.files.parent
        texts = {name: text.encode() for name, text in ETC.items()} | self._network.files | further
        if self._resident:
            texts |= self._resident.files
        else:
            texts |= worker_sources(worker.PACKAGE)
            texts |= {Path(worker.SCRIPT).name: worker.SCRIPT_TEXT.encode(), "kit.zip": bootstrap}
            texts[worker.LISTENING_FILTER] = listening_filter(platform.machine())
            texts[worker.DENYING_FILTER] = build_filter(platform.machine())
        for name, data in texts.items():
            (own / name).parent.mkdir(parents=True, exist_ok=True)
            (own / name).write_bytes(data)
        links = self._resident.links if self._resident else {}
        for name in links:
            (own / name).parent.mkdir(parents=True, exist_ok=True)
        for path in (own, *own.rglob("*")):
            path.chmod(0o755)
        if not self._resident:
            os.mkfifo(reports := own / Path(frames.REPORTS).name, 0o600)
            hand_over(reports)
            (own / Path(working_folder.TOP).name).symlink_to(self._top)
        for name, target in links.items():
            (own / name).symlink_to(target)
        for name in SCRATCH:
            (self.folder / name).mkdir(0o700)
        for path in self.writable:
            hand_over(path)

    def _start(self, view: View, call: Call, packages: Sequence[Path], gpus: Sequence[Gpu]) -> None:
        if (bubblewrap := shutil.which("bwrap")) is None:
            raise JailUnavailable("the jail's program is missing", INSTALL)
        python = view.pythons.get(call.python)
        resident = self._resident
        (self.folder / "filter").write_bytes(build_filter(platform.machine(), leaves_fallocate=not resident))
        kind = socket.SOCK_SEQPACKET if resident else socket.SOCK_STREAM
        self._socket, inner = socket.socketpair(type=kind)
        if resident:
            program = [str(view.own.program), "-I", "-S", "-c", resident.code]
        else:
            program = [str((python or view.own).program), "-P", "-S", worker.SCRIPT]
        data = resident.data if resident else None
        self._stack.enter_context(self._socket)
        # The kernel's limits lie above the call's, so that the watch usually comes first and names the cause.
        tasks = THREADS_MAX + 32
        memory = call.memory_bytes + call.memory_bytes // 8 + (64 << 20)
        limits = f"MemoryMax={memory}", "MemorySwapMax=0", f"TasksMax={tasks}", f"CPUQuota={call.cores}00%"
        with (
            inner,
            (self.folder / "filter").open("rb") as rules,
            (self.folder / "errors").open("wb") as errors,
            (self.folder / "command").open("w+b") as command_file,
        ):
            mounts = self.project.mounts if self.project else self._mounts
            mounting = [self.project.mount.launcher_end.fileno()] if self.project else []
            link = "" if data or mounts else dict(call.env).get(LINK_VARIABLE, "")
            options = view.options(
                self.folder,
                python,
                packages,
                call.cores,
                memory,
                gpus,
                data,
                link,
                self._outside,
                self._mirror,
                mounts,
                self.conda,
            )
            launch = [
                *(scope_command(*limits) if has_scopes() else ()),
                *(str(view.own.program), "-I", "-S", launcher.__file__, str(self._niceness)),
                *map(str, mounting),
            ]
            command = [
                *(bubblewrap, "--seccomp", str(rules.fileno())),
                *self._network.around(options),
                *program,
                *(str(inner.fileno()), str(tasks), *(f"/packages/{n}" for n in range(len(packages)))),
            ]
            # The command holds a requester's text, so it must bypass systemd-run. From version 258 on, that
            # replaces ${NAME} in its arguments with the miner's variables.
            command_file.write(marshal.dumps([os.fsencode(word) for word in command]))
            command_file.flush()
            command_file.seek(0)
            self._process = subprocess.Popen(
                launch,
                stdin=command_file,
                stdout=subprocess.DEVNULL,
                stderr=errors,
                pass_fds=(inner.fileno(), rules.fileno(), *mounting),
                start_new_session=True,
            )
        self._stack.callback(self._process.wait)
        self._stack.callback(self._process.kill)
        if self.project is not None:
            self._attach(self.project)
        self._socket.settimeout(START_SECONDS)
        descriptors = self._receive_descriptors()
        if len(descriptors) < 2:
            words = self._last_words()
            remedy = "let every user read the interpreter and the folders of --native-path"
            if "Unknown option" in words:
                remedy = INSTALL
            elif "bind mount" in words and "Invalid argument" in words:
                remedy = BIND_FOLDERS
            elif "loading shared libraries" in words:
                remedy = "give the folder of that library to --native-path, and name it in LD_LIBRARY_PATH"
            elif "cannot mount" in words:
                remedy = "run Noria as an ordinary user"
            elif any(sign in words for sign in ("namespace", "uid map", "not permitted")):
                remedy = ALLOW_NAMESPACES
            raise JailUnavailable(f"the jail does not start ({words})", remedy)
        served = (self.project.server.pid, self.work.stat().st_dev) if self.project else ()
        self._meter = Meter(descriptors[0], descriptors[1], *served)
        self._autogroup = descriptors[2] if self._niceness and descriptors[2:] else None
        if self._network.ports:
            self._receive_sockets()
        if not resident:
            for listener in self._receive_descriptors():
                serve_segments(listener, self._meter.shm, self._stack)
        self._socket.settimeout(TICK_SECONDS)

    def _attach(self, project: ShownProject) -> None:
        try:
            project.attach()
        except OSError as error:
            problem = f"the jail cannot mount the project view ({self._last_words()})"
            raise JailUnavailable(problem, "run `noria doctor` on that machine") from error
        self.work = project.root
        self.writable.append(project.scratch)

    def _receive_sockets(self) -> None:
        try:
            self.sockets = receive_sockets(self._socket, self._network.ports, self._stack)
        except (ForeignSocket, OSError) as error:
            is_forbidden = isinstance(error, PermissionError)
            remedy = ALLOW_NETWORK if is_forbidden else "check this machine's load and limit of open files"
            raise JailUnavailable(f"the jail cannot get outgoing connections ({error})", remedy) from error

    def _receive_descriptors(self) -> list[int]:
        """Return those in the starting worker's next message. They close with the jail."""
        try:
            descriptors = socket.recv_fds(self._socket, 1, 3)[1]
        except TimeoutError as error:
            raise JailUnavailable(
                f"the jail has not started in {START_SECONDS} s", "lower the load"
            ) from error
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)
            self._stack.callback(os.close, descriptor)
        return descriptors
