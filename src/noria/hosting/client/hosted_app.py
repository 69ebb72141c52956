"""An application's life as its owner drives it: deploy, roll back, back up, restore and close."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Self

from noria.account.providers.network_access import RequesterAccess
from noria.bindings.lost_branches import is_in_group
from noria.bindings.market.job_on_chain import block_seconds
from noria.hosting.client.backup_files import new_backup_path, save_backup
from noria.hosting.client.backups import Backup
from noria.hosting.client.commands import AppCommand, OwnerTerminal, command_key
from noria.hosting.client.first_version import (
    Say,
    await_final_draw,
    is_local,
    replace_dead_hosts,
    warn_of_other_releases,
)
from noria.hosting.client.gateways import address_of
from noria.hosting.client.kept_options import NOTHING_KEPT, KeptOptions, own_variables
from noria.hosting.client.kept_terms import EndedApp, earlier_terms, keep_rates, plan_on_kept_miners
from noria.hosting.client.last_backups import Flush, LastBackups, warn_of_lone_host
from noria.hosting.client.lease import Lease, LeaseError
from noria.hosting.client.local import try_start
from noria.hosting.client.owner import PATIENCE_SECONDS, PAUSE_SECONDS, HostsFailed, Owner, StartFailed
from noria.hosting.client.packing import Packed
from noria.hosting.client.rescuing import RescueClient
from noria.hosting.client.surveys import BaseVersion, Survey
from noria.hosting.client.terms import Terms
from noria.hosting.client.visiting import open_links
from noria.hosting.client.write_stops import WriteStop
from noria.hosting.heads import SEATS
from noria.hosting.http_messages import HttpError
from noria.hosting.hub import money
from noria.hosting.hub.views import App, State, read_offers
from noria.hosting.links import HostNotReached, Links
from noria.hosting.version import OPTIONS, SETTINGS, Read, Settings, Update
from noria.market.requester.confidential.enclave_search import ASKED_AT_ONCE
from noria.market.requester.lifecycle.named_miners import RELEASE_SECONDS
from noria.market.requester.machine_names import machine_name
from noria.network.config import ProtocolSpec
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address
from noria.work.files.manifest import Folder
from noria.work.units.ids import BlobId

INSTALL_SECONDS: Final = 180
FINALITY_EPOCHS: Final = 4
"""Hosts obey a reset when it is final."""

ShowLog = Callable[[bytes], None]
"""Receives the untrusted log of a start-up."""


@dataclass(frozen=True, slots=True)
class InstalledVersion:
    """A version that `hosts` hosts have confirmed.

    `url` is None if no gateway was found. `hidden` lists the version's files that the state hides.
    """

    app: App
    version: int
    hosts: int
    url: str | None
    uploaded_bytes: int
    hidden: list[str]


@dataclass(frozen=True, slots=True)
class Closing:
    """A closed application's pending refund. It is due after `last_block`, in about `seconds_left` or now."""

    last_block: int
    seconds_left: float | None


