import asyncio
import os
import signal
import socket
import sys
import time
from pathlib import Path

import pytest

from noria._core import MachineFailure
from noria.hosting.services.attributes import links_of, plain_entries, read_attributes
from noria.hosting.services.jail.data import scan
from noria.jail.exchange import LimitReached
from noria.jail.programs import add_programs
from tests.hosting.services.jail.folders import EMPTY, Store, content

pytestmark = pytest.mark.slow
LISTEN = """
import os, socket, time
def listen(address, port, backlog=8):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return socket.create_server((address, port), family=family, backlog=backlog)
"""
"""The ports are those of the jail's own network."""
SPIN = """
import os, signal, time
def spin(seconds):
    while time.process_time() < seconds:
        pass
"""


async def test_python_and_scripts_see_the_packages_and_leave_no_bytecode(new_service, tmp_path):
    packages = tmp_path / "packages"
    for path, text in {
        "packages/extra.pth": "more\n",
        "packages/more/tool.py": "import sys; print(__file__, open(sys.prefix + '/share/note').read())",
        "packages/share/note": "shared",
        "installed/tool": "#!/gone/bin/python\nimport tool",
        "data/own.py": "",
    }.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
        (tmp_path / path).chmod(0o755)
    add_programs(tmp_path / "installed", packages / "bin", Path(sys.executable).resolve())
    service = await new_service([packages], {"TOKEN": "a b"}, port=8123)
    script = "tool; python -c 'import own'; python3 -I -c 'import tool'; touch ~/.cache/a /tmp/b; rm -r ~"
    printed = await service.stdout(script + "; echo $PWD $TOKEN $PORT > /dev/stdout")
    assert printed == "/packages/0/site-packages/more/tool.py shared\n" * 2 + "/data a b 8123\n"
    await service.jail.close()
    assert content(service.data) == {"own.py": b""}
    assert content(tmp_path / "scratch") == {}


async def test_exit_codes_come_after_all_output(service):
    started = await service.shell("head -c 300000 /dev/zero; echo oh >&2; exit 3")
    assert (await started.wait(), started.output) == (3, {1: bytes(300000), 2: b"oh\n"})
    assert await (await service.shell("kill -USR1 $$")).wait() == -signal.SIGUSR1
    missing = await service.start("no-such-program")
    assert await missing.wait() == 127
    assert b"cannot run 'no-such-program'" in missing.output[2]


async def test_stop_reaches_all_descendants_and_no_other_command(service):
    other = await service.shell("echo up; exec sleep 600")
    polite = "trap 'echo bye; exit' TERM; echo polite; while :; do sleep 0.01; done"
    stubborn = "trap '' TERM; echo stubborn; exec tail -f /dev/null"
    started = await service.shell(f'(setsid sh -c "{polite}" &); (setsid sh -c "{stubborn}" &); sleep 600')
    await started.prints("polite")
    await started.prints("stubborn")
    stopping = asyncio.create_task(started.process.stop(600))
    await started.prints("bye")
    assert not stopping.done()
    await started.process.stop(0)
    await stopping
    assert await started.wait() == -signal.SIGTERM
    await other.prints("up")
    names = (await service.stdout("cat /proc/[0-9]*/comm")).split()
    assert (names.count("sleep"), names.count("tail")) == (1, 0)
    at_once = await service.start("sleep", "600")
    await asyncio.wait_for(at_once.process.stop(600), 30)


@pytest.mark.long
async def test_no_process_outlives_its_command_or_its_keeper(service):
    left = await service.shell("setsid sleep 600 &")
    assert await left.wait() == 0
    assert b"left processes behind" in left.output[2]
    assert await (await service.shell("sleep 600 & kill -KILL $PPID; wait")).wait() == -signal.SIGKILL
    assert "sleep" not in await service.stdout("cat /proc/[0-9]*/comm")


@pytest.mark.long
@pytest.mark.parametrize("address", ["127.0.0.1", "0.0.0.0", "::1", "::"])
async def test_ports_are_found_and_reached(service, address):
    if ":" in address and not Path("/proc/net/tcp6").exists():
        pytest.skip("the kernel has no IPv6")
    source = f"""
if not os.fork():
    inner = listen("127.0.0.1", 7000)
    print("child")
    time.sleep(600)
own = listen({address!r}, 8000)
print("parent")
own.accept()[0].sendall(b"hello")
time.sleep(600)
"""
    server = await service.python(LISTEN + source)
    await server.prints("child")
    await server.prints("parent")
    assert await service.jail.ports(server.process) == [8000, 7000]
    assert await service.jail.ports((await service.start("sleep", "600")).process) == []
    with await service.jail.connect(8000) as link:
        assert not link.getblocking()
        assert await asyncio.get_running_loop().sock_recv(link, 9) == b"hello"
    with socket.create_server(("127.0.0.1", 0)) as outside, pytest.raises(ConnectionRefusedError):
        await service.jail.connect(outside.getsockname()[1])


