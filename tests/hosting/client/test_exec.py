"""An owner's command runs once on the hosts' state, and nobody else can order one."""

import asyncio
import json
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.hosting import messages
from noria.hosting.adapter.signatures import ORDER, is_signed
from noria.hosting.client import commands
from noria.hosting.client.commands import AppCommand, CommandFailed, InvalidCommand, command_key
from noria.hosting.client.owner import HostsFailed, Owner
from noria.hosting.client.packing import pack
from noria.hosting.http_messages import HttpError, HttpRequest
from tests.client.runtime import python_runtime
from tests.hosting.chain import OWNER, STRANGER
from tests.hosting.client.terminal import Terminal
from tests.hosting.cluster import PATIENT, QUICK, Cluster, hosting_cluster

APP = """
import os, sqlite3
db = sqlite3.connect("app.db")
db.execute("create table if not exists items (text)")
AT_START = [text for text, in db.execute("select * from items")]

def app(environ, start_response):
    start_response("200 OK", [])
    return [repr((AT_START, getattr(os, "trace", None))).encode()]
"""
ADD = "import app, os; app.db.executescript('insert into items values (1)'); os.trace = 1; print('added')"


class Interrupted(BaseException):
    pass


@dataclass
class Hosted:
    """An owner that keeps its orders. `spoil` gets each action and a function that sends the order."""

    cluster: Cluster
    owner: Owner
    orders: list[HttpRequest] = field(default_factory=list)
    spoil: object = None

    def __post_init__(self):
        self.send, self.owner.visit = self.owner.visit, self.visit

    async def visit(self, request):
        self.orders.append(request)
        if self.spoil:
            return await self.spoil(json.loads(request.body)["action"], lambda: self.send(request))
        return await self.send(request)

    async def run(self, source, *arguments, piped=b""):
        terminal = Terminal(piped)
        code = await self.owner.execute(AppCommand(("python", "-c", source, *arguments)), terminal)
        return code, terminal

    async def page(self):
        return (await self.send(HttpRequest("notes", "GET", b"/", []))).body.decode()

    async def files(self):
        state = await self.owner.folder((await self.owner.survey()).roots.state)
        return {entry.path: entry.chunks for entry in state.entries}

    async def interrupt(self, source, piped=b""):
        """End a call when its run has taken effect."""

        async def spoil(action, send):
            response = await send()
            if action == "run" and response.status == 200:
                raise Interrupted
            return response

        self.spoil = spoil
        with pytest.raises(Interrupted):
            await self.run(source, piped=piped)
        self.spoil = None


@pytest.fixture
async def hosted(tmp_path, request):
    python_runtime()
    (script := tmp_path / "app.py").write_text(APP)
    async with hosting_cluster(tmp_path, timing=getattr(request, "param", PATIENT)) as cluster:
        await cluster.runner.prepare()
        await cluster.open()
        packed = pack(str(script)).obeying(command_key(OWNER, cluster.chain.access.genesis_root, "notes"))
        owner = Owner(cluster.links(), await cluster.chain.app(), OWNER)
        await owner.install(packed.version, packed.chunks, is_static=False, seconds=120)
        yield Hosted(cluster, owner)


@pytest.mark.soak
async def test_a_command_changes_the_state_and_the_memory_but_not_the_versions(hosted):
    before = await hosted.owner.survey()
    code, terminal = await hosted.run(ADD)
    assert (code, terminal.output) == (0, {1: b"added\n", 2: b""})
    assert await hosted.page() == "([1], None)"
    assert not any(path.startswith("commands") for path in await hosted.files())
    files = await hosted.files()

    code, terminal = await hosted.run(f"{ADD}; import sys; print(sys.argv[1]); sys.exit(3)", "hunter2")
    assert (code, terminal.output[1], await hosted.files()) == (3, b"added\nhunter2\n", files)
    after = await hosted.owner.survey()
    assert hosted.owner.versions(after) == [after.update] == [before.update]
    for host in hosted.owner.app.hosts:
        log = await hosted.cluster.ask(host, messages.GetLogs())
        assert (b"sealed" in log, b"hunter2" in log, b"added" in log) == (True, False, False)
    assert not any(b"sealed" in text for _, text in (await hosted.owner.logs())[0])


