"""The jail in which an environment is made. It has no network, and no files of a requester's."""

from __future__ import annotations

import json
import os
import secrets
import stat
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from noria._core import MachineFailure
from noria.jail.conda import linker
from noria.jail.conda.virtual import VirtualNeed
from noria.jail.cores import claim_cores
from noria.jail.exchange import Exchange, LimitReached
from noria.jail.mounts.view import JailMount, View
from noria.jail.packages.cache import entries_below
from noria.jail.packages.installer import SECONDS_MAX
from noria.jail.process import Jail, remove_folder
from noria.jail.protocol.calls import Argument, Call, VariableName
from noria.jail.protocol.outputs import split_output
from noria.jail.usage import DEPTH_MAX, INODES_MAX, TOO_MUCH, disk_bytes
from noria.jail.watch import DISK_REASON, Storage, Watch
from noria.primitives.text import mask_unprintable, one_line
from noria.work.errors import NodeFault
from noria.work.units.receipts import Status

MEMORY_BYTES: Final = 2 << 30
ACTIVATION_BYTES: Final = 512 << 20
ACTIVATION_SECONDS: Final = 120
"""An activation takes about a second. Its limits are low because nobody pays for it."""
ANSWER_BYTES_MAX: Final = 1 << 20
VARIABLES_BYTES_MAX: Final = 64 << 10
TOO_MANY_FILES: Final = f"it has over {INODES_MAX:,} files while it is linked, or over {DEPTH_MAX} levels"
SCRIPT: Final = "-I", "-S", str(linker.TOOLS / "linker.py")
_Folder = Annotated[str, Meta(pattern=rf"\A{linker.PREFIX}(/[^\x00:]{{1,200}})?\Z")]


class Activation(msgspec.Struct, frozen=True):
    """What the set-up jail says of an environment. Its packages can have forged all of it.

    `search` are the prefix's folders for ``PATH``, and `programs` the names in them.
    """

    variables: dict[VariableName, Argument] = {}
    search: Annotated[tuple[_Folder, ...], Meta(max_length=32)] = ()
    programs: frozenset[str] = frozenset()
    needs: Annotated[tuple[VirtualNeed, ...], Meta(max_length=256)] = ()
    problem: str = ""


def cannot_install(reason: str) -> MachineFailure:
    """Return the failure of an environment, whose reason may be a stranger's text."""
    shown = mask_unprintable(one_line(reason[:600]))
    return MachineFailure(f"the conda environment cannot be installed: {shown}")


@dataclass(frozen=True, slots=True)
class SetUpJail:
    """Makes environments with a machine's `view`, and leaves free what its `storage` reserves."""

    view: View
    storage: Storage
    niceness: int

    def build(
        self,
        archives: Sequence[Path],
        prefix: Path,
        scratch: Path,
        check: Callable[[], None],
        on_size: Callable[[int], None],
        on_step: Callable[[str], None],
    ) -> Activation:
        """Make an environment in the new folder `prefix`, with the new folder `scratch` on the same disk.

        `check`, and `on_size` with the written bytes, may raise to end the jail. Afterwards the prefix has
        only folders, links and files, which every jail can read. May raise `MachineFailure` or `OSError`.
        """
        prefix.mkdir()
        mounts = [JailMount(prefix, str(linker.PREFIX), is_writable=True), *_inputs(archives, scratch)]
        call = Call(1, MEMORY_BYTES, SECONDS_MAX, b"", command=(str(self.view.own.program), *SCRIPT))
        jail = Jail(
            scratch / "jail", self.view, call, (), b"", niceness=self.niceness, mounts=mounts, lasting=prefix
        )
        with closing(jail):
            watch = Watch(jail, self.storage, MEMORY_BYTES, on_size=on_size)
            answer = _run(jail, call, watch, check, on_step)
            if not jail.kill():
                raise NodeFault("the jail that installs a conda environment does not end: check the disk")
        remove_folder(scratch)
        activation = _decoded(answer)
        _seal(prefix, check)
        return activation

    def activate(self, prefix: Path, given: Mapping[str, str], check: Callable[[], None]) -> Activation:
        """Activate a finished environment again, after setting variables. It stays unchanged."""
        scratch = self.storage.folder / f"activation-{secrets.token_hex(8)}"
        command = str(self.view.own.program), *SCRIPT
        env = ((linker.GIVEN, json.dumps(given, ensure_ascii=False)),)
        call = Call(1, ACTIVATION_BYTES, ACTIVATION_SECONDS, b"", command=command, env=env)
        with ExitStack() as stack:
            stack.callback(remove_folder, scratch)
            mounts = [JailMount(prefix, str(linker.PREFIX)), *_inputs((), scratch)]
            jail = Jail(scratch / "jail", self.view, call, (), b"", niceness=self.niceness, mounts=mounts)
            stack.callback(self.storage.forget, jail)
            stack.callback(jail.close)
            watch = Watch(jail, self.storage, ACTIVATION_BYTES)
            return _decoded(_run(jail, call, watch, check, lambda _: None))


