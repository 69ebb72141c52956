"""Ways to break Noria, each of which an invariant must catch. The first six take a mend out."""

import asyncio
import secrets
from collections.abc import Callable

from msgspec.structs import replace

from noria.cli.app import escrow
from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.client.last_backups import LastBackups
from noria.hosting.client.lease import Lease
from noria.hosting.client.surveys import BaseVersion, Survey
from noria.hosting.host.replica import Replica
from noria.hosting.services import messages
from noria.hosting.services.client import hosted_service, hosts, starting
from noria.hosting.services.client.hosted_service import HostedService
from noria.hosting.services.client.hosts import ServiceHosts
from noria.hosting.services.client.kinds import is_service
from noria.hosting.services.client.set_aside import SetAsideSaver, former_leaders
from noria.hosting.services.client.stopping import StopSession
from noria.hosting.services.host import copies, proxy
from noria.hosting.services.host.allowance import DailyAllowance
from noria.hosting.services.host.commands import ExecCommands
from noria.hosting.services.host.copies import DataCopier, OwnerStopTracker
from noria.hosting.services.host.fence import ConnectionFence
from noria.hosting.services.host.supervisor import Supervisor
from noria.hosting.services.host.working import WorkingData
from noria.primitives.errors import OperationError
from noria.primitives.system.clock import uptime_seconds
from tests.hosting.chain import STRANGER

VARIANTS: dict[str, Callable[[], None]] = {}


def variant(function: Callable[[], None]) -> Callable[[], None]:
    VARIANTS[function.__name__] = function
    return function


def _set(owner: object, name: str, value: object) -> None:
    """Replace an attribute. One that has been renamed would otherwise leave the code intact."""
    getattr(owner, name)
    setattr(owner, name, value)


def _wrap(owner: type, name: str, wrapper: Callable) -> None:
    """Replace a method with ``wrapper(method, self, ...)``."""
    method = getattr(owner, name)
    setattr(owner, name, lambda *arguments, **options: wrapper(method, *arguments, **options))


def _returning(value: object) -> Callable:
    return lambda *_, **__: asyncio.sleep(0, value)


# ------------------------------------------------------------ stalls and restarts


@variant
def a_lone_host_tells_the_version() -> None:
    def next_number(basis: BaseVersion, app, survey: Survey) -> int:
        return max(basis.number, survey.shown.number if survey.shown else 0) + 1

    _set(Survey, "is_known", property(lambda survey: bool(survey.answers)))
    _set(BaseVersion, "next_number", next_number)


@variant
def silence_means_a_sandbox() -> None:
    async def by_kind(hosted: HostedApp):
        return HostedService(hosted) if await is_service(hosted.owner(await hosted.lease.read())) else hosted

    def save_present(save, backups: LastBackups, saved, *, force: bool, is_stopped: bool):
        return save(backups, saved, force=force, is_stopped=True)

    _set(hosted_service, "by_kind", by_kind)
    _set(escrow, "by_kind", by_kind)
    _wrap(LastBackups, "_save_present", save_present)


@variant
def a_stop_lives_in_memory() -> None:
    told = set()

    def stop(stop, copier: DataCopier, seconds: int):
        told.add(copier.halt)
        copier.halt._loaded = None
        return stop(copier, seconds)

    _wrap(DataCopier, "stop", stop)
    _wrap(OwnerStopTracker, "_read", lambda read, halt, head: read(halt, head) if halt in told else 0)
    _set(StopSession, "_has_held", _returning(True))


@variant
def a_lost_answer_fails_a_stop() -> None:
    _set(hosts, "PATIENCE_SECONDS", -1)
    _set(StopSession, "_undo", _returning(""))


@variant
def an_absent_host_is_ignored() -> None:
    _set(SetAsideSaver, "save_or_warn", SetAsideSaver.save)


@variant
def a_copy_waits_for_all_members() -> None:
    _set(copies, "may_propose", lambda answers, *_: all(each.is_done for each in answers))


# ------------------------------------------------------------ hosts


@variant
def a_leader_needs_no_promise() -> None:
    _set(Replica, "may_serve", property(lambda replica: replica.is_seated))


@variant
def the_fence_needs_no_promise() -> None:
    _set(ConnectionFence, "is_open", lambda fence: not fence._readiness.refusal)