@pytest.mark.long
async def test_an_order_counts_only_from_the_owner_in_time_and_once(hosted, monkeypatch):
    """Attack: a visitor or a host forges or repeats an owner's command.

    The sandbox checks the owner's signature, and a ticket serves one run.
    """
    assert (await hosted.run(f"{ADD}; open('ready')"))[0] == 1
    assert (await hosted.run("open('ready', 'w')"))[0] == (await hosted.run(ADD))[0] == 0
    orders, files = hosted.orders[:], await hosted.files()
    for order in orders:
        status = (await hosted.send(order)).status
        assert status == (409 if json.loads(order.body)["action"] == "run" else 200)
    claim = orders[0]
    for forged in (
        replace(claim, body=claim.body + b" "),
        *(replace(claim, headers=[(b"noria-command", value)]) for value in (b"", b"x", b"00" * 64)),
    ):
        assert (await hosted.send(forged)).status == 403
    command = AppCommand(("python", "-c", ADD))
    with pytest.raises(CommandFailed, match="status 403"):
        await commands.execute(hosted.owner, "notes", STRANGER, command, Terminal())
    with pytest.raises(HostsFailed, match="belongs to another account"):
        await Owner(hosted.cluster.links(), hosted.owner.app, STRANGER).execute(command, Terminal())
    monkeypatch.setattr(commands, "ORDER_SECONDS", -60)
    with pytest.raises(CommandFailed, match="status 403"):
        await hosted.run(ADD)
    assert await hosted.files() == files


@pytest.mark.long
async def test_an_order_counts_only_for_its_application_and_chain_even_in_a_restored_copy(hosted):
    cluster, root = hosted.cluster, hosted.cluster.chain.access.genesis_root
    saved = await hosted.owner.backup(await hosted.owner.survey())
    assert saved.version_obeying(command_key(OWNER, root, "notes")) == (saved.version, saved.chunks)
    await cluster.open("copy")
    copy = Owner(cluster.links(), await cluster.chain.app("copy"), OWNER)
    version, chunks = saved.version_obeying(command_key(OWNER, root, "copy"))
    await copy.install(version, chunks, is_static=False, seconds=120, state=saved.state)
    command = AppCommand(("python", "-c", ADD))
    for key in (command_key(OWNER, root, "notes"), command_key(OWNER, bytes(32), "copy")):
        with pytest.raises(CommandFailed, match="status 403"):
            await commands.execute(copy, "copy", key, command, Terminal())
    assert await copy.execute(command, Terminal()) == 0


@pytest.mark.long
async def test_a_lost_order_or_answer_never_repeats_a_run(hosted, monkeypatch):
    monkeypatch.setattr(commands, "PAUSE_SECONDS", 0)
    seen, late = [], []

    async def spoil(action, send):
        seen.append(action)
        if action == "run" and not late:
            late.append(send)
            raise HttpError(504, "the order is delayed")
        if action == "run":
            assert (await late[0]()).status == 409
        response = await send()
        if action == "run" or seen.count(action) == 1:
            raise HttpError(504, "the answer is lost")
        return response

    hosted.spoil = spoil
    code, terminal = await hosted.run(ADD)
    assert (code, terminal.output[1], await hosted.page()) == (0, b"added\n", "([1], None)")


@pytest.mark.soak
async def test_repeating_an_interrupted_command_shows_its_output(hosted):
    await hosted.interrupt(ADD)
    saved = await hosted.owner.backup(await hosted.owner.survey())
    assert [await hosted.page(), await hosted.page()] == ["([1], 1)", "([1], None)"]
    await hosted.owner.install(saved.version, saved.chunks, is_static=False, seconds=120, state=saved.state)
    code, terminal = await hosted.run(ADD)
    assert (code, terminal.output[1], await hosted.page()) == (0, b"added\n", "([1], None)")
    assert "only shows its output" in terminal.warnings[0]

    await hosted.interrupt(echo := f"{ADD}; print(input())", b"one")
    assert (await hosted.run(echo, piped=b"two"))[1].output[1] == b"added\ntwo\n"
    assert await hosted.page() == "([1, 1, 1], None)"


