"""The owner's operations on a service: deploy, roll back, back up, restore and close."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from noria.account.providers.network_access import RequesterAccess
from noria.hosting.client.backup_files import save_backup
from noria.hosting.client.backups import Backup
from noria.hosting.client.first_version import Say
from noria.hosting.client.hosted_app import Closing, HostedApp, InstalledVersion, ShowLog
from noria.hosting.client.kept_options import NOTHING_KEPT, KeptOptions
from noria.hosting.client.kept_terms import (
    EndedApp,
    earlier_terms,
    keep_rates,
    named_miners,
    plan_on_kept_miners,
)
from noria.hosting.client.surveys import BaseVersion, Survey
from noria.hosting.client.terms import Terms
from noria.hosting.heads import SEATS
from noria.hosting.hub import money
from noria.hosting.hub.views import App, State
from noria.hosting.messages import GetLogs, Logs
from noria.hosting.services.client.checking import request_status
from noria.hosting.services.client.consent import Binaries, Commands, NoHosts, check_seated, consenting
from noria.hosting.services.client.hidden import hidden_files
from noria.hosting.services.client.history import choose_earlier, has_failed, noting_failure
from noria.hosting.services.client.hosts import ServiceHosts
from noria.hosting.services.client.kinds import may_be_service
from noria.hosting.services.client.logs import lines_of
from noria.hosting.services.client.packing import PackedService, warn_of_omissions
from noria.hosting.services.client.scripts import check_script
from noria.hosting.services.client.set_aside import SetAsideSaver, fetch_set_aside, list_set_aside, save_here
from noria.hosting.services.client.starting import (
    StartupFailure,
    answers_promptly,
    await_serving,
    judge_check,
)
from noria.hosting.services.client.stopping import StopSession, warn_of_age
from noria.hosting.services.client.terms import check_terms, promise, quote_members
from noria.hosting.services.client.trials import try_on_members, try_on_seated
from noria.hosting.services.client.versions import UNRECORDED, ServiceVersion
from noria.hosting.services.messages import Progress
from noria.hosting.services.protocol import service_protocol
from noria.hosting.services.settings import ServiceSettings
from noria.hosting.version import Update
from noria.market.requester.machine_names import machine_name
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument, Error, OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address
from noria.work.files.manifest import Folder

FAILURE_LINES: Final = 60
LOSS: Final = (
    "If the running machine dies, you lose up to a minute of what the server has written by itself, for GET "
    "requests, for WebSockets, or with --fast-writes."
)


@dataclass(frozen=True, slots=True)
class DeployedService:
    """The result of a deployment, a rollback or a restore: the installed version and its settings.

    Its server has answered, or the owner has been warned that it is silent.
    """

    installed: InstalledVersion
    settings: ServiceSettings


@asynccontextmanager
async def open_hosted(
    access: RequesterAccess, key: PrivateKey, name: str, report: Say
) -> AsyncIterator[HostedApp]:
    """Open an application that may be a service."""
    async with HostedApp.open(access, key, name, report, service_protocol(access.genesis_root)) as hosted:
        yield hosted


async def by_kind(hosted: HostedApp) -> HostedApp | HostedService:
    """Return the operations for an application's kind. Raises `HostsFailed` if no host reports that."""
    if not may_be_service(app := await hosted.lease.read()):
        return hosted
    survey = await hosted.known_survey(app, needs_only_kind=True)
    return HostedService(hosted) if survey.is_native else hosted


async def close_any(hosted: HostedApp, *, force: bool = False) -> Closing:
    """End an application of either kind, as ``noria app close`` does. `HostedApp.refund` follows.

    With `force`, it also ends one whose hosts are all silent. For one that is closed already, it saves what
    hosts have set aside meanwhile, because the first command may have failed after its transaction.
    """
    app = await hosted.lease.read()
    if app.state != State.OPEN and app.allowed:
        await SetAsideSaver(hosted, ServiceHosts(hosted.links, hosted.key, hosted.name), force=True).save()
    elif force and app.allowed and not (await hosted.survey(app, needs_only_kind=True)).tells_kind:
        return await hosted.close(force=True)
    return await (await by_kind(hosted)).close(force=force)


