"""A call reaches none of the marked files and servers that these tests set up."""

import errno
import os
import platform
import secrets
import select
import socket
import struct
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from noria.jail.machine import JailUnavailable, Machine, MachineSettings
from noria.jail.seccomp import ARCHITECTURES, DENIED, IOCTL, PRLIMIT, SOCKET, build_filter
from noria.jail.worker import SECCOMP
from tests.native.jails import Bench

pytestmark = pytest.mark.slow


def test_a_call_reads_no_key_home_or_variable(new_bench, tmp_path, monkeypatch):
    key, note, tools = tmp_path / "keys" / "miner.key", tmp_path / "home" / "note", tmp_path / "tools"
    for path in key, note, tools / "open":
        path.parent.mkdir()
        path.parent.chmod(0o755)
        path.write_text("open" if path.parent == tools else "MARKED")
        path.chmod(0o644)
    (tools / "link").symlink_to(key)
    monkeypatch.setenv("HOME", str(note.parent))
    monkeypatch.setenv("SECRET", "MARKED")
    bench = new_bench(paths=(tools,), hidden=(key,))
    with key.open() as held:
        os.set_inheritable(held.fileno(), True)
        paths = f"{key} {note} {tools}/link {tools}/../keys/miner.key /proc/1/root{key} /proc/self/root{key}"
        assert bench.stdout(f"cat {paths} {tools}/open; true") == "open"
        assert bench.stdout("ls /proc/self/fd", owner=1).split() == ["0", "1", "2", "3"]
    assert "MARKED" not in bench.stdout("env; cat /proc/*/environ /proc/*/cmdline; true")
    links = f"ln -s {key} key; ln -s {note.parent} home; ln {key} hard; ln -s {tools}/link twice"
    assert bench.new_files(f"{links}; ln -s {tools}/open seen") == {"seen": b"open"}
    bench.machine.close()
    assert key.read_text() == note.read_text() == "MARKED"


@pytest.mark.long
def test_a_call_reaches_no_server(bench, tmp_path):
    kinds = [
        (socket.AF_INET, socket.SOCK_STREAM, ("127.0.0.1", 0)),
        (socket.AF_INET, socket.SOCK_DGRAM, ("127.0.0.1", 0)),
        (socket.AF_UNIX, socket.SOCK_STREAM, str(tmp_path / "s")),
        (socket.AF_UNIX, socket.SOCK_STREAM, f"\0noria-test-{secrets.token_hex(8)}"),
    ]
    with ExitStack() as stack:
        servers = [stack.enter_context(socket.socket(family, kind)) for family, kind, _ in kinds]
        for server, (_, kind, address) in zip(servers, kinds, strict=True):
            server.bind(address)
            if kind == socket.SOCK_STREAM:
                server.listen()
        source = f"""
import socket
result = []
for family, kind, address in {[(int(s.family), int(s.type), s.getsockname()) for s in servers]}:
    with socket.socket(family, kind) as client:
        result.append(client.connect_ex(address))
        if not result[-1]:
            client.send(b"MARKED")
"""
        assert bench.value(source) == [errno.ECONNREFUSED, 0, errno.ENOENT, errno.ECONNREFUSED]
        assert select.select(servers, [], [], 0)[0] == []
        exec(source, {})
        assert all(select.select([server], [], [], 30)[0] for server in servers), (
            "outside, the code gets through"
        )
    assert bench.value("import socket; result = [name for _, name in socket.if_nameindex()]").count("lo") == 1


def test_a_call_has_no_privileges_and_writes_only_to_its_scratch_space(bench):
    status = dict(
        line.split(":\t") for line in bench.stdout("grep : /proc/self/status").splitlines() if ":\t" in line
    )
    assert (int(status["CapEff"], 16), status["NoNewPrivs"], status["Seccomp"]) == (0, "1", "2")
    folders = "/ /usr /etc /dev /noria /noria/files /job /tmp /dev/shm $HOME"
    writable = bench.stdout(f"for f in {folders}; do test -w $f && echo $f; done; true")
    assert writable.split() == ["/job", "/tmp", "/dev/shm", "/.home"]
    assert bench.stdout("unshare --user true || echo refused") == "refused\n"
    assert bench.stdout("kill -9 1; kill -INT 1; head -c 0 /proc/1/mem || echo refused") == "refused\n"
    assert bench.stdout("cat /proc/self/oom_score_adj") == "1000\n"
    bench.stdout("touch ~/mine")
    (mine,) = bench.folder.glob("jails/*/home/mine")
    assert mine.stat().st_uid == (os.geteuid() or 65534)


def test_each_denied_system_call_fails(bench):
    column = list(ARCHITECTURES).index(platform.machine())
    numbers = {name: row[column] for name, row in DENIED.items()} | {"socket": SOCKET[column]}
    source = f"""
        import ctypes
        libc, result = ctypes.CDLL(None, use_errno=True), {{}}
        for name, number in {numbers}.items():
            result[name] = libc.syscall(number, *[ctypes.c_long(-1)] * 6), ctypes.get_errno()
    """
    expected = {name: (-1, row[2]) for name, row in DENIED.items()} | {"socket": (-1, errno.EAFNOSUPPORT)}
    assert bench.value(source) == expected


