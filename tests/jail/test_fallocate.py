"""``fallocate`` sizes segments in ``/dev/shm``, and gives a hostile call no block and no page."""

import errno
import platform
from textwrap import dedent

import pytest

from noria.jail import seccomp
from noria.jail.worker import SECCOMP
from noria.work.units.receipts import Status

pytestmark = pytest.mark.slow
MIB = 1 << 20
PRELUDE = """
import ctypes, fcntl, mmap, os, struct, threading, time
libc = ctypes.CDLL(None, use_errno=True)
def new(path):
    return os.open(path, os.O_CREAT | os.O_RDWR, 0o600)
def fallocate(file, length, mode=0, offset=0):
    return libc.fallocate(file, mode, ctypes.c_long(offset), ctypes.c_long(length)) and ctypes.get_errno()
"""


def value(bench, source):
    return bench.value(PRELUDE + dedent(source), memory_bytes=64 * MIB)


def test_a_segment_is_sized_and_shared_as_nccl_does_it(bench):
    source = """
        file = new("/dev/shm/nccl-1")
        errors = [fallocate(file, 4 << 20), fallocate(file, 1), fallocate(file, 1 << 30), fallocate(file, 0)]
        errors.append(fallocate(os.open("/dev/shm/nccl-1", os.O_RDONLY), 8 << 20))
        if not os.fork():
            mmap.mmap(new("/dev/shm/nccl-1"), 4 << 20)[-1] = 7
            os._exit(0)
        os.wait()
        os.posix_fallocate(disk := new("/tmp/a"), 0, 8192)
        result = errors, os.fstat(file).st_size, mmap.mmap(file, 0)[-1], os.fstat(disk).st_size
    """
    assert value(bench, source) == ([0, 0, errno.ENOSPC, errno.EINVAL, errno.EBADF], 4 * MIB, 7, 8192)


def test_no_mode_and_no_ioctl_takes_space_on_any_file_system(bench):
    source = """
        files = {folder: new(folder + "/a") for folder in ("/job", "/tmp", "/.home", "/dev/shm")}
        files["memfd"] = libc.memfd_create(b"a", 0)
        granted = []
        for name, file in files.items():
            granted += [(name, mode) for mode in range(256) if not fallocate(file, 100 << 20, mode)]
            for request in (40, 42, 57):
                span = struct.pack("hhqq24x", 0, 0, 0, 100 << 20)
                if not libc.ioctl(file, ctypes.c_ulong(1 << 32 | 0x40305800 | request), span):
                    granted.append((name, request))
        for step in range(20):
            assert not fallocate(files["/dev/shm"], 100 << 20, offset=step * (100 << 20))
        result = granted, sum(os.fstat(file).st_blocks for file in files.values())
        os.unlink("/job/a")
    """
    assert value(bench, source) == ([("/dev/shm", 0)], 0)


def test_a_swapped_descriptor_and_an_own_listener_reach_no_disk(bench):
    source = f"""
        segment, disk, done = new("/dev/shm/a"), new("/tmp/a"), threading.Event()
        swapped = os.dup(segment)
        def swap():
            while not done.is_set():
                os.dup2(disk, swapped), os.dup2(segment, swapped)
        (thread := threading.Thread(target=swap)).start()
        for _ in range(100):
            fallocate(swapped, 1 << 20)
        done.set(), thread.join()
        allow = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0x7FFF0000))
        libc.syscall({SECCOMP[platform.machine()]}, 1, 8, struct.pack("HP", 1, ctypes.addressof(allow)))
        error = ctypes.get_errno()
        links = [os.path.realpath(entry) for entry in os.scandir("/proc/self/fd")]
        result = os.fstat(disk).st_size, error, [link for link in links if "seccomp" in link]
    """
    assert value(bench, source) == (0, errno.EPERM, [])


def test_the_pages_of_a_segment_count_as_memory(bench):
    source = "assert not fallocate(file := new('/dev/shm/a'), 100 << 20)\n"
    source += "mmap.mmap(file, 0)[::4096] = bytes(25600); time.sleep(100)"
    assert bench.run(PRELUDE + source, is_python=True, memory_bytes=64 * MIB).status == Status.MEMORY_LIMIT


def test_without_a_listener_it_is_denied_everywhere(new_bench, monkeypatch):
    # The jail's first filter stands in for a container that denies the whole system call.
    monkeypatch.setitem(seccomp.DENIED, "seccomp", (*SECCOMP.values(), errno.ENOSYS))
    source = "result = {fallocate(new(path), 1 << 20) for path in ('/dev/shm/a', '/tmp/a')}"
    assert value(new_bench(), source) == {errno.EOPNOTSUPP}