class HostedService:
    """The owner's operations on one native service: deploy, roll back, back up, restore, close and execute.

    They mean the same as the methods of `HostedApp`, on which they build. `hosted` comes from `open_hosted`.
    """

    def __init__(self, hosted: HostedApp) -> None:
        self.name = hosted.name
        self._hosted = hosted
        self._lease = hosted.lease
        self._report = hosted.report
        self._hosts = ServiceHosts(hosted.links, hosted.key, hosted.name)
        self._request = partial(request_status, hosted)

    async def deploy(
        self,
        pack: Callable[[KeptOptions], PackedService],
        terms: Terms,
        show_log: ShowLog,
        *,
        replace_variables: bool = False,
        at_once: bool = False,
    ) -> DeployedService:
        """Install a version, and wait until it serves. If it does not, the previous version returns."""
        previous = None
        ended = None
        basis = BaseVersion()
        if old := await self._hosted.find_open():
            survey = await self._hosted.known_survey(old)
            await self._hosted.check_update(old, survey, is_native=True, replace_variables=replace_variables)
            if not old.allowed:
                raise BadArgument(
                    f"{self.name} was opened for any miner, and not for members: choose another name, or "
                    f"first run `noria app close {self.name}`"
                )
            self._hosted.warn_of_empty_hosts(old, survey)
            basis = BaseVersion.of(old, survey)
            previous = await self._version(old, survey.update) if survey.update else None
        else:
            ended = await self._hosted.find_ended()
        await self._hosted.warn_of_rescued_data(basis)
        last = previous or await self._last_version(ended)
        packed = pack(last.options.without(terms.reset) if last else NOTHING_KEPT)
        new = ServiceVersion.of(packed.version, packed.chunks)
        is_forgotten = not last and ended is not None and ended.may_have_been(is_native=True)
        if last:
            last.warn_of_unrecorded(new, self._report)
        elif is_forgotten:
            self._report(
                f"warning: no two hosts tell the last version of the closed {self.name}, so omitted options "
                "such as --memory have their defaults: `noria app restore` keeps those of a backup"
            )
        if packed.visitors:
            new = new.visited_by(packed.visitors)
        elif previous:
            new = new.visited_by(previous.settings.visitors)
        elif last:
            new = new.no_wider(last, self._report)
        elif is_forgotten or (old and old.draws > 1):
            # An interrupted restore may have dismissed the hosts that knew the visitors.
            new = self._private(new, "the hosts have no version that tells who could visit before")
        if packed.gives_shell and (visitors := new.settings.visitors) != "owner":
            raise BadArgument(
                f"this server gives each visitor a shell, with your files, variables and money, so it cannot "
                f"be open to {'the public' if visitors == 'public' else visitors}: pass --visitors owner"
            )
        present = previous.settings if previous else None
        warn_of_omissions(last.settings if last else None, new.settings, self._report)
        if old:
            self._hosted.keep_terms(terms, old, is_native=True)
            await check_seated(
                self._hosts, old, new.settings, packed.foreign, self._report, packed.binaries, present
            )
            await try_on_seated(self._hosts, old, new.settings, self._report)
        else:
            new = await self._open(terms, new, ended, None, packed.foreign, packed.binaries)
        basis = await self._await_hosts(new.settings, basis, at_once)
        return await self._replace(previous, new, basis, show_log, check=new.options.check or "", began=old)

    async def rollback(self, to: int | None, show_log: ShowLog) -> DeployedService:
        """Install what `choose_earlier` picks, as `ServiceVersion.returning_after` describes."""
        owner = self._hosted.owner(app := await self._lease.read())
        survey = await self._hosted.known_survey(app)
        if survey.update:
            to = await choose_earlier(survey.update, owner.versions(survey), to, owner.folder, self._report)
        wanted = await self._version(app, self._hosted.earlier_version(owner, survey, to))
        assert survey.update
        present = await self._version(app, survey.update)
        wanted = wanted.returning_after(present, self._report)
        if wanted.folder.entries == present.folder.entries:
            self._report(
                "this rollback undoes nothing, because that version has the present code, and "
                "differs only in options that a rollback keeps: `--version NUMBER` chooses another"
            )
        await check_seated(self._hosts, app, wanted.settings, (), self._report, present=present.settings)
        await self._hosted.warn_of_variables(app, survey, wanted.folder)
        basis = BaseVersion.of(app, survey)
        return await self._replace(present, wanted, basis, show_log, keeps_silent=True, began=app)

    async def restore(
        self, backup: Backup, terms: Terms, show_log: ShowLog, *, force: bool = False, at_once: bool = False
    ) -> DeployedService:
        """Replace the code and the data with a service's backup, on members that consent."""
        version = ServiceVersion.of(backup.version, backup.chunks)
        if not version.recorded:
            self._report(f"the backup's version {UNRECORDED}")
        basis = BaseVersion()
        if old := await self._hosted.find_open():
            survey = await (self._hosted.survey(old) if force else self._hosted.known_survey(old))
            await self._hosted.check_update(old, survey, is_native=True)
            if survey.update:
                version = version.returning_after(await self._version(old, survey.update), self._report)
            else:
                version = self._private(version, "no two hosts tell who may visit")
            await self._hosted.warn_of_variables(old, survey, backup.version, backup.chunks.__getitem__)
            self._hosted.keep_terms(terms, old, is_native=True, draws=True)
            version, allowed = await self._miners_for_restore(terms, old, backup, version)
            basis, last = await self._redraw(old, survey, allowed, force=force)
            # The contract does not store versions, so it accepts the new draw even after another update.
            if last not in (None, survey.update):
                version = self._private(version, "another command has installed a version meanwhile")
        else:
            ended = await self._hosted.find_ended()
            if closed := await self._last_version(ended):
                version = version.returning_after(closed, self._report)
            version = await self._open(terms, version, ended, backup)
        basis = await self._await_hosts(version.settings, basis, at_once)
        return await self._replace(None, version, basis, show_log, backup.state)

    async def restart(self) -> int:
        """Restart the server, wait until it serves, and return its version's number.

        It makes no new version, which would push one out of the five that a rollback can reach.
        """
        app = await self._lease.read()
        if not (update := (await self._hosted.known_survey(app)).update):
            raise OperationError(f"{self.name} has no version yet: run `noria deploy`")
        check = (await self._version(app, update)).options.check or ""
        before = await StopSession(self._hosted, self._hosts, app, force=False).restart()
        number = update.number
        failure = await await_serving(
            self._hosts, number, self._request, check, self._report, before.restarts
        )
        await self._warn_of_takeover(app)
        if failure:
            raise OperationError(f"{failure.describe(number)}. See `noria app logs {self.name}`")
        return number

    async def backup(self, file: Path) -> Backup:
        """Take a fresh copy if the hosts can, and save it."""
        standing = await self._hosts.standing()
        self._report("taking a fresh copy")
        if problem := standing.copy_blocking_reason or await self._hosts.take_copy(
            report=self._hosted.report
        ):
            await warn_of_age(self._hosted, standing, problem)
        return await self._hosted.backup(file)

    async def backup_from(self, host: Address, file: Path) -> Backup:
        """Save the data that a former leader has set aside. `restore` accepts the file.

        What it had set aside before that goes into the current folder.
        """
        owner = self._hosted.owner(await self._lease.read())
        newest, *earlier = await list_set_aside(self._hosts, host)
        saved = await fetch_set_aside(owner, host, newest, self._report)
        save_backup(saved, file, self._hosted.key, self._report)
        await save_here(self._hosted, owner.app, host, earlier)
        return saved

    async def close(self, *, force: bool = False) -> Closing:
        """Stop the server, save its data, and end the service. `HostedApp.refund` follows."""
        stopping = StopSession(self._hosted, self._hosts, await self._lease.read(), force=force)
        async with stopping.held() as flush:
            return await self._hosted.close(force=force, flush=flush)

    async def logs(self) -> list[tuple[int, bytes]]:
        """Return the last lines of the server and of its hosts, with their Unix times. Both are untrusted."""
        answers, faults = await self._hosted.owner(await self._lease.read()).ask_all(GetLogs(), Logs)
        if not answers:
            raise OperationError(f"no host gives its log: see `noria app status {self.name}`")
        for host, fault in faults.items():
            self._report(f"warning: the log of {machine_name(host)} is missing: {fault}")
        return lines_of(answers.values())

    async def execute(self, words: Sequence[str], show: Callable[[int, bytes], None]) -> Progress:
        """Do what `ServiceHosts.execute` describes, unless `check_script` refuses."""
        owner = self._hosted.owner(await self._lease.read())
        if update := (await self._hosted.known_survey(owner.app)).update:
            check_script(words, await owner.folder(update.root), self._report)
        return await self._hosts.execute(words, show, self._report)

    # ------------------------------------------------------------ versions

    async def _open(
        self,
        terms: Terms,
        version: ServiceVersion,
        ended: EndedApp | None,
        backup: Backup | None,
        foreign: Commands = (),
        binaries: Binaries = (),
    ) -> ServiceVersion:
        """Open a lease for a version. Return the version with the miners that Noria has found for it."""
        settings = version.settings
        terms.budget_wei(self.name, "500 NOR")
        await self._lease.await_enrolment(self._report)
        earlier = earlier_terms(self.name, ended, backup, self._report, is_native=True)

        async def plan(terms: Terms) -> tuple[Terms, list[Address], tuple[int, int, int]]:
            allowed = await consenting(
                self._hosts, settings, foreign, terms.allowed(), self._report, (), binaries
            )
            if earlier:
                price = await quote_members(terms, self._lease, allowed)
                terms = await keep_rates(
                    terms, earlier, self._lease, allowed, price, self._report, is_native=True
                )
            if settings.packages:
                # Wrong terms are refused before minutes of installing. The price follows those who remain.
                await check_terms(terms, self._lease, allowed)
                allowed = await try_on_members(self._hosts, allowed, settings, self._report)
            return terms, allowed, await check_terms(terms, self._lease, allowed)

        terms, allowed, (budget, price, use) = await plan_on_kept_miners(
            plan, terms, ended.miners if ended else (), backup, self._report
        )
        rent = exact_amount(money.daily_rent(price))
        self._report(f"locking {exact_amount(budget)}: {rent} a day for rent, and {promise(use // SEATS)}")
        await self._hosted.lock(budget, price, use, allowed)
        return version.found_on(() if terms.miners else allowed)

    async def _miners_for_restore(
        self, terms: Terms, old: App, backup: Backup, version: ServiceVersion
    ) -> tuple[ServiceVersion, list[Address]]:
        """Return the version as `_open` does, and the members for an open service's new draw."""

        async def plan(terms: Terms) -> tuple[ServiceVersion, list[Address]]:
            named = terms.allowed()
            asked = named if named or "hosts" in terms.reset else old.allowed
            allowed = await consenting(self._hosts, version.settings, (), asked, self._report, old.hosts)
            await self._lease.quote(old.price, allowed)
            return version.found_on(() if named else allowed), allowed

        present = named_miners(old.allowed, version.recorded)
        return await plan_on_kept_miners(plan, terms, present, backup, self._report, is_open=True)

    async def _await_hosts(self, settings: ServiceSettings, basis: BaseVersion, at_once: bool) -> BaseVersion:
        """Wait for a final draw, and draw again if the group expels a host before the first version.

        Until they have a version, hosts do not know that they keep a service. They would therefore neither
        replace an expelled leader nor withhold the files from it. Return the basis that holds afterwards.
        """
        while True:
            await self._hosted.await_final_draw(at_once)
            if basis.lease is not None or not await self._hosts.expelled(app := await self._lease.read()):
                return basis
            survey = await self._hosted.survey(app)
            if survey.shown or not survey.is_known:
                return basis
            try:
                allowed = await consenting(self._hosts, settings, (), app.allowed, self._report, app.hosts)
            except NoHosts as error:
                raise OperationError(
                    f"the group has expelled a host of {self.name} before its first version, and fewer than "
                    f"three of its other miners consent now. Repeat the command when they do, or take the "
                    f"budget back with `noria app close {self.name}`"
                ) from error
            await self._lease.quote(app.price, allowed)
            self._report("the group has expelled one of the new hosts, so the service gets a new draw")
            await self._lease.reset(app, allowed)
            basis = BaseVersion(dismissed=app.lease)

    async def _version(self, app: App, update: Update) -> ServiceVersion:
        return await ServiceVersion.download(self._hosted.owner(app), update)

    async def _last_version(self, ended: EndedApp | None) -> ServiceVersion | None:
        if ended and ended.update and ended.update.is_native:
            return await self._version(ended.app, ended.update)
        return None

    def _private(self, version: ServiceVersion, reason: str) -> ServiceVersion:
        """Return a version that only the owner may visit. That is safe if the visitors are unknown."""
        if version.settings.visitors != "owner":
            self._report(f"warning: {reason}, so only you may visit: `noria deploy --visitors` changes that")
        return version.visited_by("owner")

    async def _redraw(
        self, old: App, survey: Survey, allowed: list[Address], *, force: bool
    ) -> tuple[BaseVersion, Update | None]:
        """Save the data, and draw new hosts. Return their basis, and the old hosts' last known version."""
        if survey.is_known and not survey.update:
            return await self._hosted.redraw(old, allowed, force=force), None
        stopping = StopSession(self._hosted, self._hosts, old, force=force)
        async with stopping.held() as flush:
            basis = await self._hosted.redraw(old, allowed, force=force, flush=flush)
        return basis, stopping.update

    async def _replace(
        self,
        previous: ServiceVersion | None,
        new: ServiceVersion,
        basis: BaseVersion,
        show_log: ShowLog,
        state: Folder | None = None,
        check: str = "",
        *,
        keeps_silent: bool = False,
        began: App | None = None,
    ) -> DeployedService:
        """Install a version, and `previous` again if the new one is to blame for a failure.

        Silence at an open port is a failure only if `previous` answered promptly, unless it `keeps_silent`.
        `began` is the service as the command first saw it, if its data is to stay.
        """
        standing = await self._hosts.standing() if previous else None
        status = standing.running if standing else None
        # An update stops the server, and the new version starts only after a confirmed copy.
        if status and status.phase == "running" and status.is_copy_failing:
            await self._require_copy()
        replaces_failure = False
        if standing and status and has_failed(status, standing.app):
            previous = None  # It has never served either.
            replaces_failure = status.version == basis.number
        owner = self._hosted.owner(await self._lease.read())
        # The logs' present ends let a failure show only the lines of the new version.
        marks = (await owner.ask_all(GetLogs(), Logs))[0] if previous or status else {}
        installed = await self._install(new, basis, show_log, state, replaces_failure=replaces_failure)
        failure = await self._await_serving(installed.version, check)
        if began and standing:
            await self._warn_of_takeover(began)
        if failure and failure.is_silent and (keeps_silent or not answers_promptly(status)):
            self._report(
                f"warning: version {installed.version} has opened its port, but is not known to serve: "
                f"{failure.reason:.1000}. It stays, because it may be slow: see `noria app logs {self.name}`"
            )
            failure = None
        if failure is None:
            if new.options.check and not check:
                await self._warn_of_check(new.options.check)
            hidden = []
            try:
                # A backup's changed files are the data that the owner wants back.
                if state is None:
                    hidden = await self._warn_of_hidden(new.folder)
            except Error as error:  # The version serves, so the command must not fail.
                self._report(f"warning: it is not known whether changed files hide yours: {error}")
            installed = dataclasses.replace(installed, hidden=hidden)
            return DeployedService(installed, new.settings)
        reason = failure.describe(installed.version)
        # The cause lies with the hosts or the money, so the previous code would fare no better.
        if not failure.is_own:
            raise OperationError(
                f"{reason}. The previous code was not brought back: see `noria app status {self.name}`"
                if previous
                else f"{reason}. See `noria app status {self.name}`"
            )
        with suppress(Error):  # The return matters more than the log.
            await self._show_log(marks, show_log)
        # No other code is known to have served, so there is nothing to return to.
        if previous is None or previous.folder.entries == new.folder.entries:
            present = "visitors reach it" if failure.answers else "nothing serves"
            earlier = ""
            if installed.version > 1:
                earlier = f". `noria app rollback {self.name}` returns to earlier code"
            raise OperationError(
                f"{reason}. It stays installed, so {present}. Mend it and deploy again, which pays nothing "
                f"twice, or take the rest of the budget back with `noria app close {self.name}`{earlier}"
            )
        self._report(f"{reason}; returning to the previous code")
        failed = BaseVersion(installed.app.lease, installed.version)
        previous = previous.no_wider(new, self._report)
        outcome = await self._return_to(previous, failed, check, show_log)
        if failure.is_silent:
            outcome += (
                f". If version {installed.version} only starts slowly, "
                f"`noria app rollback {self.name} --version {installed.version}` "
                "installs it again and keeps it"
            )
        raise OperationError(f"{reason}. {outcome}")

    async def _require_copy(self) -> None:
        """Refuse to stop a working server for an update that could not start, because it needs a copy."""
        self._report("the last copy has failed, so the update takes another first")
        if problem := await self._hosts.take_copy(report=self._hosted.report):
            raise OperationError(
                f"an update needs a copy of the data, which fails ({problem:.500}), so nothing has changed: "
                f"`noria app exec {self.name}` can rename or delete files"
            )

    async def _await_serving(self, number: int, check: str = "") -> StartupFailure | None:
        try:
            return await await_serving(self._hosts, number, self._request, check, self._report)
        except asyncio.CancelledError:
            self._report(
                f"version {number} stays installed, and is not known to serve: see `noria app status "
                f"{self.name}`, and run `noria app rollback {self.name}` if it fails"
            )
            raise

    async def _return_to(
        self, previous: ServiceVersion, failed: BaseVersion, check: str, show_log: ShowLog
    ) -> str:
        """Install the previous code after a failure, and say what serves then."""
        see = f"see `noria app status {self.name}`"
        try:
            number = (await self._install(previous, failed, show_log, replaces_failure=True)).version
        except Error as error:
            return f"It may still be installed, because the return has failed ({error}): {see}"
        if again := await self._await_serving(number):
            return f"The previous code is installed again, but {again.describe(number)}: {see}"
        outcome = f"The previous code serves again as version {number}, with the present data"
        # It need not have the path, so the check only informs.
        with suppress(Error):
            if check and (wait := await judge_check(self._request, check)):
                outcome += f", although there {wait.failure.reason}"
        return outcome

    async def _warn_of_check(self, path: str) -> None:
        """Try the kept check on earlier code. That need not have the path, so a failure undoes nothing."""
        with suppress(Error):
            if wait := await judge_check(self._request, path):
                self._report(f"warning: the server runs, but fails its --check now: {wait.failure.reason}")

    async def _warn_of_takeover(self, began: App) -> None:
        """Name a leader that was replaced during the command, whose success would hide the loss."""
        with suppress(Error):  # The outcome matters more, and `status` also shows such data.
            now = await self._lease.read()
            leaders = began.term.members[:1]
            if leaders and now.lease == began.lease and now.term.members[:1] != leaders:
                self._report(
                    f"warning: another host has taken over from {machine_name(leaders[0])}, "
                    f"so the writes since its last copy may be missing. When it is back, "
                    f"`noria app status {self.name}` shows how to save them"
                )

    async def _warn_of_hidden(self, version: Folder) -> list[str]:
        """Name the files of a running version that its server does not see."""
        owner = self._hosted.owner(await self._lease.read())
        if not (confirmed := (await owner.survey()).confirmed):
            self._report("warning: no host tells whether files that the server has changed hide yours")
            return []
        if hidden := await hidden_files(owner, version, confirmed):
            self._report(
                f"warning: the server has changed or deleted these files, so it does not see yours: "
                f"{', '.join(hidden)}. To replace one, deploy it under another name, and run "
                f"`noria app exec {self.name} -- cp NEW OLD`"
            )
        return hidden

    async def _install(
        self,
        version: ServiceVersion,
        basis: BaseVersion,
        show_log: ShowLog,
        state: Folder | None = None,
        *,
        replaces_failure: bool,
    ) -> InstalledVersion:
        folder = noting_failure(version.folder, basis.number if replaces_failure else 0)
        return await self._hosted.install(
            folder, version.chunks, False, show_log, state, basis=basis, is_native=True
        )

    async def _show_log(self, marks: Mapping[Address, Logs], show_log: ShowLog) -> None:
        """Show the end of what the hosts have logged since they gave `marks`."""
        answers, _ = await self._hosted.owner(await self._lease.read()).ask_all(GetLogs(), Logs)
        ends = {host: log.entries[-1][0] for host, log in marks.items() if log.entries}
        new = [
            Logs(tuple(entry for entry in log.entries if entry[0] > ends.get(host, -1)))
            for host, log in answers.items()
        ]
        if not (lines := lines_of(new)):
            self._report("the hosts have logged nothing new, so these lines may be of earlier versions")
            lines = lines_of(answers.values())
        show_log(b"".join(line for _, line in lines[-FAILURE_LINES:]))
