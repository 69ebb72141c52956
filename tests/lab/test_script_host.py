"""A submitted script meets its host's crashes, limits and full disk. All cases share one group of two."""

from __future__ import annotations

import json
import shutil
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import msgspec
import pytest

from noria.account.wallet import open_wallet
from noria.jail.driver import terms
from noria.native.driver.account import driver_key
from noria.network.member_names import MEMBERS_PORT, MEMBERS_SUFFIX, label_of
from noria.node.group.invitation import parse_invitation
from noria.primitives.types import NOR
from noria.work.folders import cache_folder
from tests.client.runtime import python_runtime
from tests.lab.group import FOLDER, add_workstations, allow_jails, start_founding
from tests.lab.machines import RPC_PORT, Machine, wait_for
from tests.lab.submitting import count_programs, in_project, seen_by
from tests.lab.wiring import Lab
from tests.native.jails import require_jail

pytestmark = [pytest.mark.soak, pytest.mark.timeout(1_800)]
DATA = ".local/share/noria"
DISK_BYTES = 8 << 30
"""The host's disk is in memory, and takes only what is written."""
CALLS = 24
SWEEP = f"""
import os, time
from pathlib import Path
from noria import NativeExecutor

def draw(number):
    time.sleep(2)
    return os.urandom(8).hex()

with NativeExecutor(resume="sweep", time_limit="1m", memory="256 MiB") as executor:
    for number, drawn in enumerate(executor.map(draw, range({CALLS}), chunksize=1)):
        with open("drawn.txt", "a") as file:
            print(number, drawn, file=file)
        print("got", number)
"""
ENDLESS = """
import subprocess
from noria import NativeExecutor

def wait(number):
    subprocess.run(["sleep", "3210"])

with NativeExecutor(memory="256 MiB") as executor:
    list(executor.map(wait, range(6), chunksize=1))
"""
DEAF = "import signal; signal.signal(signal.SIGINT, signal.SIG_IGN)"
COUNTS_STARTS = """
import time
from pathlib import Path

with open("starts.txt", "a") as file:
    print("start", file=file)
print("ready")
while not Path("go").exists():
    time.sleep(0.2)
"""
REACH = """
import json, socket, time
from pathlib import Path

def answers(host, port):
    try:
        with socket.create_connection((host, port), 30) as link:
            link.sendall(b"\\x13/multistream/1.0.0\\n")
            return b"multistream" in link.recv(99)
    except OSError:
        return False

places = json.loads(Path("places.json").read_text())
Path("reached.json").write_text(json.dumps([place for place in places if answers(*place)]))
print("ready")
while not Path("go").exists():
    time.sleep(0.2)
"""


def json_in(output: str):
    """Return a command's answer, which follows its notes."""
    return json.loads(output[output.index("{") :])


@dataclass
class Group:
    """Only the `issuer` invites laptops, so the `host` never has a reason to know an invitation."""

    lab: Lab
    host: Machine
    issuer: Machine

    @property
    def members(self) -> tuple[Machine, Machine]:
        return self.host, self.issuer

    @property
    def data(self) -> Path:
        return seen_by(self.host, self.host.home / FOLDER)

    def kill_host(self) -> None:
        pid = (self.data / "node.pid").read_text().split()[0]
        self.host.administer("sh", "-c", f"kill -KILL {pid}")

    def resize_disk(self, size: int) -> None:
        self.host.administer("mount", "-o", f"remount,size={size}", str(self.host.home / DATA))

    def endless_calls(self) -> list[int]:
        return [count_programs(member, "sleep", "3210") for member in self.members]