class HostedApp:
    """The owner's operations on one application: deploy, roll back, back up, restore and close.

    `report` receives each step and each warning as a line. `locked` says at any time what a deployment
    or a restore has locked, for the last words of an interrupted one.

    Each method reads the chain first, so an interrupted deployment or closing can be repeated, and pays
    nothing twice. They raise `LeaseError`, `HostsFailed` or `OperationError`, with the remedy.

    Examples
    --------
    ::

        async with HostedApp.open(access, key, "notes", print) as hosted:
            await hosted.backup(Path("notes.tar"))
    """

    def __init__(
        self, access: RequesterAccess, links: Links, key: PrivateKey, name: str, report: Say
    ) -> None:
        self.name = name
        self.access = access
        self.links = links
        self.key = key
        self.lease = Lease(access, key, name)
        self.report = report
        self.locked = "this command has locked no money"
        self._has_waited_in_vain = False
        self._last_backups = LastBackups(self)

    @classmethod
    @asynccontextmanager
    async def open(
        cls, access: RequesterAccess, key: PrivateKey, name: str, report: Say, *protocols: ProtocolSpec
    ) -> AsyncIterator[Self]:
        """Start a peer that can call the hosts, also by further `protocols`, for the time of the block."""
        async with open_links(access, *protocols) as links:
            yield cls(access, links, key, name, report)

    async def deploy(
        self,
        pack: Callable[[KeptOptions], Packed],
        terms: Terms,
        show_log: ShowLog,
        *,
        replace_variables: bool = False,
        at_once: bool = False,
        allowed: Allowed = NOTHING_ALLOWED,
    ) -> InstalledVersion:
        """Try a version on this machine, open the application unless it is open, and install the version.

        Parameters
        ----------
        pack
            Makes the version, given the options that it keeps from the previous one.
        replace_variables
            Continue even if the running version has environment variables. The new ones replace them.
        at_once
            Do not wait until new hosts are final. A reorganisation can then empty the application.
        allowed
            With ``SandboxWarning``, a request may change memory, although the hosts forget that.
        """
        basis = BaseVersion()
        ended = None
        if old := await self.find_open():
            survey = await self.known_survey(old)
            await self.check_update(old, survey, is_native=False, replace_variables=replace_variables)
            self.warn_of_empty_hosts(old, survey)
            basis = BaseVersion.of(old, survey)
            kept = await self._options(old, survey.update)
        else:
            ended = await self.find_ended()
            kept = ended.options if ended else None
        await self.warn_of_rescued_data(basis)
        owned = pack((kept or NOTHING_KEPT).without(terms.reset)).obeying(self._command_key())
        await try_start(owned, show_log, name=self.name, allowed=allowed)
        if not old:
            await self.lease.await_enrolment(self.report)
            await self._open_lease(terms, ended, None)
        else:
            self.keep_terms(terms, old, is_native=False)
        await self.await_final_draw(at_once)
        is_static = owned.settings.kind == "static"
        return await self.install(owned.version, owned.chunks, is_static, show_log, basis=basis)

    async def find_open(self) -> App | None:
        """Do what `Lease.find_open` does, and note an open application's escrow in `locked`."""
        if app := await self.lease.find_open():
            self._note_locked(app.escrow)
        return app

    async def find_ended(self) -> EndedApp | None:
        """Return what is still known of a closed application of this name."""
        if not (app := await self.lease.find_ended()):
            return None
        with suppress(HttpError):
            update = (await self.owner(app).survey()).update
            return EndedApp(app, update, await self._options(app, update))
        return EndedApp(app)

    async def survey(self, app: App, *, needs_only_kind: bool = False) -> Survey:
        """Ask the hosts until they tell the version, or until `PATIENCE_SECONDS` have passed.

        After one such wait in vain, it asks only once, so that dead hosts delay a command only once.
        """
        owner = self.owner(app)
        deadline = time.monotonic() + (0 if self._has_waited_in_vain else PATIENCE_SECONDS)
        while True:
            survey = await owner.survey()
            if survey.is_known or (needs_only_kind and survey.tells_kind):
                if survey.is_known:
                    self._has_waited_in_vain = False
                return survey
            if time.monotonic() >= deadline:
                self._has_waited_in_vain = True
                return survey
            await asyncio.sleep(PAUSE_SECONDS)

    async def known_survey(self, app: App, *, needs_only_kind: bool = False) -> Survey:
        """Return a `survey` on which a decision may rest, or raise `HostsFailed`. It precedes changes."""
        survey = await self.survey(app, needs_only_kind=needs_only_kind)
        if not (survey.tells_kind if needs_only_kind else survey.is_known):
            raise HostsFailed(
                f"too few hosts answer to tell the present version of {self.name} ({survey.problem:.300}), "
                f"so nothing has changed. Try again, or if they are gone for good, run "
                f"`noria app restore {self.name} FILE --force` or `noria app close {self.name} --force`"
            )
        return survey

    async def check_update(
        self, old: App, survey: Survey, *, is_native: bool, replace_variables: bool = True
    ) -> None:
        """Raise `BadArgument` if a new version would change the kind, or lose the variables by mistake."""
        if survey.shown and survey.is_native != is_native:
            kind = "a native service" if survey.is_native else "a sandboxed application"
            flag = "pass --native and its command" if survey.is_native else "leave out --native"
            raise BadArgument(
                f"{self.name} is {kind}, and stays one while it is open. To update it, {flag}. "
                f"For the other kind, choose another name, or first run `noria app close {self.name}`"
            )
        if not replace_variables and (names := await self.owner(old).variables(survey)):
            raise BadArgument(
                f"{self.name} would lose its variables {', '.join(names)}: pass --env-file again, or an "
                "empty file to remove them"
            )

    def warn_of_empty_hosts(self, old: App, survey: Survey) -> None:
        """Warn if a new version would begin without the data that earlier hosts may have had."""
        if old.draws > 1 and survey.update is None:
            self.report(
                f"warning: {self.name} has new hosts without any data, as after an interrupted `restore`, so "
                "this version begins empty, and omitted options have their defaults: "
                f"`noria app restore {self.name} FILE` brings a backup's data back"
            )

    async def warn_of_rescued_data(self, basis: BaseVersion) -> None:
        """Warn if a version would begin empty, although hosts have data from a lost branch."""
        if basis.lease is None and is_in_group(self.access):
            await RescueClient(self.links, self.key, self.name).warn(self.report)

    def keep_terms(self, terms: Terms, old: App, *, is_native: bool, draws: bool = False) -> None:
        """Warn of terms that an open application cannot take. A command that `draws` changes the miners."""
        if terms.budget is not None:
            self.report(f"{self.name} is open, so --budget locks nothing more: `noria app top-up` adds money")
        for name in terms.changes(old, is_native=is_native):
            if name == "hosts" and draws:
                continue
            first = "backup" if name == "hosts" else "close"
            self.report(
                f"warning: {self.name} is open, so it keeps its --{name}: to change that, run "
                f"`noria app {first}`, and then `noria app restore` with the option"
            )

    async def warn_of_variables(
        self, app: App, survey: Survey, earlier: Folder, read: Read | None = None
    ) -> None:
        """Name the variables that an earlier version changes, because one may be a replaced secret."""
        if not survey.update:
            return
        owner = self.owner(app)
        with suppress(HttpError):  # A remark must not prevent a rescue.
            present = await owner.settings(await owner.folder(survey.update.root))
            settings = Settings.of(earlier, read) if read else await owner.settings(earlier)
            changed = own_variables(present).items() ^ own_variables(settings).items()
            if names := {name for name, _ in changed}:
                self.report(
                    f"warning: the earlier code brings back its own variables, which changes "
                    f"{', '.join(sorted(names))}: `noria deploy --env-file` sets them again"
                )

    async def rollback(self, to: int | None, show_log: ShowLog) -> InstalledVersion:
        """Install the code of version `to` again, or of the previous one if that is None. The state stays."""
        owner = self.owner(app := await self.lease.read())
        survey = await self.known_survey(app)
        old = self.earlier_version(owner, survey, to)
        version = await owner.folder(old.root)
        await self.warn_of_variables(app, survey, version)
        return await self.install(version, {}, old.is_static, show_log, basis=BaseVersion.of(app, survey))

    def earlier_version(self, owner: Owner, survey: Survey, to: int | None) -> Update:
        """Choose the version of a `rollback`."""
        if not (current := survey.update):
            raise OperationError(f"{self.name} cannot roll back: {survey.problem}")
        kept = [each for each in owner.versions(survey) if each.root != current.root]
        if not (old := next((each for each in kept if to in (None, each.number)), None)):
            numbers = ", ".join(str(each.number) for each in kept) or "none"
            raise OperationError(
                f"{self.name} serves version {current.number}; other versions that hosts keep: {numbers}"
            )
        self.report(f"returning to the code of version {old.number}")
        return old

    async def restore(
        self, backup: Backup, terms: Terms, show_log: ShowLog, *, force: bool = False, at_once: bool = False
    ) -> InstalledVersion:
        """Replace the code and the state, on newly drawn hosts. See `deploy` for `at_once`.

        It first stops writes, and saves the present state in the current folder. With `force`, it continues
        if that fails.
        """
        basis = BaseVersion()
        if not (old := await self.find_open()):
            await self._open_lease(terms, await self.find_ended(), backup)
        else:
            survey = await self.survey(old)
            await self.check_update(old, survey, is_native=False)
            await self.warn_of_variables(old, survey, backup.version, backup.chunks.__getitem__)
            self.keep_terms(terms, old, is_native=False, draws=True)
            allowed = await self._miners_for_restore(terms, old, backup)
            takes_no_writes = survey.shown.is_static if survey.shown else survey.is_known
            stop = WriteStop(self.owner(old), self.report)
            async with nullcontext() if takes_no_writes else stop.held(force=force):
                basis = await self.redraw(old, allowed, force=force)
        await self.await_final_draw(at_once)
        # The backup may be of another application, or from another chain.
        version, chunks = backup.version_obeying(self._command_key())
        return await self.install(
            version, chunks, backup.update.is_static, show_log, backup.state, basis=basis
        )

    async def redraw(
        self, old: App, allowed: list[Address], *, force: bool, flush: Flush | None = None
    ) -> BaseVersion:
        """Save the present state as `restore` does, and draw empty hosts from `allowed`.

        Return the basis of their first version.
        """
        await self.lease.quote(old.price, allowed)
        saved = await self._last_backups.save_latest(force, flush)
        # Blank hosts are those of a restore that was interrupted.
        resets = not saved.is_blank or allowed != old.allowed
        if resets:
            await self.lease.reset(old, allowed)
        self.report(
            "waiting for the new hosts, who begin when their draw is final. They are empty, so if this "
            "command ends early, repeat it"
        )
        return BaseVersion(dismissed=old.lease if resets else None)

    async def top_up(self, amount: int) -> App:
        """Add wei to the escrow. The application may be anybody's."""
        app = await self.lease.top_up(amount)
        if app.owner != self.key.address:
            self.report(f"{self.name} belongs to {checksum_address(app.owner)}, who gets any refund")
        return app

    async def backup(self, file: Path) -> Backup:
        """Save the code and the state in a file that only this user can read, as `save_backup` does."""
        owner = self.owner(await self.lease.read())
        survey = await owner.survey()
        saved = await owner.backup(survey)
        warn_of_lone_host(survey, self.report)
        save_backup(saved, file, self.key, self.report)
        return saved

    async def close(self, *, force: bool = False, flush: Flush | None = None) -> Closing:
        """Save a backup as `restore` does, and end the application. Call `refund` afterwards."""
        is_open = (await self.lease.read()).state == State.OPEN
        saved = await self._last_backups.save_latest(force, flush) if is_open else None
        record = await self.lease.close()
        if saved:  # Visitors could still write until the transaction.
            await self._last_backups.save_late_writes(record, saved, is_stopped=flush is not None)
        else:
            await self._last_backups.save_after_interruption(record)
        facts = self.access.facts
        last = record.closing_block + facts.number("close_blocks")
        blocks = last + 1 - (await self.access.head()).number
        return Closing(last, blocks * block_seconds(facts.parameters) if blocks > 0 else None)

    async def refund(self, closing: Closing) -> int:
        """Wait for the refund, and take it. Return its wei, or 0 if somebody has sent it already."""
        return await self.lease.refund(closing.last_block)

    async def logs(self) -> list[tuple[int, bytes]]:
        """Return the hosts' last log entries with their Unix times. Both are untrusted."""
        record = await self.lease.read()
        entries, faults = await self.owner(record).logs()
        if len(faults) == len(record.hosts):
            raise OperationError(f"no host gives its log: see `noria app status {self.name}`")
        for host, fault in faults.items():
            self.report(f"warning: the log of {machine_name(host)} is missing: {fault}")
        return entries

    async def execute(self, command: AppCommand, terminal: OwnerTerminal) -> int:
        """Run a command on the hosted state, and return its exit code."""
        return await self.owner(await self.lease.read()).execute(command, terminal)

    def owner(self, app: App) -> Owner:
        """Return a caller of the application's hosts."""
        return Owner(self.links, app, self.key, self.report)

    def _command_key(self) -> PrivateKey:
        return command_key(self.key, self.access.genesis_root, self.name)

    async def _options(self, app: App, update: Update | None) -> KeptOptions | None:
        if update is None or update.is_static:
            return None
        owner = self.owner(app)
        version = await owner.folder(update.root)
        read = await owner.reader(version, SETTINGS, OPTIONS)
        return KeptOptions.of(version, read) if update.is_native else KeptOptions.of_sandboxed(version, read)

    def _note_locked(self, amount: int, verb: str = "is") -> None:
        self.locked = (
            f"{exact_amount(amount)} {verb} locked for {self.name}: see `noria app status {self.name}`. "
            f"`noria app close {self.name}` ends it, and returns the rest"
        )

    async def _without_other_releases(self, terms: Terms) -> Terms:
        """Name the miners of other releases, and take them out of ``--hosts``. A silent one stays.

        Without that option, the contract may still draw such a miner, which then counts as a failed host.
        """

        async def identify(miner: Address) -> None:
            with suppress(HostNotReached, TimeoutError):
                async with asyncio.timeout(RELEASE_SECONDS):
                    await self.links.identify(miner)

        named = terms.allowed()
        miners = named or list(await read_offers(self.access))
        if len(miners) > ASKED_AT_ONCE:
            return terms
        await asyncio.gather(*map(identify, miners))
        warn_of_other_releases(self.links, miners, self.report)
        kept = [checksum_address(each) for each in miners if not self.links.release_problem(each)]
        if len(kept) < min(SEATS, len(miners)):
            raise LeaseError(
                f"only {len(kept)} of the {'named ' if named else ''}miners can host, so nothing was paid: "
                "give three miners and this machine one release, or name other miners with --hosts"
            )
        return replace(terms, miners=",".join(kept)) if named else terms

    async def _miners_for_restore(self, terms: Terms, old: App, backup: Backup) -> list[Address]:
        async def plan(terms: Terms) -> list[Address]:
            terms = await self._without_other_releases(terms)
            await self.lease.quote(old.price, terms.allowed())
            return terms.allowed()

        return await plan_on_kept_miners(plan, terms, old.allowed, backup, self.report, is_open=True)

    async def _open_lease(self, terms: Terms, ended: EndedApp | None, backup: Backup | None) -> None:
        terms.budget_wei(self.name, "50 NOR")
        earlier = earlier_terms(self.name, ended, backup, self.report, is_native=False)

        async def plan(terms: Terms) -> tuple[int, int, int, list[Address]]:
            terms = await self._without_other_releases(terms)
            if earlier:
                named = terms.allowed()
                price = await self.lease.quote(terms.price_wei(), named)
                terms = await keep_rates(
                    terms, earlier, self.lease, named, price, self.report, is_native=False
                )
            return await terms.check(self.lease)

        budget, price, use, allowed = await plan_on_kept_miners(
            plan, terms, ended.miners if ended else (), backup, self.report
        )
        rent = exact_amount(money.daily_rent(price))
        self.report(
            f"locking {exact_amount(budget)}: a day costs {rent} of rent, "
            f"and at most {exact_amount(use)} of use"
        )
        await self.lock(budget, price, use, allowed)

    async def lock(self, budget: int, price: int, use: int, allowed: list[Address]) -> None:
        """Open the application with checked terms, and draw hosts that answer."""
        self._note_locked(budget, "may be")
        if await self.lease.open(budget, price, use, allowed):
            self._note_locked(budget)
            await replace_dead_hosts(self.lease, self.links, self.report)

    async def await_final_draw(self, at_once: bool) -> None:
        """Wait until a first version is safe from reorganisations. See `deploy` for `at_once`."""
        if not at_once and not await is_local(self.access):
            await await_final_draw(
                self.lease, self.links, self.access, self.access.facts.epoch_seconds, self.report
            )

    async def install(
        self,
        version: Folder,
        chunks: Mapping[BlobId, bytes],
        is_static: bool,
        show_log: ShowLog,
        state: Folder | None = None,
        *,
        basis: BaseVersion,
        is_native: bool = False,
    ) -> InstalledVersion:
        """Upload a version, and wait until the hosts have confirmed it as the one after `basis`."""
        owner = self.owner(await self.lease.with_hosts())
        seconds = INSTALL_SECONDS + FINALITY_EPOCHS * self.access.facts.epoch_seconds
        try:
            confirmed = await owner.install(
                version,
                chunks,
                is_static=is_static,
                seconds=seconds,
                state=state,
                is_native=is_native,
                basis=basis,
            )
        except StartFailed as log:
            show_log(str(log).encode())
            outcome = (
                f"so {self.name} is empty, and serves nothing: restore another backup, or deploy"
                if state
                else "so the version and the state stay as they were"
            )
            raise OperationError(f"the start-up has failed on the hosts, {outcome}") from None
        except HostsFailed as error:
            if len((await owner.survey()).answers) > 1:
                raise
            raise OperationError(
                f"{error}. Fewer than two hosts answer. If they are gone for good, "
                f"`noria app restore {self.name} FILE --force` draws new ones. Without a backup, run "
                f"`noria app close {self.name} --force` and deploy"
            ) from error
        if (update := Update.decode(confirmed.head.roots.update)).root != version.id:
            self.report("the hosts serve these files already")
        # A service's last writes reach the state only before its new version starts.
        hidden = [] if is_native else await owner.hidden(version, confirmed)
        if hidden:
            self.report(
                f"warning: the application has changed these files, so its state hides yours: "
                f"{', '.join(hidden)}"
            )
        record = await self.lease.read()
        warn_of_other_releases(self.links, record.hosts, self.report)
        hosts = len(confirmed.head.members)
        url = await address_of(self.access, record.name)
        return InstalledVersion(record, update.number, hosts, url, owner.uploaded, hidden)

    def save_here(self, backup: Backup) -> Path:
        """Save a backup under a new name in the current folder."""
        with writing(path := new_backup_path(self.name, backup.state.id)):
            backup.save(path, self.key)
        return path