def verdict(program: bytes, architecture: int, number: int, argument: int = 0) -> int:
    """Interpret a filter, and return the error that it gives, or 0."""
    steps, data, at, value = (
        list(struct.iter_unpack("=HBBI", program)),
        {0: number, 4: architecture, 16: argument, 24: 0},
        0,
        0,
    )
    while steps[at][0] != 0x06:
        operation, if_true, if_false, operand = steps[at]
        if operation == 0x20:
            value = data[operand]
        else:
            at += if_true if {0x15: value == operand, 0x35: value >= operand}[operation] else if_false
        at += 1
    return steps[at][3] & 0xFFFF


@pytest.mark.parametrize(("column", "processor"), list(enumerate(ARCHITECTURES)))
def test_the_filter_denies_its_list_and_other_abis(column, processor):
    program, own = build_filter(processor), ARCHITECTURES[processor]
    denied = {
        number: error for number in range(600) if (error := verdict(program, own, number, socket.AF_UNIX))
    }
    assert denied == {row[column]: row[2] for row in DENIED.values()} | {PRLIMIT[column]: errno.EPERM}
    assert [pid for pid in range(64) if verdict(program, own, PRLIMIT[column], pid)] == [1]
    assert [family for family in range(64) if not verdict(program, own, SOCKET[column], family)] == [
        1,
        2,
        10,
        16,
    ]
    i386, arm, x32 = (0x40000003, 1), (0x40000028, 1), (own, 0x40000001)
    assert {verdict(program, *call) for call in (i386, arm, x32)} == {errno.ENOSYS}


@pytest.mark.parametrize(
    ("column", "header"), [(0, "x86_64-linux-gnu/asm/unistd_64.h"), (1, "asm-generic/unistd.h")]
)
def test_the_numbers_are_those_of_the_kernel(column, header):
    if not (path := Path("/usr/include", header)).exists():
        pytest.skip(f"{path} is not installed")
    lines = [line.split() for line in path.read_text().splitlines() if line.startswith("#define __NR_")]
    numbers = {words[1].removeprefix("__NR_"): words[2] for words in lines}
    others = {"socket": SOCKET, "ioctl": IOCTL, "prlimit64": PRLIMIT, "seccomp": (*SECCOMP.values(),)}
    for name, row in (DENIED | others).items():
        assert numbers[name] == str(row[column]), name


def test_folders_with_keys_or_homes_are_refused(tmp_path, monkeypatch):
    def refusal(**settings) -> str:
        with pytest.raises(ValueError, match=r"native|Python") as caught:
            Machine(MachineSettings(tmp_path / "machine", 1, 1 << 30, 1 << 30, **settings), None)
        return str(caught.value)

    (tmp_path / "a").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "a")
    for path in tmp_path / "a", tmp_path / "link":
        assert "miner.key" in refusal(paths=(path,), hidden=(tmp_path / "a" / "deep" / "miner.key",))
    assert "could then read" in refusal(paths=(Path("/"),))
    assert "could then read" in refusal(paths=(tmp_path,))
    assert "not a folder" in refusal(paths=(tmp_path / "missing",))
    assert "move the programs" in refusal(paths=(Path("/proc"),))
    monkeypatch.setenv("HOME", str(tmp_path / "a" / "me"))
    assert "a/me" in refusal(paths=(tmp_path / "a",))


@pytest.mark.parametrize(
    ("words", "remedy"),
    [
        ("bwrap: setting up uid map: Permission denied", "apparmor_parser -r /etc/apparmor.d/"),
        ("bwrap: Cannot bind mount /oldroot/usr on /newroot/usr: Invalid argument", "-B /usr"),
        ("bwrap: Unknown option --size", "0.8 or later"),
        ("python: error while loading shared libraries: libsite.so.1", "LD_LIBRARY_PATH"),
    ],
)
def test_a_jail_that_does_not_start_names_the_remedy(words, remedy, tmp_path, monkeypatch):
    def fail(command, **options):
        return start(["/bin/sh", "-c", f"echo '{words}' >&2"], **options)

    start = subprocess.Popen
    monkeypatch.setattr("noria.jail.process.has_scopes", lambda: False)
    monkeypatch.setattr("shutil.which", lambda name: name)
    monkeypatch.setattr("subprocess.Popen", fail)
    with pytest.raises(JailUnavailable, match=f"{words}.*{remedy}"):
        Machine(MachineSettings(tmp_path, 1, 1 << 30, 1 << 30), None)
    assert not (tmp_path / "jails").exists()


def test_a_call_and_its_session_get_the_machines_niceness(tmp_path):
    assert MachineSettings(tmp_path, 1, 1 << 30, 1 << 30).niceness == 10
    script = "while grep -sqv 'nice 1$' /proc/self/autogroup; do sleep 0.05; done; nice"
    bench = Bench(tmp_path, niceness=1)
    try:
        assert int(bench.stdout(script, seconds=60)) == min(19, os.nice(0) + 1)
    finally:
        bench.machine.close()
