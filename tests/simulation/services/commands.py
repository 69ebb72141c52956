"""The owner's commands as steps of a story. Each is held to its own words."""

import json
import tarfile
from dataclasses import dataclass, replace
from pathlib import Path

from noria.cli.app import deploy, escrow, status
from noria.cli.app.exec import exec_command
from noria.cli.app.native import NativeServiceOptions
from noria.hosting.client import backups
from noria.hosting.hub.views import State
from noria.hosting.services.settings import SERVICE
from noria.hosting.version import FILES, PROGRAM
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.types import NOR
from tests.hosting.chain import OWNER
from tests.simulation.kernel.trace import say
from tests.simulation.services.jail import BROKEN, DATABASE, ROWS
from tests.simulation.services.laptop import Said
from tests.simulation.services.money import BUDGET, USE
from tests.simulation.services.stage import Stage

TOP_UP = 5 * NOR
NOTHING_CHANGED = '"nothing has changed" is true'
OTHER_WARNINGS = "--visitors", "hide yours"
"""These do not tell the owner that data may be missing."""
ABSENT_HOST = "may have run the server before a takeover"
"""This warning excuses only the rows of the host that it names."""
INTERRUPTED_CLOSE = "if an earlier `close` was interrupted"
"""A repeated close says this if it cannot ask the hosts for the last writes."""
EVERY_ROW_SAVED = "after close or restore without a warning, every saved row is in a file"


class Command:
    async def play(self, stage: Stage) -> Said | None:
        """Run the command, unless it makes no sense now."""
        if not self.applies(stage):
            return None
        say("noria", self)
        said = await self.run(stage)
        require = stage.world.require
        if said.has("nothing has changed") or said.has("nothing was paid"):
            require(not said.has_sent, NOTHING_CHANGED, "it has sent a transaction")
        if stage.is_calm:
            is_clean = said.exit_code == self.usual_exit_code and not said.warnings
            require(is_clean, "without a fault, no command fails or warns", said.lines[-1:])
        return said

    @property
    def usual_exit_code(self) -> int:
        return 0

    def applies(self, stage: Stage) -> bool:
        return _is_open(stage)

    async def run(self, stage: Stage) -> Said:
        raise NotImplementedError


@dataclass(frozen=True)
class Deploy(Command):
    """Installs new code. It opens the service if that is necessary."""

    visitors: str | None = None
    is_broken: bool = False
    connects: bool = True
    at_once: bool = False

    @property
    def usual_exit_code(self) -> int:
        return int(self.is_broken)

    def applies(self, stage: Stage) -> bool:
        return _is_open(stage) or not self.is_broken

    async def run(self, stage: Stage) -> Said:
        history = stage.history
        code = stage.next_name(BROKEN if self.is_broken else "code")
        program = "app.py" if stage.is_native else "app.wasm"
        Path(program).write_text(repr(code))
        # Only an opening has no visitors to keep, and takes the default.
        history.allow(self.visitors or ("owner" if _is_open(stage) else "members"))
        previous = history.code
        connect = [DATABASE] if self.connects else None
        service = (
            NativeServiceOptions(native=True, visitors=self.visitors, cores=8, connect=connect)
            if stage.is_native
            else NativeServiceOptions()
        )
        said = await _install(
            stage, deploy.deploy, target=[program], service=service, offer=_offer(stage), at_once=self.at_once
        )
        if said.exit_code == 0:
            is_as_asked = not self.is_broken and self.visitors in (
                None,
                said.fields.get("visitors", self.visitors),
            )
            stage.world.require(is_as_asked, "the version serves that a command has named", said.fields)
            history.expect_code(code)
        elif said.has("the previous code serves again") or said.has("stay as they were"):
            history.expect_code(previous)
        elif said.has("nothing has changed"):
            history.refused.add(code)
        elif self.is_broken:
            stage.may_be_down = True
        return said


@dataclass(frozen=True)
class Rollback(Command):
    def applies(self, stage: Stage) -> bool:
        """Wait until two versions have served in this lease."""
        answers = stage.history.answers
        return _is_open(stage) and len({e.code for e in answers if e.lease == stage.group.app.lease}) > 1

    async def run(self, stage: Stage) -> Said:
        said = await _install(stage, deploy.rollback)
        # After a fault, the hosts may not know that the earlier version is a broken one.
        if said.exit_code != 0 and not said.has("nothing has changed"):
            stage.may_be_down = True
        return said


@dataclass(frozen=True)
class Exec(Command):
    """Adds a row."""

    def applies(self, stage: Stage) -> bool:
        return _is_open(stage) and stage.is_native

    async def run(self, stage: Stage) -> Said:
        row = stage.next_name("exec")
        said = await stage.laptop.run(exec_command, words=["add", row])
        jails = [jail for jail in stage.group.jails for each in jail.commands if each == row]
        is_as_said = len(jails) == 1 if said.exit_code == 0 else len(jails) <= (not said.has("has not run"))
        stage.world.require(is_as_said, "exec runs once, or as often as it says", f"{len(jails)} times")
        if said.exit_code == 0:
            stage.history.confirm(jails[0].lease, [row])
        if said.exit_code == 0 and stage.is_calm:
            # After a rollback or a failed update, the laptop has other code, which deserves its warning.
            is_changed = Path("app.py").read_text().strip("'") != jails[0].deployed_code
            others = [line for line in said.lines if "you have changed app.py" not in line]
            stage.world.require(
                is_changed == (others != said.lines), "exec warns of changed code", said.lines
            )
            said.lines = others
        return said