@dataclass
class Owner:
    """A laptop with an invitation of its own, and its one script."""

    group: Group
    laptop: Machine
    invitation: dict
    job: int = 0
    name: str = ""

    @property
    def project(self) -> Path:
        return self.laptop.home / "project"

    @property
    def key(self):
        return open_wallet(self.laptop.home / DATA / "wallet", create=False).key

    @property
    def folder(self) -> Path:
        """The script's folder on its host."""
        return self.group.data / "node/jobs/native" / terms.HOST_FOLDER / self.key.address.hex() / self.name

    def stored(self) -> dict:
        return json.loads((self.folder / terms.STATE_FILE).read_text())

    def run(self, words: str, status: int = 0) -> str:
        return in_project(self.laptop, words).finish(status)

    def values(self, words: str):
        return json_in(self.run(f"{words} --json"))

    def submit(self, script: str, time_limit: str = "2h") -> None:
        (self.project / "script.py").write_text(script)
        answer = json_in(self.run(f"job submit --json --on ws1 --time-limit {time_limit} script.py"))
        self.job, self.name = answer["job"], answer["script"]["name"]

    def log(self) -> str:
        file = self.folder / terms.KEPT / terms.LOG
        return file.read_text() if file.exists() else ""

    def await_line(self, line: str, count: int = 1) -> None:
        def is_there() -> bool:
            has_ended = (self.folder / terms.STATE_FILE).exists() and self.stored()["ended_at"]
            found = self.log().splitlines().count(line) >= count
            assert found or not has_ended, f"{self.stored()['reason']}\n{self.log()}"
            return found

        wait_for(f"{count} times {line!r}", is_there, 0.5, 400)

    def await_end(self) -> dict:
        wait_for("the script's end", lambda: self.stored()["ended_at"], 1, 400)
        return self.stored()

    def let_go(self) -> None:
        (self.folder / terms.KEPT / terms.PROJECT / "go").touch()


