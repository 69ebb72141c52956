"""The node takes only a jail's own new sockets, and a jail without a list gets nothing."""

import os
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from noria._core import MachineFailure
from noria.jail import network, process
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.network import ROOT_VARIABLES, ForeignSocket, JailNetwork, receive_sockets
from tests.jail.connections.servers import certify
from tests.native.jails import Bench, require_jail

pytestmark = pytest.mark.slow
LISTED = ("db.noria.test:5432", "hub.noria.test:443")
POLICY = ConnectionPolicy.parse("db.noria.test:5432=127.0.0.1,hub.noria.test=127.0.0.1")


@pytest.fixture(scope="module")
def bench(tmp_path_factory):
    bench = Bench(tmp_path_factory.mktemp("machine"), connections=POLICY)
    yield bench
    bench.machine.close()


def made(kind: str):
    if kind == "file":
        return Path(os.devnull).open()
    if kind == "unix":
        return socket.socket(socket.AF_UNIX)
    one = socket.socket(type=socket.SOCK_DGRAM if "udp" in kind else socket.SOCK_STREAM)
    if "bound" in kind:
        one.bind(("127.0.0.1", 0))
    return one


@pytest.mark.parametrize(
    ("kinds", "problem"),
    [
        ([], "0 sockets instead of 2"),
        (["udp"], "1 sockets instead of 2"),
        (["udp", *["tcp"] * 9], "3 sockets instead of 2"),
        (["tcp", "udp"], "wrong kind"),
        (["udp", "udp"], "wrong kind"),
        (["udp", "unix"], "wrong kind"),
        (["udp", "file"], "wrong kind"),
        (["bound udp", "tcp"], "already bound"),
        (["udp", "bound tcp"], "already bound"),
    ],
)
def test_the_node_refuses_and_closes_wrong_sockets(kinds, problem, monkeypatch):
    # These sockets are the machine's, so not even a broken check may lead to the next steps.
    monkeypatch.setattr(network, "_check_namespace", lambda _: pytest.fail("the sockets have passed"))
    node, worker = socket.socketpair()
    with node, worker, ExitStack() as sent:
        socket.send_fds(worker, [b"\0"], [sent.enter_context(made(kind)).fileno() for kind in kinds])
        before = len(list(os.scandir("/proc/self/fd")))
        with ExitStack() as stack, pytest.raises(ForeignSocket, match=problem):
            receive_sockets(node, [443], stack)
        assert len(list(os.scandir("/proc/self/fd"))) <= before


@pytest.mark.long
@pytest.mark.parametrize("foreign", [0, 1])
def test_root_refuses_a_socket_of_its_own_network(foreign):
    require_jail()
    script = f"""
import ctypes, socket
from contextlib import ExitStack
from noria.jail.network import ForeignSocket, receive_sockets
kinds = socket.SOCK_DGRAM, socket.SOCK_STREAM
sockets = [socket.socket(type=kind) for kind in kinds]
assert ctypes.CDLL(None).unshare(0x40000000) == 0
sockets[{foreign}] = socket.socket(type=kinds[{foreign}])
node, worker = socket.socketpair()
socket.send_fds(worker, [b"0"], [one.fileno() for one in sockets])
try:
    receive_sockets(node, [443], ExitStack())
except ForeignSocket as error:
    print(error, [one.getsockname()[1] for one in sockets])
"""
    # The node of this test is root in namespaces of its own, so a broken check cannot change the machine.
    command = ["unshare", "--map-root-user", "--net", sys.executable, "-c", script]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.stdout.endswith("a socket of the machine's own network [0, 0]\n"), done.stderr


def test_a_jail_without_a_list_is_unchanged(bench):
    plain = JailNetwork(())
    assert (plain.files, plain.around(["--option"])) == ({}, ["--option"])
    look = "ls /etc /noria; env; cat /proc/net/tcp /proc/net/udp /proc/net/fib_trie"
    # The first call leaves a warm jail of the same owner.
    listed = bench.stdout(look, connect=LISTED)
    unlisted = bench.stdout(look)
    listeners = "00000000:01BB", "00000000:1538", "0100007F:0035"
    for sign in ("resolv.conf", "nsswitch.conf", "socket-count", "127.77.0.0", *listeners):
        assert sign in listed
        assert sign not in unlisted
    assert not any(name in unlisted for name in (*ROOT_VARIABLES, network.ROOTS))