@pytest.mark.soak
async def test_of_two_equal_commands_at_once_one_reports_the_run(hosted):
    async def spoil(action, send):
        if action == "close":
            hosted.spoil = None
            assert (await hosted.run(ADD))[0] == 0
        return await send()

    hosted.spoil = spoil
    with pytest.raises(CommandFailed, match="started again"):
        await hosted.run(ADD)
    assert await hosted.page() == "([1], None)"


@pytest.mark.long
async def test_one_host_cannot_make_up_a_question(hosted):
    first, second, _ = hosted.owner.app.hosts
    await hosted.owner.mark_log()
    for host, expected in ((first, None), (second, b"Passphrase?")):
        hosted.cluster.replica(host).store.save({}, {}, [(int(time.time()), b"mark Passphrase?\n")])
        assert await hosted.owner.logged(b"mark ") == expected


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.parametrize("hosted", [QUICK], indirect=True)
async def test_a_command_runs_once_when_the_leader_dies(hosted):
    cluster = hosted.cluster

    async def spoil(action, send):
        if action != "run":
            return await send()
        hosted.spoil = None
        leader, follower, _ = cluster.members()
        before = cluster.replica(follower).record.entry.head.roots
        sent = asyncio.create_task(send())
        await cluster.until(lambda: cluster.replica(follower).record.entry.head.roots != before)
        await cluster.stop(leader)
        with suppress(HttpError):
            await sent
        raise HttpError(504, "the leader has died")

    hosted.spoil = spoil
    running = asyncio.create_task(hosted.run(ADD))
    await cluster.until(running.done, 200)
    assert (running.result()[0], await hosted.page()) == (0, "([1], None)")


@pytest.mark.long
async def test_other_versions_say_why_they_run_no_command(hosted, tmp_path):
    (site := tmp_path / "site").mkdir()
    (site / "index.html").touch()
    for path, reason in ((tmp_path / "app.py", "`noria deploy` again"), (site, "no Python application")):
        packed = pack(str(path))
        await hosted.owner.install(packed.version, packed.chunks, is_static=path == site, seconds=120)
        with pytest.raises(HostsFailed, match=reason):
            await hosted.run(ADD)
    assert not hosted.orders


@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@given(st.binary(min_size=32, max_size=32), st.binary(), st.integers(0, 511), st.binary(max_size=70))
def test_the_sandbox_accepts_the_signatures_of_openssl_and_no_others(secret, message, bit, noise):
    key = Ed25519PrivateKey.from_private_bytes(secret)
    public, signature = key.public_key().public_bytes_raw(), key.sign(message)
    assert is_signed(public, message, signature)
    assert not is_signed(public, message + b"x", signature)
    number = int.from_bytes(signature, "little")
    for wrong in (number ^ 1 << bit, number + (ORDER << 256)):
        assert not is_signed(public, message, wrong.to_bytes(64, "little"))
    assert not is_signed(public, message, noise)


@pytest.mark.parametrize(
    ("line", "words", "script"),
    [
        ("A=1 python3.12 -u -m flask routes", "python -m flask routes", None),
        ("A=1 .venv/bin/flask db upgrade", "flask db upgrade", None),
        ("A=1 python", "python -", None),
        ("A=1 manage.py B=2", "python manage.py B=2", None),
        ("A=1 python own.py -c", "python own.py -c", b"own"),
        ("A=1 python ../here/own.py", "python own.py", b"own"),
    ],
)
def test_a_line_is_read_as_a_shell_would(tmp_path, monkeypatch, line, words, script):
    (here := tmp_path / "here").mkdir()
    (here / "own.py").write_text("own")
    monkeypatch.chdir(here)
    assert AppCommand.parse(line.split(), {"A": "0"}) == AppCommand(tuple(words.split()), {"A": "1"}, script)


@pytest.mark.parametrize("line", ["A=1", "python -c", "python -i own.py", "flask \udcff"])
def test_a_line_that_cannot_run_is_refused(line):
    with pytest.raises(InvalidCommand):
        AppCommand.parse(line.split(), {})