@pytest.fixture(scope="module")
def group(tmp_path_factory) -> Iterator[Group]:
    require_jail()
    python_runtime()
    with Lab(tmp_path_factory.mktemp("lab"), cache_folder()) as lab:
        host, issuer = members = add_workstations(lab, 2)
        allow_jails(members)
        (host.home / DATA).mkdir(parents=True)
        host.administer("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "disk", str(host.home / DATA))
        for command in start_founding(members, "--native --native-scripts 3")[1]:
            command.finish()
        yield Group(lab, host, issuer)


@pytest.fixture
def owner(group: Group) -> Iterator[Owner]:
    number = len(group.lab.machines)
    laptop = group.lab.add(f"laptop{number}", f"10.77.0.{20 + number}")
    invitation = json_in(group.issuer.noria("network invite --json").finish())
    laptop.noria(f"network use {invitation['invitation']}").finish()
    made = Owner(group, laptop, invitation)
    made.project.mkdir()
    yield made
    print(*laptop.commands, made.name and made.log(), sep="\n")
    # A failed case must not spoil the next one.
    group.resize_disk(DISK_BYTES)
    group.host.noria("network up").process.wait(240)
    if made.name and made.folder.exists():
        in_project(laptop, f"job cancel {made.job}").process.wait(240)


def balance(machine: Machine, account: bytes) -> int:
    return int(machine.ask("eth_getBalance", f"0x{account.hex()}", "latest"), 16)


def gas_fees(machine: Machine, accounts: list[bytes]) -> int:
    senders = {f"0x{account.hex()}" for account in accounts}
    blocks = range(int(machine.ask("eth_blockNumber"), 16) + 1)
    receipts = (each for block in blocks for each in machine.ask("eth_getBlockReceipts", hex(block)))
    own = (each for each in receipts if each["from"].lower() in senders)
    return sum(int(each["gasUsed"], 16) * int(each["effectiveGasPrice"], 16) for each in own)


def account_key(owner: Owner):
    [record] = owner.laptop.home.rglob(terms.RECORD_FILE)
    record = msgspec.json.decode(record.read_bytes(), type=terms.ScriptRecord)
    return driver_key(owner.key, record.genesis, record.session)


def test_a_sweep_survives_a_kill_and_a_drain_and_the_money_returns(group: Group, owner: Owner) -> None:
    owner.submit(SWEEP)
    with group.lab.unplugged(owner.laptop):
        owner.await_line("got 3")
        group.kill_host()
        group.host.noria("network up").finish()
        owner.await_line("got 11")
        group.host.noria("network down --yes").finish()
        assert f"got {CALLS - 1}" not in owner.log()
        group.host.noria("network up").finish()
        ended = owner.await_end()
    assert (ended["starts"], ended["exit_code"], ended["reason"]) == (3, 0, "")
    owner.run(f"job collect {owner.job}")
    assert not owner.folder.exists()
    lines = (owner.project / "drawn.txt").read_text().splitlines()
    assert len(lines) == CALLS
    # A call that ran again would have drawn other bytes than before the restart.
    earlier = [
        path.read_text().splitlines() for path in owner.laptop.home.rglob("*-interrupted-*/*/drawn.txt")
    ]
    assert len(earlier) == 2
    assert all(each == lines[: len(each)] for each in earlier)
    assert sorted(int(line.split()[0]) for line in set(lines)) == list(range(CALLS))

    def settled() -> list[dict] | None:
        jobs = owner.values("job list")["jobs"]
        return jobs if any(each.get("script", {}).get("is_settled") for each in jobs) else None

    wait_for("the purse's return", settled, 5, 600)
    accounts = [owner.key.address, account_key(owner).address]
    jobs = group.issuer.ask("noria_jobs")["jobs"]
    jobs = [each for each in jobs if bytes.fromhex(each["requester"][2:]) in accounts]
    assert [each["state"] for each in jobs] == ["ended"] * 4
    work = sum(int(each["committed_wei"]) for each in jobs)
    output = group.issuer.noria("network invite --list --json").finish()
    [issued] = [each for each in json.loads(output)["invitations"] if each["id"] == owner.invitation["id"]]
    wallet, purse = (balance(group.issuer, account) for account in accounts)
    fees = gas_fees(group.issuer, accounts)
    print(f"paid in {issued['used_wei']}, wallet {wallet}, purse {purse}, work {work}, gas {fees}")
    assert wallet + purse + work + fees == int(issued["used_wei"])
    assert purse < NOR // 1_000


def test_a_script_reaches_only_peer_ports_and_its_host_gets_no_secret(group: Group, owner: Owner) -> None:
    names = [label_of(member.ask("noria_status")["peerId"]) + MEMBERS_SUFFIX for member in group.members]
    allowed = [[name, MEMBERS_PORT] for name in names]
    places = [*allowed, [label_of("a stranger") + MEMBERS_SUFFIX, MEMBERS_PORT]]
    addresses = ["10.77.0.11", "10.77.0.12", f"10.77.0.{19 + len(group.lab.machines)}"]
    with ExitStack() as stack:
        listeners = [stack.enter_context(each.socket()) for each in (*group.members, owner.laptop)]
        for listener in listeners:
            listener.bind(("0.0.0.0", 0))
            listener.listen()
            listener.setblocking(False)
        ports = [RPC_PORT, *(listener.getsockname()[1] for listener in listeners)]
        places += [[host, port] for host in (*names, *addresses, "127.0.0.1") for port in ports]
        places += [[address, MEMBERS_PORT] for address in (*addresses, "127.0.0.1")]
        (owner.project / "places.json").write_text(json.dumps(places))
        owner.submit(REACH)
        owner.await_line("ready")
        for listener in listeners:
            with pytest.raises(BlockingIOError):
                listener.accept()

    def holders(secret: bytes) -> list[str]:
        forms = secret, secret.hex().encode(), b64encode(secret).rstrip(b"=")
        files = (each for each in seen_by(group.host, group.host.home).rglob("*") if each.is_file())
        return [file.name for file in files if any(form in content(file) for form in forms)]

    invitation = parse_invitation(owner.invitation["invitation"])
    assert terms.STATE_FILE in holders(account_key(owner).secret)
    for secret in owner.key.secret, invitation.code.encode(), invitation.sponsor().key:
        assert holders(secret) == []
    owner.let_go()
    owner.run(f"job collect {owner.job} --wait")
    assert json.loads((owner.project / "reached.json").read_text()) == allowed


def content(file: Path) -> bytes:
    """Read a file of a running node, which may remove it."""
    try:
        return file.read_bytes()
    except FileNotFoundError:
        return b""


@pytest.mark.parametrize(
    ("cause", "script"),
    [("time limit", ENDLESS), ("time limit", DEAF + ENDLESS), ("cancelled", ENDLESS), ("member", ENDLESS)],
    ids=["limit", "limit-ignored", "cancel", "revocation"],
)
def test_no_call_runs_a_minute_after_the_end(group: Group, owner: Owner, cause: str, script: str) -> None:
    owner.submit(script, "90s" if cause == "time limit" else "2h")
    wait_for("a call on each member", lambda: all(group.endless_calls()), 0.5, 120)
    if cause == "time limit":
        limit = owner.stored()["until"] - terms.INTERRUPT_SECONDS
        wait_for("the limit", lambda: time.time() >= limit or not all(group.endless_calls()))
        assert time.time() >= limit
    elif cause == "cancelled":
        in_project(owner.laptop, f"job cancel {owner.job}")
    else:
        group.issuer.noria(f"network invite --revoke {owner.invitation['id']}")
    began = time.monotonic()
    wait_for("the end of the calls", lambda: not any(group.endless_calls()), 0.5, 60)
    print(f"the calls have ended after {time.monotonic() - began:.1f} s")
    # The script may notice a revocation before its host ends it.
    assert cause in owner.await_end()["reason"] + owner.log()
    print(f"the script has ended after {time.monotonic() - began:.1f} s")
    owner.laptop.commands[-1].finish()
    assert "has not succeeded" in owner.run(f"job collect {owner.job}", 1)
    # Four more calls were waiting.
    assert not any(group.endless_calls())


def test_a_full_disk_loses_nothing(group: Group, owner: Owner) -> None:
    owner.submit(COUNTS_STARTS)
    owner.await_line("ready")
    filler = seen_by(group.host, group.host.home / DATA / "filler")
    group.resize_disk(shutil.disk_usage(group.data).used + (32 << 20))
    with pytest.raises(OSError, match="No space"):
        filler.write_bytes(bytes(64 << 20))
    wait_for("the script's pause", lambda: not count_programs(group.host, "python3", "script.py"))
    assert "disk" in owner.values(f"job show {owner.job}")["script"]["words"]
    time.sleep(10)  # The node fails to write a block meanwhile.
    owner.run(f"job collect {owner.job}")
    assert (owner.project / "starts.txt").read_text() == "start\n"
    filler.unlink()
    group.resize_disk(DISK_BYTES)
    owner.await_line("ready", 2)
    owner.let_go()
    owner.run(f"job collect {owner.job} --wait")
    assert (owner.project / "starts.txt").read_text() == "start\n"


def test_three_starts_end_a_script_whose_folder_goes_after_two_weeks(group: Group, owner: Owner) -> None:
    owner.submit(COUNTS_STARTS)
    for start in 1, 2, 3:
        owner.await_line("ready", start)
        group.kill_host()
        group.host.noria("network up").finish()
    stored = owner.await_end()
    assert "3 times within 10 minutes" in stored["reason"]
    assert (owner.folder / terms.KEPT / terms.PROJECT / "starts.txt").read_text() == "start\n"

    group.host.noria("network down --yes").finish()
    stored["ended_at"] -= terms.KEPT_SECONDS
    (owner.folder / terms.STATE_FILE).write_text(json.dumps(stored))
    group.host.noria("network up").finish()
    wait_for("the folder's removal", lambda: not owner.folder.exists())
    assert "back in your wallet" in owner.run(f"job cancel {owner.job}")
