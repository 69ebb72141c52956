"""A slow cable between two TAP devices. It needs no netem, which many kernels of virtual machines lack.

    cable.py NEAR FAR ROUND_TRIP_MS UP_MBIT DOWN_MBIT LOSS

"Up" leads from NEAR to FAR. The program ends with its standard input, and the devices end with it.
"""

import fcntl
import os
import random
import select
import struct
import sys
import time
from collections import deque
from contextlib import suppress

TUNSETIFF = 0x400454CA
TAP_WITHOUT_HEADER = 0x1002
FRAME_BYTES_MAX = 2048
QUEUE_SECONDS = 0.2
"""Like a home router, the cable queues this much traffic, and drops the rest."""
TICK_SECONDS = 0.001
"""Frames move in batches, because waking for each one would take much of a core at 100 Mbit/s."""


def create_tap(name: str) -> int:
    tap = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), TAP_WITHOUT_HEADER))
    return tap


class Strand:
    """One direction of the cable. `frames` has those on their way, each with its time of arrival."""

    def __init__(self, source: int, sink: int, delay_seconds: float, mbit: float, loss: float) -> None:
        self.frames: deque[tuple[float, bytes]] = deque()
        self._source = source
        self._sink = sink
        self._delay_seconds = delay_seconds
        self._seconds_per_byte = 8 / (mbit * 1e6)
        self._loss = loss
        self._dice = random.Random(source)
        self._free_at = 0.0

    def accept(self, now: float) -> None:
        with suppress(BlockingIOError):
            while frame := os.read(self._source, FRAME_BYTES_MAX):
                if self._free_at - now <= QUEUE_SECONDS and self._dice.random() >= self._loss:
                    self._free_at = max(self._free_at, now) + len(frame) * self._seconds_per_byte
                    self.frames.append((self._free_at + self._delay_seconds, frame))

    def deliver(self, now: float) -> None:
        while self.frames and self.frames[0][0] <= now:
            # A device refuses frames until it is up.
            with suppress(OSError):
                os.write(self._sink, self.frames.popleft()[1])


def main() -> None:
    near, far = map(create_tap, sys.argv[1:3])
    round_trip_ms, up_mbit, down_mbit, loss = map(float, sys.argv[3:])
    delay_seconds = round_trip_ms / 2_000
    up = Strand(near, far, delay_seconds, up_mbit, loss)
    down = Strand(far, near, delay_seconds, down_mbit, loss)
    print("ready", flush=True)
    while True:
        arrivals = [each.frames[0][0] for each in (up, down) if each.frames]
        seconds = max(0, min(arrivals) - time.monotonic()) if arrivals else None
        if sys.stdin in select.select([near, far, sys.stdin], [], [], seconds)[0]:
            return
        for strand in (up, down):
            strand.accept(time.monotonic())
            strand.deliver(time.monotonic())
        time.sleep(TICK_SECONDS)


if __name__ == "__main__":
    main()
