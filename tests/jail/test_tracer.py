"""The tracer notes what a call's processes miss, says if it disturbs them, and gives them no new power."""

import errno
import platform
import re
from pathlib import Path

import pytest

from noria.jail import tracer
from noria.jail.protocol.calls import TRACER_VARIABLE
from noria.jail.seccomp import ARCHITECTURES, DENIED
from noria.work.units.receipts import Status

pytestmark = pytest.mark.slow

TRACED = ((TRACER_VARIABLE, "1"),)
CLIENT = f"""
import ctypes, json, os, socket, struct, subprocess, sys, threading
libc = ctypes.CDLL(None, use_errno=True)

def ask(thread, message=None, notes="/dev/shm/notes"):
    libc.prctl(0x59616D61, ctypes.c_ulong(-1), 0, 0, 0)
    ignored = "/(etc|lib|usr/(?!bin)|proc|dev|sys)"
    message = message or json.dumps(dict(thread=thread, ignored=ignored)).encode()
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as link, open(notes, "ab") as file:
        link.connect({tracer.ADDRESS!r})
        socket.send_fds(link, [message], [file.fileno()])
        return link.recv(4096)

def attach(**options):
    buffer = ctypes.create_string_buffer(rules := ask(threading.get_native_id(), **options))
    program = struct.pack("HP", len(rules) // 8, ctypes.addressof(buffer))
    assert libc.prctl(22, ctypes.c_long(2), program, 0, 0) == 0

def notes():
    return set(open("/dev/shm/notes").read().split("\\0"))

def shell(script):
    return subprocess.run(["sh", "-c", script], capture_output=True, text=True).stdout
"""


def test_missed_listed_and_started_paths_are_noted(bench):
    script = (
        "test -e /data/a; cd /tmp; cat b; ln -s /usr/bin c; stat c/../../d; : > e; ls /.home;"
        "mkdir f; cat f/g; printf '#!/usr/bin/true' > h; chmod +x h; ./h; (cat /late &) | cat"
    )
    found = bench.value(f"{CLIENT}attach(); shell({script!r}); result = notes()", env=TRACED)
    notes = {re.sub(r":\d+", "", note) for note in found}
    assert {"missing /data/a", "missing /tmp/b", "missing /d", "missing /late", "listed /.home"} <= notes
    assert {"started /usr/bin/cat", "started /usr/bin/true"} <= notes
    assert notes.isdisjoint(["missing /tmp/e", "missing /tmp/f/g", "incomplete "])


def test_signals_neither_fail_a_lookup_nor_lose_their_effect(bench):
    # Dash's handlers do not restart system calls.
    storm = "trap : USR1; (while kill -USR1 $$; do :; done) & "
    storm += "for i in $(seq 500); do test -e /tmp || echo lost; done"
    stop = "sleep 60 & kill -STOP $!; until grep -q '^State:.[tT]' /proc/$!/status; do :; done"
    script = f"{storm}; kill $!; trap '' USR1; {stop}; kill $!; kill -CONT $!; wait $!; echo $?"
    assert bench.value(f"{CLIENT}attach(); result = shell({script!r})", env=TRACED) == "143\n"


@pytest.mark.parametrize(
    ("action", "is_noted"),
    [
        ("os.write(writer, data)", True),
        ("os.writev(writer, [data, data])", True),
        ("done = os.write(writer, data); os.write(writer, bytes(len(data) - done))", True),
        ("os.write(writer, memoryview(data)[os.write(writer, data) :])", False),
    ],
)
def test_a_write_that_an_ignored_signal_cuts_short_is_noted(bench, action, is_noted):
    # The reader signals once the write has begun, and makes room only after the signal has been taken.
    reader = "head -c 1; kill -WINCH $PPID; until grep -q '^ShdPnd:.0*$' /proc/$PPID/status; do :; done; cat"
    source = f"""{CLIENT}
attach()
child = subprocess.Popen(["sh", "-c", {reader!r}], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
writer, data = child.stdin.fileno(), bytes(1 << 20)
{action}
child.communicate()
for _ in range({tracer.PATIENCE_STOPS}):
    os.getppid()
result = "interrupted " in notes()
"""
    assert bench.value(source, env=TRACED) == is_noted


def test_a_request_does_not_outlast_its_call(bench):
    flood = f"""{CLIENT}
links = [socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) for _ in range(50)]
for link in links:
    link.connect({tracer.ADDRESS!r})
"""
    bench.value(flood, env=TRACED)
    source = "import os; result = len([name for name in os.listdir('/proc') if name.isdigit()])"
    assert bench.value(source, env=TRACED) == 2


def test_a_call_with_a_tracer_can_neither_trace_nor_reach_the_worker(bench):
    column = list(ARCHITECTURES).index(platform.machine())
    numbers = {name: row[column] for name, row in DENIED.items()}
    source = f"""{CLIENT}
attach()
result = {{}}
for name, number in {numbers}.items():
    result[name] = libc.syscall(number, *[ctypes.c_long(-1)] * 6), ctypes.get_errno()
own = open("/proc/self/status").read().split("TracerPid:")[1].split()[0]
result["answers"] = [ask(1), ask(int(own)), ask(0, b"["), ask(0, b'{{"thread": "a", "ignored": "("}}')]
result["memory"] = shell(f"head -c 0 /proc/{{own}}/mem || echo refused")
"""
    expected = {name: (-1, row[2]) for name, row in DENIED.items()}
    assert bench.value(source, env=TRACED) == expected | {"answers": [b""] * 4, "memory": "refused\n"}
    assert bench.stdout("ls /proc/self/fd", env=TRACED).split() == ["0", "1", "2", "3"]


def test_other_jails_have_no_tracer(bench):
    source = f"{CLIENT}try: attach()\nexcept OSError as error: result = error.errno"
    assert bench.value(source) == errno.ECONNREFUSED


@pytest.mark.parametrize(
    "action",
    [f"[os.path.exists(f'/{{n}}') for n in range({tracer.NOTES_MAX + 50})]", "libc.prctl(4, 0); shell('')"],
)
def test_notes_that_miss_something_say_so(bench, action):
    source = (
        f"{CLIENT}attach(); {action}; os.path.exists('/a'); result = 'incomplete ' in notes(), len(notes())"
    )
    is_incomplete, count = bench.value(source, env=TRACED)
    assert is_incomplete
    assert count <= tracer.NOTES_MAX + 2


def test_a_call_ends_if_its_notes_cannot_be_written(bench):
    source = f"{CLIENT}attach(notes='/dev/full'); os.path.exists('/a')"
    assert bench.run(source, is_python=True, env=TRACED).status != Status.OK
    assert bench.value("result = 1", env=TRACED) == 1


@pytest.mark.parametrize(
    ("column", "header"), [(0, "x86_64-linux-gnu/asm/unistd_64.h"), (1, "asm-generic/unistd.h")]
)
def test_the_numbers_are_those_of_the_kernel(column, header):
    if not (path := Path("/usr/include", header)).exists():
        pytest.skip(f"{path} is not installed")
    numbers = dict(re.findall(r"#define __NR(?:3264)?_(\w+) (\d+)", path.read_text()))
    numbers.setdefault("newfstatat", numbers.get("fstatat"))
    for name, row in (tracer.CALLS | tracer.TRANSFERS).items():
        assert row[column] is None or numbers[name] == str(row[column]), name
