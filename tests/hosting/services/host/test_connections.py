"""A service's outgoing connections, through real jails: they work only for a leader that has consent."""

import select
import socket
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import replace

import pytest
from structlog.testing import capture_logs

from noria.hosting.services import messages as wire
from noria.jail.connections.policy import ConnectionPolicy
from noria.primitives.addresses import checksum_address
from tests.hosting.chain import OWNER
from tests.hosting.cluster import PATIENT
from tests.hosting.services.host.group import FAST, SERVER, STEADY, service_group, settings_of

pytestmark = pytest.mark.long
DATABASE = "db.noria.test:5432"
WRITER = """
import os, signal, socket, threading, time

terminated = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: terminated.set())

def write():
    try:
        socket.getaddrinfo("unlisted.noria.test", 443)
    except OSError:
        pass
    while True:
        is_last = terminated.is_set()
        try:
            with socket.create_connection(("db.noria.test", 5432)) as link:
                while True:
                    link.sendall(bytes(1 << 16))
        except OSError:
            if is_last:
                print("the last words have not left")
                os._exit(0)
            time.sleep(0.05)

threading.Thread(target=write).start()
"""
"""It keeps every buffer full, connects again after each failure, and tries that once more after SIGTERM."""
FILES = {"app.py": WRITER + SERVER}


class SlowDatabase:
    """A server on loopback that reads nothing. An ordinary close would wait behind the queued bytes."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._listener.setblocking(False)
        self._links = []
        self.entry = f"{DATABASE}=127.0.0.1:{self._listener.getsockname()[1]}"

    def states(self) -> list[str]:
        """Return for each connection so far whether it is ``reset``, has ``written`` or is ``idle``."""
        with suppress(BlockingIOError):
            while True:
                self._links.append(self._stack.enter_context(self._listener.accept()[0]))
        return [_state_of(link) for link in self._links]


def _state_of(link: socket.socket) -> str:
    poll = select.poll()
    poll.register(link, select.POLLIN)
    events = dict(poll.poll(0)).get(link.fileno(), 0)
    if events & select.POLLERR:
        return "reset"
    return "written" if events & select.POLLIN else "idle"


def no_lookup(name: str):
    raise OSError(f"the test has no resolver for {name}")


@asynccontextmanager
async def writing_group(folder, timing, intervals):
    """Give a group whose service writes, and each host's own database, which tells the writers apart."""
    with ExitStack() as stack:
        databases = {}

        def policy_of(miner):
            databases[miner] = SlowDatabase(stack)
            return replace(ConnectionPolicy.parse(databases[miner].entry), lookup=no_lookup)

        async with service_group(folder, timing, intervals, policy_of) as group:
            await group.deploy(FILES, connect=(DATABASE,))
            await group.until(lambda: "written" in databases[group.leader].states())
            yield group, databases


async def test_a_partitioned_leader_is_reset_before_the_takeover_and_stays_silent(tmp_path):
    async with writing_group(tmp_path, STEADY, FAST) as (group, databases):
        old, *others = group.members()
        assert [databases[each].states() for each in others] == [[], []]
        group.network.cut |= {frozenset((group.peer(old), group.peer(each))) for each in others}
        await group.until(lambda: any(databases[each].states() for each in others))
        before = databases[old].states()
        assert set(before) == {"reset"}

        group.network.cut.clear()
        await group.until(lambda: group.status(old).phase == "standby" and not group.status(old).run)
        await group.until(lambda: "written" in databases[group.leader].states())
        assert databases[old].states() == before


async def test_an_expulsion_resets_a_server_that_still_has_its_grace(tmp_path):
    intervals = replace(FAST, grace=3600, connection_report=0.1)
    with capture_logs() as owners_log:
        async with writing_group(tmp_path, PATIENT, intervals) as (group, databases):
            database = databases[group.leader]
            asked = wire.AskConsent(settings_of(connect=(DATABASE, "mail.noria.test:587")))
            assert "does not allow mail.noria.test:587:" in (await group.call(asked, wire.Consent)).refusal

            # A copy pauses the processes, but takes no connection away.
            before = database.states()
            assert await group.copy() == ""
            assert database.states() == before

            def reports():
                return [each for each in owners_log if each["event"] == "service_connections"]

            await group.until(lambda: DATABASE in str(reports()) and "unlisted.noria.test" in str(reports()))
            assert {each["requester"] for each in reports()} == {checksum_address(OWNER.address)}

            await group.vouch(OWNER, False)
            await group.until(lambda: not group.status().run)
            assert database.states() == ["reset"] * len(before)
            group.supervisor().log.flush()
            log = await group.log()
            assert "the last words have not left" in log
            # One lookup sends several queries, which can fall into different periods and repeat the remark.
            assert "noria: unlisted.noria.test is not listed: add it to --connect" in log
