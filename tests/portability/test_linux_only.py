"""Portable code names nothing that macOS lacks. It asks `noria.primitives.system`."""

import ast
import re
from pathlib import Path

import pytest

import noria

SOURCE = Path(noria.__file__).parent
ALLOWED = re.compile(
    r"primitives/system/|jail/(\w+\.py|mounts/|project/|salvage/|gpus/)|native/bootstrap/|enclave/|attestation/simulat"
    r"|work/(carried/|guest/|science_guest/|science_patches/|\w+_guest\.py)"
    r"|oracle/extract\.py|cli/_example-files/"
    r"|hosting/services/jail/|workflows/jail/|jail/conda/virtual\.py|native/driver/(inside|background)\.py"
)
NAMES = re.compile(
    r"sched_[gs]et\w+|posix_fa(llocate|dvise)|fdatasync|pipe2|eventfd\w*|memfd_create|pidfd_\w+|timerfd_\w+"
    r"|(get|set|list|remove)xattr|[gs]etres[ug]id|copy_file_range|splice|unshare|setns|getrandom|waitid"
    r"|O_(PATH|TMPFILE|DIRECT|NOATIME)|CLOCK_(BOOTTIME|TAI)|sigtimedwait|sigwaitinfo|SIGRTM(IN|AX)|SIGPWR"
    r"|epoll|EPOLL\w+|POLLRDHUP|prlimit|prctl|RLIMIT_(DATA|NICE|RTPRIO|MSGQUEUE)|RUSAGE_THREAD"
    r"|F_([GS]ETPIPE_SZ|[GS]ETSIG|[GS]ETLEASE)|AF_(NETLINK|PACKET|VSOCK)|SOCK_(CLOEXEC|NONBLOCK)"
    r"|SO_(PEERCRED|PASSCRED)|TCP_(KEEPIDLE|USER_TIMEOUT|QUICKACK|CORK)|MAP_POPULATE|MADV_(NO)?HUGEPAGE"
    # These exist on macOS, but mean less there, or something else.
    r"|fsync|ru_maxrss"
)
PATHS = re.compile(r"/(proc|sys|dev/shm)(/|$)|(proc|sys)/\w")
SUSPECT = re.compile(rf"{NAMES.pattern}|[\"']/?(proc|sys|dev/shm)\b")


def linux_only(source: str) -> list[str]:
    """Return the forbidden names and paths. Comments, docstrings and messages may mention them."""
    found = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(attr=name) | ast.alias(name=name) if NAMES.fullmatch(name):
                found.append(name)
            case ast.Call(func=ast.Name(id="getattr"), args=[_, ast.Constant(value=str(name)), *_]):
                found += [name] if NAMES.fullmatch(name) else []
            case ast.Constant(value=str(text) | bytes(text)):
                path = text if isinstance(text, str) else text.decode("latin-1")
                found += [path] if PATHS.match(path) else []
    return found


@pytest.mark.long
def test_only_the_system_package_and_code_for_linux_name_what_macos_lacks():
    files = {path.relative_to(SOURCE).as_posix(): path for path in SOURCE.rglob("*.py")}
    texts = {name: path.read_text() for name, path in files.items() if not ALLOWED.match(name)}
    found = {name: linux_only(text) for name, text in texts.items() if SUSPECT.search(text)}
    assert len(texts) > 1000
    assert {name: uses for name, uses in found.items() if uses} == {}


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("len(os.sched_getaffinity(0))", ["sched_getaffinity"]),
        ("from os import O_PATH", ["O_PATH"]),
        ("getattr(time, 'CLOCK_BOOTTIME', 1)", ["CLOCK_BOOTTIME"]),
        ("Path(f'/proc/{pid}/stat')", ["/proc/"]),
        ("open(b'/sys/fs/cgroup')", ["/sys/fs/cgroup"]),
        ("root / 'proc/meminfo'", ["proc/meminfo"]),
        ("os.cpu_count(), 'mount /proc', '/process', 'sys'  # os.O_PATH", []),
    ],
)
def test_the_search_finds_names_and_paths(source, found):
    assert linux_only(source) == found
    assert SUSPECT.search(source)