@pytest.mark.long
async def test_neither_a_full_backlog_nor_a_flood_of_output_blocks_connections(service):
    source = """
full, free = listen("127.0.0.1", 8000, 0), listen("127.0.0.1", 8001, 1000)
print("up")
free.accept()
while True:
    full.accept()
"""
    await (await service.python(LISTEN + source)).prints("up")
    sizes = []
    began = time.monotonic()
    await service.jail.spawn(["yes"], lambda _, piece: sizes.append(len(piece)))
    first = await service.jail.connect(8000)
    waiting = asyncio.create_task(service.jail.connect(8000))
    await service.jail.pause()
    links = await asyncio.gather(*(service.jail.connect(8001) for _ in range(400)))
    assert not waiting.done()
    await service.jail.resume()
    for link in (first, *links, await waiting):
        link.close()
    assert 0 < sum(sizes) < 17e6 * (time.monotonic() - began)
    assert max(sizes) <= 64 << 10


@pytest.mark.long
async def test_cpu_time_counts_short_children_and_orphans_once(service):
    source = """
for _ in range(20):
    if not os.fork():
        if os.fork():
            os._exit(0)
        spin(0.01)
        os._exit(0)
    os.wait()
    if not os.fork():
        spin(0.01)
        os._exit(0)
    os.wait()
"""
    idle = service.jail.cpu_seconds()
    ended = asyncio.create_task((await service.python(SPIN + source)).wait())
    readings = [idle]
    while not ended.done():
        readings.append(service.jail.cpu_seconds())
        await asyncio.sleep(0.001)
    # The kernel's own sum, now that every process has been waited for.
    ticks = sum(map(int, (await service.stdout("cut -d' ' -f14-17 /proc/1/stat")).split()))
    await service.jail.close()
    readings.append(service.jail.cpu_seconds())
    assert readings == sorted(readings)
    assert idle + 0.36 <= readings[-1] <= ticks / os.sysconf("SC_CLK_TCK") + 0.04


@pytest.mark.long
async def test_cpu_time_keeps_what_it_has_seen_of_children_that_nobody_waits_for(service):
    source = """
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
for turn in range(3):
    if not (child := os.fork()):
        spin(0.1)
        print("spun", turn)
        while not os.path.exists(str(turn)):
            time.sleep(0.01)
        os._exit(0)
    while os.path.exists(f"/proc/{child}"):
        time.sleep(0.01)
"""
    idle = service.jail.cpu_seconds()
    started = await service.python(SPIN + source)
    for turn in range(3):
        await started.prints(f"spun {turn}")
        service.jail.cpu_seconds()
        (service.data / str(turn)).touch()
    await started.wait()
    assert 0.24 <= service.jail.cpu_seconds() - idle < 0.55


async def failure_of(jail) -> None:
    async with asyncio.timeout(60):
        while True:
            await jail.check()
            await asyncio.sleep(0.05)


@pytest.mark.long
async def test_the_limits_cover_memory_and_the_working_folder(new_service):
    service = await new_service(memory_bytes=64 << 20)
    await service.python("import time; held = b'x' * (80 << 20); time.sleep(600)")
    with pytest.raises(LimitReached, match="64 MiB of memory"):
        await failure_of(service.jail)
    await service.jail.close()
    service = await new_service(storage_bytes=1 << 20)
    await service.stdout("head -c 2000000 /dev/zero > large")
    with pytest.raises(LimitReached, match="more files or bytes"):
        await failure_of(service.jail)


async def test_a_dead_jail_ends_its_commands_and_says_so(service):
    started = await service.shell("echo up; sleep 600")
    await started.prints("up")
    service.jail._opened.jail._process.kill()
    assert await started.wait() == -signal.SIGKILL
    for call in (service.jail.check(), service.jail.pause(), service.start("true")):
        with pytest.raises(MachineFailure, match="ended unexpectedly"):
            await call
    await started.process.stop(1)


async def test_a_missing_python_is_named(new_service):
    with pytest.raises(MachineFailure, match=r"no Python 3\.99"):
        await new_service(python="3.99")


async def test_links_return_no_file_of_the_host(service, tmp_path):
    (secret := tmp_path / "secret").write_text("private")
    await service.stdout(
        f"ln -s {secret} a; ln -s ../secret b; ln -s .. c; ! ln /noria/passwd d && ! cat a b && rm -r ~"
    )
    found = scan(service.data, Store().version({}), EMPTY)
    assert plain_entries(found.state) == []
    links = links_of(read_attributes(found.state, found.chunks.__getitem__))
    assert links == {"a": str(secret), "b": "../secret", "c": ".."}
