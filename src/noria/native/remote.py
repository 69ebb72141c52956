"""The `Remote` of a native call, which only a jail opens."""

from __future__ import annotations

import atexit
import builtins
import operator
import os
import shutil
import tempfile
import threading
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from noria.client.errors import ProgramFailed
from noria.client.logs.repeats import NATIVE_WARNING
from noria.client.remote import Remote, print_as_own
from noria.jail.process import JailUnavailable
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import split_output, spooled
from noria.native.connections.refusals import add_notes, has_failed_lookup
from noria.native.reports import CallReport
from noria.native.result import masked_log, masked_output
from noria.native.values.returned import appendix_of
from noria.primitives.system import is_linux
from noria.primitives.system.limits import total_cores, total_memory_bytes
from noria.primitives.text import log_text
from noria.work.restore_guest import use_object
from noria.work.units.receipts import Status
from noria.work.watch_guest import use_watched

if TYPE_CHECKING:
    from noria.jail.machine import Ended, Machine, MachineSettings
    from noria.native.functions import NativeCall

SECONDS: Final = 3600
NO_NETWORK: Final = (
    "noria: a Remote opens in a jail without connections: pass it to a call of an executor that has connect="
)

_LOCK: Final = threading.Lock()


class NativeRemote(Remote):
    """A `Remote` whose methods run natively, with this process's packages."""

    __slots__ = ()
    # `CALL_METHOD`, whose text unit ids cover, recognises a `Remote` by its module.
    __module__ = Remote.__module__

    def __reduce__(self) -> tuple[Any, ...]:
        """Save the closed bytes."""
        from noria.native.client.remote import _restored

        return _restored, super().__reduce__()[1]

    def _use(self, arguments: tuple[Any, ...], given: tuple[Any, ...]) -> Any:
        from noria.native.functions import NativeFunction
        from noria.native.image.build import ImageBuilder
        from noria.native.image.origins import ModuleTransferPolicy
        from noria.native.values.stored import with_values

        machine, settings = self._jail(*arguments[1:3])
        setup = self._pickle.setup
        builder = ImageBuilder(ModuleTransferPolicy(is_local=True), setup)
        builder.notices.dropped.dismiss()
        use = NativeFunction(partial(use_watched, use_object), builder).call(arguments)
        spool = settings.folder / f"spool-{threading.get_ident()}"
        call = Call(settings.cores, settings.memory_bytes, SECONDS, b"", python=use.python, env=setup.env)
        payload = memoryview(b"".join(use.pieces))
        try:
            with _LOCK:
                run = machine.start(None, call, payload, with_values(None, use.values), spool)
                try:
                    ended = run.result()
                finally:
                    run.stop()
            return self._outcome(use, ended, spool)
        finally:
            spool.unlink(missing_ok=True)

    def _outcome(self, use: NativeCall, ended: Ended, spool: Path) -> Any:
        secrets = tuple(self._pickle.setup.secrets.values())
        output = masked_output(ended.status, ended.output, secrets)
        ended = replace(ended, output=output)
        report = CallReport.parse(masked_log(ended.log, secrets))
        log = log_text(report.text.decode(errors="replace"))
        print_as_own(log, NATIVE_WARNING)
        if ended.status != Status.OK:
            reason = log_text(ended.output.decode(errors="replace"))
            raise ProgramFailed(f"{self!r} ended its jail: {reason}", repr(self), ended.status, 0, log)
        stdout, files = split_output(ended.output)
        if files.entries != appendix_of(files).entries:
            raise TypeError(
                f"{self!r} wrote a file, which would be lost: use load(), or submit a function that writes it"
            )
        try:
            return use.decode(stdout, report, files=spooled(files, spool))
        except Exception as error:
            if has_failed_lookup(stdout, report.text):
                add_notes(error, [NO_NETWORK])
            raise

    def _jail(self, action: object, positional: tuple[Any, ...]) -> tuple[Machine, MachineSettings]:
        """Return this machine's jail, or raise `JailUnavailable` with the line that uses a miner's."""
        problem = "that needs Linux"
        if is_linux():
            try:
                with _LOCK:
                    return _machine(os.getpid())
            except JailUnavailable as error:
                problem = f"none starts here ({error})"
        raise JailUnavailable(
            f"{self!r} opens only in a jail, and {problem}",
            f"pay a miner of an open NativeExecutor with {_on_a_miner(action, positional)}; or, if you trust "
            "its miner to run code on this machine, use remote.load()",
        )


def _on_a_miner(action: object, positional: tuple[Any, ...]) -> str:
    """Return what to type for a use. Only a jail could tell a method from an attribute."""
    plain = "executor.submit(lambda it: {}, remote).result()"
    with_argument = "executor.submit(lambda it, x: {}, remote, x).result()"
    if action is getattr:
        use = f"it.{positional[0]}"
        return f"{with_argument.format(f'{use}(x)')}, or for an attribute {plain.format(use)}"
    if action is iter or action is reversed:
        return plain.format("list(it)" if action is iter else "list(reversed(it))")
    if isinstance(action, str):
        use = "it" if action == "__call__" else f"it.{action}"
        return with_argument.format(f"{use}(x)") if positional else plain.format(f"{use}()")
    name = getattr(action, "__name__", "")
    if action is operator.getitem:
        return with_argument.format("it[x]")
    if getattr(builtins, name, None) is not action:
        is_reflected = getattr(operator, name, None) is not action
        if is_reflected:
            return with_argument.format(f"operator.{positional[0].__name__}(x, it)")
        name = f"operator.{name}"
    return with_argument.format(f"{name}(it, x)") if positional else plain.format(f"{name}(it)")


@cache
def _machine(process: int) -> tuple[Machine, MachineSettings]:
    """Return the jail for all `Remote` objects of a process. It may use half of the memory and disk."""
    from noria.jail.machine import Machine, MachineSettings

    def close(action: Any, *arguments: object) -> None:
        if os.getpid() == process:
            action(*arguments)

    folder = Path(tempfile.mkdtemp(prefix="noria-remote-"))
    atexit.register(close, shutil.rmtree, folder, True)
    memory = total_memory_bytes()
    settings = MachineSettings(folder, total_cores(), memory // 2, shutil.disk_usage(folder).free // 2)
    machine = Machine(settings, None)
    atexit.register(close, machine.close)
    return machine, settings