def test_only_the_node_holds_the_sockets_and_they_close_with_the_jail(bench):
    source = """
        import os
        rows = [line.split() for kind in ("tcp", "udp") for line in list(open(f"/proc/net/{kind}"))[1:]]
        links = [f"/proc/self/fd/{number}" for number in os.listdir("/proc/self/fd")]
        result = [f"socket:[{row[9]}]" for row in rows], list(map(os.readlink, filter(os.path.exists, links)))
    """
    sockets, held = bench.value(source, connect=LISTED)
    assert len(sockets) == 3
    assert any(link.startswith("socket:") for link in held)
    assert set(sockets).isdisjoint(held)
    assert set(sockets) <= own_descriptors()
    # A checkpoint's jail ends with a failed call, before the result.
    ended = bench.run("cat /proc/net/udp; false", connect=LISTED, checkpoint="state")
    inode = ended.log.decode().splitlines()[1].split()[9]
    assert inode.isdigit()
    assert f"socket:[{inode}]" not in own_descriptors()


def own_descriptors() -> set[str]:
    return {os.path.realpath(entry.path).rpartition("/")[2] for entry in os.scandir("/proc/self/fd")}


def test_a_call_cannot_take_a_listed_port_and_has_no_route(bench):
    source = """
        import errno, socket
        with socket.socket() as server:
            server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            try:
                server.bind(("127.0.0.1", 5432))
            except OSError as error:
                result = errno.errorcode[error.errno], len(list(open("/proc/net/route")))
    """
    problem, route_lines = bench.value(source, connect=LISTED)
    assert problem == "EADDRINUSE"
    assert route_lines <= 1


def test_a_jail_gets_the_certificates_but_no_key_beside_them(bench, tmp_path, monkeypatch):
    certify(tmp_path, ["hub.noria.test"])
    both = (tmp_path / "server.pem").read_text()
    assert "PRIVATE KEY" in both
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "server.pem"))
    files = [*(f"${name}" for name in ROOT_VARIABLES), *network.BUNDLES]
    seen = bench.stdout(f"cat {' '.join(files)}", connect=LISTED, owner="certificates")
    assert seen == both[both.index("-----BEGIN CERTIFICATE") :] * len(files)


def test_a_machine_without_certificates_leaves_packages_their_own(monkeypatch, tmp_path):
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "missing"))
    monkeypatch.setattr(network, "BUNDLES", ())
    assert "--setenv" not in JailNetwork(LISTED).around([])


@pytest.mark.parametrize("entry", ["hub.noria.test:5432", "other.noria.test:443", "*.noria.test:443"])
def test_a_machine_refuses_a_call_that_its_list_does_not_cover(bench, entry):
    with pytest.raises(MachineFailure, match="--native-connect") as raised:
        bench.run("true", connect=tuple(sorted((entry, "db.noria.test:5432"))))
    assert entry in str(raised.value)


def test_a_machine_whose_trial_fails_allows_nothing_and_still_runs_other_calls(bench, tmp_path, monkeypatch):
    def forbid(*_):
        raise PermissionError(1, "Operation not permitted")

    assert (bench.machine.allowed, bench.machine.connection_problem) == (POLICY.allowed, "")
    monkeypatch.setattr(process, "receive_sockets", forbid)
    limited = Bench(tmp_path, connections=POLICY)
    try:
        assert not limited.machine.allowed
        assert "CAP_NET_ADMIN" in limited.machine.connection_problem
        assert limited.stdout("echo runs") == "runs\n"
        with pytest.raises(MachineFailure, match="allows no connection"):
            limited.run("true", connect=LISTED)
    finally:
        limited.machine.close()