def _inputs(archives: Sequence[Path], scratch: Path) -> list[JailMount]:
    """Return the read-only mounts: one folder with all archives, the linker, and py-rattler."""
    folder = scratch / "archives"
    folder.mkdir(parents=True)
    folder.chmod(0o755)
    for archive in archives:
        os.link(archive, folder / archive.name)
    script = scratch / "linker.py"
    script.write_bytes(Path(linker.__file__).read_bytes())
    script.chmod(0o644)
    spec = find_spec("rattler")
    assert spec is not None
    assert spec.origin is not None
    return [
        JailMount(folder, str(linker.ARCHIVES)),
        JailMount(script, str(linker.TOOLS / script.name)),
        JailMount(Path(spec.origin).parent, str(linker.TOOLS / "rattler")),
    ]


def _run(
    jail: Jail, call: Call, watch: Watch, check: Callable[[], None], on_step: Callable[[str], None]
) -> bytes:
    """Return the linker's output."""
    step = "reading the conda packages"

    def on_log(_: int, data: bytes) -> None:
        nonlocal step
        for line in data.decode(errors="replace").splitlines():
            if line.startswith(linker.STEP):
                step = mask_unprintable(line.removeprefix(linker.STEP)[:120])
                on_step(step)

    def tick() -> None:
        check()
        exchange.check_time()
        watch.check(exchange.spooled_bytes)

    on_step(step)
    exchange = Exchange(jail, call, on_log)
    jail.tick = tick
    try:
        with claim_cores(call.cores, ()) as cores:
            status, output = exchange.run(memoryview(b""), cores, jail.folder / "spool")
    except LimitReached as limit:
        reason = TOO_MANY_FILES if limit.reason == DISK_REASON else limit.reason
        raise cannot_install(f"{reason}, while {step}") from limit
    if status != Status.OK:
        words = exchange.log.strip().rpartition(b"\n")[2].decode(errors="replace")
        raise cannot_install(f"its set-up has ended with {output.decode()} while {step} ({words[:200]})")
    return bytes(split_output(output)[0])


def _decoded(answer: bytes) -> Activation:
    try:
        activation = msgspec.json.decode(answer[:ANSWER_BYTES_MAX], type=Activation)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise cannot_install("its programs and variables are too many, or are not valid text") from error
    if activation.problem:
        raise cannot_install(activation.problem)
    if len(msgspec.json.encode(activation.variables)) > VARIABLES_BYTES_MAX:
        raise cannot_install(f"its activation sets more than {VARIABLES_BYTES_MAX >> 10} KiB of variables")
    return activation


def _seal(prefix: Path, check: Callable[[], None]) -> None:
    """Give all files plain modes, and remove pipes and sockets, which would join the jails of two members."""
    if disk_bytes([prefix]) >= TOO_MUCH:
        raise cannot_install(TOO_MANY_FILES)
    prefix.chmod(0o755)
    for folder, name, found in entries_below(prefix):
        check()
        if stat.S_ISDIR(found.st_mode) or stat.S_ISREG(found.st_mode):
            mode = 0o755 if stat.S_ISDIR(found.st_mode) or found.st_mode & 0o111 else 0o644
            if stat.S_IMODE(found.st_mode) != mode:
                os.chmod(name, mode, dir_fd=folder)
        elif not stat.S_ISLNK(found.st_mode):
            os.unlink(name, dir_fd=folder)
