"""The host of an enclave worker, and a small program that does what its input says."""

import re
import socket
import struct
import subprocess
import time
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from noria.work.pool import channel as messages
from noria.work.pool.channel import Channel, Frame
from noria.work.pool.enclave_pool import EnclavePool, EnclaveRefused
from noria.work.pool.enclave_process import listening_port, simulated_command
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.sealing import JobKey
from tests.work.modules import LOAD, READ, STORE, command, const

MINER, CHAIN, BLOCK = b"m" * 20, b"c" * 32, b"b" * 32
JOB = 7
FUEL = 10**13
PATIENCE = 120


def _word(index):
    return const(1024 + 4 * index) + LOAD


def _write(descriptor, length):
    vector = const(0) + const(1044) + STORE + const(4) + length + STORE
    return vector + const(descriptor) + const(0) + const(1) + const(8) + b"\x10\x01\x1a"


PUPPET = command(
    READ + _word(0) + b"\x40\0\x1a" + _write(2, _word(2)) + _write(1, _word(1))
    + _word(3) + const(0) + STORE + b"\x03\x40" + _word(4) + b"\x0d\0\x0b"
)  # fmt: skip


def script(text=b"", *, grow=0, output=None, log=0, store=0, endless=False):
    """The input of `PUPPET`: grow by pages, write memory from `text` on, store a word, then perhaps loop."""
    return struct.pack("<5I", grow, len(text) if output is None else output, log, store, endless) + text


def sealed(key, *parts, fuel=FUEL):
    return b"".join(key.seal_unit(parts, fuel))


def sealed_with(key, source, data, fuel=FUEL):
    parts = [key.seal_folder(source)]
    parts.append(key.seal_part(data, parts))
    return b"".join([*parts, key.closing_part(parts, fuel)])


@contextmanager
def refused(reason):
    with pytest.raises(EnclaveRefused) as caught:
        yield caught
    assert caught.value.reason == reason


def receive(channel):
    return channel.receive(time.monotonic() + PATIENCE)


def address_bytes(host, field):
    status = Path(f"/proc/{host.process.pid}/status").read_text()
    return int(re.search(rf"{field}:\s*(\d+) kB", status)[1]) << 10


class Host:
    """A worker process with a pool. Two ordinary files stand for the quote service."""

    def __init__(self, folder, program, cache, *, units=2, command=None, more=()):
        self.folder, self.program = folder, program
        (folder / "user_report_data").touch()
        (folder / "quote").write_bytes(b"quote")
        self.command = command or simulated_command(
            folder, units, program.path, cache, *(p.path for p in more)
        )
        self.start()
        self.pool = EnclavePool(units, lambda: self.port)

    def start(self):
        self.process = subprocess.Popen(
            self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=0
        )
        line = self.process.stdout.readline()
        self.port = listening_port(line)
        assert self.port, line

    def crash(self):
        self.port = None
        self.process.kill()
        self.process.communicate()

    def close(self):
        """End the worker, which must have survived and printed nothing."""
        self.pool.close(cancel_queued=True, stop_running=True)
        try:
            printed, _ = self.process.communicate(timeout=PATIENCE)
        finally:
            self.process.kill()
        assert (self.process.returncode, printed) == (0, b"")

    def quote(self):
        self.keys = self.pool.quote(MINER, CHAIN, BLOCK)
        return self.keys

    def wrap(self, key, **changes):
        recipient = {
            "genesis_root": CHAIN,
            "job": JOB,
            "signer": self.keys.signer,
            "program": self.program.id,
        }
        return key.wrap(self.keys.seal_key, **(recipient | changes))

    def admit(self, wrapped):
        self.pool.admit(JOB, self.program.id, wrapped)

    def hire(self, key=None):
        key = key or JobKey.generate()
        self.quote()
        self.admit(self.wrap(key))
        return key

    def run(self, unit, fuel=FUEL, job=JOB):
        return self.pool.submit(self.program, unit, fuel, job=job).result(PATIENCE)

    def unit_id(self, unit, fuel=FUEL):
        return unit_id(self.program.id, blob_id(unit), fuel)

    def output(self, key, data):
        unit = sealed(key, data)
        return key.unseal_output(self.unit_id(unit), self.run(unit).output)

    def order(self, unit):
        return Frame(messages.RUN, 0, FUEL, first=self.program.id, second=JOB.to_bytes(8), third=unit)

    def connect(self):
        return socket.create_connection(("127.0.0.1", self.port), PATIENCE)

    def channel(self):
        return closing(Channel(self.connect().detach()))