@variant
def the_fence_needs_no_consent() -> None:
    _set(ConnectionFence, "is_open", lambda fence: uptime_seconds() < fence._until)


@variant
def the_fence_stays_closed() -> None:
    _set(ConnectionFence, "is_open", lambda _: False)


@variant
def a_command_waits_for_no_copy() -> None:
    _wrap(
        ExecCommands,
        "__init__",
        lambda init, self, jail, _, intervals: init(self, jail, _returning(""), intervals),
    )


@variant
def a_restart_forgets_the_data() -> None:
    def forget(init, data: WorkingData, *arguments) -> None:
        init(data, *arguments)
        data.origin = None

    _wrap(WorkingData, "__init__", forget)


@variant
def the_door_admits_all_members() -> None:
    _set(proxy, "may_visit", lambda visitors, is_owner, is_member: is_member)


@variant
def an_expelled_host_is_trusted() -> None:
    _set(Replica, "trusts", lambda replica, host: host in replica.app.hosts)


@variant
def a_leader_always_says_running() -> None:
    _wrap(Supervisor, "_phase", lambda phase, self: ("running", "") if self.seat.leads else phase(self))


@variant
def a_host_charges_twice() -> None:
    def charge(charge, supervisor: Supervisor, fuel: int) -> None:
        charge(supervisor, fuel)
        supervisor.replica.meter.charge(fuel)

    _wrap(Supervisor, "_charge", charge)


@variant
def a_takeover_forgets_the_use() -> None:
    def follow(follow, allowance: DailyAllowance, size: int, confirmed: int, now: float) -> None:
        own = allowance.full_at
        follow(allowance, size, confirmed, now)
        allowance.full_at = own
        allowance.is_spent &= own > 0

    _wrap(DailyAllowance, "follow", follow)


# ------------------------------------------------------------ commands


@variant
def only_the_chain_tells_of_a_takeover() -> None:
    async def missing(missing, saver: SetAsideSaver, standing):
        former = await former_leaders(saver._hosts.access, standing)
        return [host for host in await missing(saver, standing) if host in former]

    _wrap(SetAsideSaver, "_missing", missing)


@variant
def close_ignores_late_writes() -> None:
    _set(LastBackups, "save_late_writes", _returning(None))


@variant
def a_repeated_close_saves_nothing() -> None:
    _set(LastBackups, "save_after_interruption", _returning(None))


@variant
def exec_compares_no_code() -> None:
    _set(hosted_service, "check_script", lambda *_: None)


@variant
def any_version_counts_as_serving() -> None:
    _set(starting, "judge", lambda *_: None)


@variant
def an_installed_version_is_denied() -> None:
    async def install(install, service: HostedService, *arguments, **options):
        if (installed := await install(service, *arguments, **options)).version > 1:
            raise OperationError("nothing has changed")
        return installed

    _wrap(HostedService, "_install", install)


@variant
def a_repeated_order_has_a_new_id() -> None:
    async def ask(ask, hosts: ServiceHosts, host, body, *arguments):
        if isinstance(body, messages.Exec):
            body = replace(body, id=secrets.token_bytes(16))
        return await ask(hosts, host, body, *arguments)

    _wrap(ServiceHosts, "ask", ask)


@variant
def unknown_visitors_are_the_default() -> None:
    _set(HostedService, "_private", lambda _service, version, _reason: version)


@variant
def a_restore_stops_no_writes() -> None:
    _set(Replica, "are_writes_stopped", False)


@variant
def a_backup_takes_no_copy() -> None:
    _set(HostedService, "backup", lambda service, file: service._hosted.backup(file))


@variant
def close_always_warns() -> None:
    _set(StopSession, "_has_held", _returning(False))


@variant
def a_top_up_goes_astray() -> None:
    async def top_up(lease: Lease, amount: int):
        await lease._sender.send_call(STRANGER.address, b"", amount)
        return await lease.read()

    _set(Lease, "top_up", top_up)


@variant
def a_top_up_pays_twice() -> None:
    _wrap(Lease, "top_up", lambda top_up, lease, amount: top_up(lease, 2 * amount))


@variant
def no_refund_is_sent() -> None:
    _set(Lease, "refund", _returning(0))