@dataclass(frozen=True)
class Backup(Command):
    async def run(self, stage: Stage) -> Said:
        lease = stage.group.app.lease
        # The file is not replaced, so it cannot take rows with it that only it has.
        file = Path(f"{stage.next_name('backup')}tar")
        said = await stage.laptop.run(escrow.backup, file=file)
        if said.exit_code == 0:
            stage.laptop.last_backup = file
        if said.exit_code == 0 and not said.warnings and lease == stage.group.app.lease:
            saved = stage.history.confirmed(lease, said.began) | stage.history.saved_by_leader(said.began)
            lost = saved - rows_in(file)
            stage.world.require(not lost, "a backup without a warning is fresh", sorted(lost))
        return said


@dataclass(frozen=True)
class Restore(Command):
    """Restores the last backup."""

    force: bool = False

    def applies(self, stage: Stage) -> bool:
        return stage.laptop.last_backup is not None

    async def run(self, stage: Stage) -> Said:
        file = stage.laptop.last_backup
        old = stage.group.app
        program = f"version/{FILES}app.py" if stage.is_native else f"version/{PROGRAM}"
        code = _read(file, program).decode().strip("'")
        if stage.is_native and not _is_open(stage):
            stage.history.allow(json.loads(_read(file, f"version/{SERVICE}"))["visitors"])
        offer = _offer(stage)
        if offer.budget and not backups.Backup.load(file, OWNER.address).terms:
            offer = replace(offer, reset=["hosts"])  # As the rescue advises.
        said = await _install(stage, deploy.restore, file=file, force=self.force, offer=offer)
        _check_ending(stage, old, said)
        if said.exit_code == 0:
            stage.history.confirm(stage.group.app.lease, rows_in(file))
            stage.history.expect_code(code)
        elif not said.has("nothing has changed"):
            stage.may_be_down |= said.has_sent or BROKEN in code
        return said


@dataclass(frozen=True)
class Close(Command):
    force: bool = False

    def applies(self, stage: Stage) -> bool:
        return stage.group.app is not None

    async def run(self, stage: Stage) -> Said:
        old = stage.group.app
        said = await stage.laptop.run(escrow.close, force=self.force)
        _check_ending(stage, old, said)
        if said.exit_code == 0 and said.fields["refund_wei"]:
            stage.accounts.refunds.append(int(said.fields["refund_wei"]))
        return said


@dataclass(frozen=True)
class TopUp(Command):
    async def run(self, stage: Stage) -> Said:
        stage.accounts.offered += TOP_UP
        said = await stage.laptop.run(escrow.top_up, amount=exact_amount(TOP_UP))
        stage.accounts.paid += TOP_UP if said.exit_code == 0 else 0
        return said


@dataclass(frozen=True)
class Status(Command):
    async def run(self, stage: Stage) -> Said:
        group = stage.group
        said = await stage.laptop.run(status.status)
        if (service := said.fields.get("service")) and service["phase"] == "running":
            hosts = [jail.host for jail in group.jails if jail.has_served_since(said.began)]
            is_true = service["running_host"] in [checksum_address(group.addresses[host]) for host in hosts]
            stage.world.require(is_true, 'a server runs where status says "running"', service["running_host"])
        return said


def _is_open(stage: Stage) -> bool:
    return stage.group.app is not None and stage.group.app.state == State.OPEN


def _offer(stage: Stage) -> deploy.TermsOptions:
    """Name terms only for an opening, because an update would warn of them."""
    if _is_open(stage):
        return deploy.TermsOptions()
    stage.accounts.offered += BUDGET
    return deploy.TermsOptions(exact_amount(BUDGET), f"{exact_amount(USE)}/day")


async def _install(stage: Stage, command, **options) -> Said:
    """Run a command that installs a version."""
    was_open = _is_open(stage)
    stage.history.expect_code(None)
    said = await stage.laptop.run(command, **options)
    if said.exit_code == 0:
        if stage.is_native:
            stage.history.limit(said.fields["visitors"])
        stage.may_be_down = False
    elif not was_open:
        stage.may_be_down = True
    return said


def _check_ending(stage: Stage, old, said: Said) -> None:
    """Hold a close or a restore to its words. One that repeats another relies on what that has said."""
    if said.is_killed or any("may still be stopped" in line for line in said.lines):
        stage.may_be_down = True
    if old and old.state == State.OPEN and stage.history.saved(old.lease):
        stage.ending = old.lease, said
    elif stage.ending:
        stage.ending[1].lines[:0] = [line for line in said.warnings if INTERRUPTED_CLOSE in line]
    if said.exit_code == 0 and stage.ending:
        lost = _vouched_rows(stage, *stage.ending).difference(*map(rows_in, stage.laptop.backups()))
        stage.world.require(not lost, EVERY_ROW_SAVED, sorted(lost))


def _vouched_rows(stage: Stage, lease: bytes, said: Said) -> set[str]:
    """Return the saved rows of a lease, without those that a command has said may be missing."""
    warnings = [line for line in said.warnings if not any(words in line for words in OTHER_WARNINGS)]
    if said.has("lacks later writes") or not all(ABSENT_HOST in line for line in warnings):
        return set()
    addresses = map(checksum_address, stage.group.addresses)
    absent = [number for number, address in enumerate(addresses) if address in "".join(warnings)]
    return stage.history.saved(lease, absent)


def rows_in(backup: Path) -> set[str]:
    return set(_read(backup, f"state/{FILES}{ROWS}").decode().split())


def _read(backup: Path, name: str) -> bytes:
    with tarfile.open(backup) as archive:
        return archive.extractfile(name).read() if name in archive.getnames() else b""
