"""Linux's process descriptors. A Python that was built for old systems, as conda's is, lacks their calls."""

import ctypes
import os

# The numbers are the same on x86-64 and AArch64.
PIDFD_SEND_SIGNAL = 424
PIDFD_OPEN = 434


def pidfd_open(pid: int) -> int:
    return _system_call(PIDFD_OPEN, pid, 0)


def pidfd_send_signal(descriptor: int, signal: int) -> None:
    _system_call(PIDFD_SEND_SIGNAL, descriptor, signal, 0, 0)


def _system_call(*arguments: int) -> int:
    result = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
