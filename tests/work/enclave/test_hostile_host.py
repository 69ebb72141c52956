"""What a host gets if it changes, replays or invents requests."""

import random
import socket
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from noria.work.pool import channel as messages
from noria.work.pool.channel import HEADER, Frame
from noria.work.units.sealing import JobKey
from tests.cases import CASES
from tests.work.enclave import reference
from tests.work.enclave.host import BLOCK, CHAIN, FUEL, JOB, MINER, PATIENCE, receive, refused, script, sealed
from tests.work.modules import ECHO, place

pytestmark = pytest.mark.slow

STARTS_MAX = 3
"""How often an enclave starts one unit while it has the job key."""


def flipped(data, at):
    changed = bytearray(data)
    changed[at] ^= 0x80
    return bytes(changed)


def test_the_first_miner_and_chain_stay(host):
    first = host.quote()
    for miner, chain in ((bytes(20), CHAIN), (MINER, bytes(32))):
        with refused("other-miner"):
            host.pool.quote(miner, chain, BLOCK)
    second = host.quote()
    assert second.signer == first.signer
    assert second.seal_key != first.seal_key


def test_nothing_is_accepted_before_a_quote(host):
    with refused("key-invalid"):
        host.admit(bytes(80))
    with refused("key-missing"):
        host.run(sealed(JobKey.generate(), script()))


def test_a_wrapped_key_serves_only_its_recipient(host, key):
    for change in (
        {"job": JOB + 1},
        {"genesis_root": bytes(32)},
        {"signer": bytes(20)},
        {"program": bytes(32)},
    ):
        with refused("key-invalid"):
            host.admit(host.wrap(key, **change))
    # X25519 ignores the top bit of byte 31, but a copy with that bit must not count as a new message.
    for at in (0, 31, 32, 79):
        with refused("key-invalid"):
            host.admit(flipped(host.wrap(key), at))


def test_no_other_program_runs_with_the_key(host, key):
    other = place(host.folder, ECHO)
    with refused("program"):
        host.pool.admit(JOB, other.id, host.wrap(key, program=other.id))
    with refused("program"):
        host.pool.submit(other, sealed(key, b"secret"), FUEL, job=JOB).result(PATIENCE)


def test_parts_cannot_be_mixed_dropped_or_given_other_fuel(host, key):
    function, arguments, end = key.seal_unit([script(), b"secret"], FUEL)
    other_function = key.seal_part(script(output=6))
    other_arguments = key.seal_part(b"guess", [function])
    for parts in (
        [other_function, arguments, end],
        [function, other_arguments, end],
        [arguments, function, end],
        [function, arguments, arguments, end],
        [function, arguments, end, end],
        [function, end],
        [end],
    ):
        with refused("key-missing"):
            host.run(b"".join(parts))
    unit = function + arguments + end
    for fuel, job in ((FUEL - 1, JOB), (FUEL, JOB + 1)):
        with refused("key-missing"):
            host.run(unit, fuel, job)
    for data in (b"", function + arguments, unit[:-1], unit + b"\0", unit[:-17] + b"\0" + unit[-16:]):
        with refused("input"):
            host.run(data)
    assert host.run(unit).status == 0


def test_the_hosts_own_key_opens_no_part_of_the_requester(host, key):
    own, part = host.hire(), key.seal_part(script(b"secret"))
    with refused("input"):
        host.run(part + own.closing_part([part], FUEL))
    assert [host.output(each, script(b"fine")) for each in (key, own)] == [b"fine", b"fine"]


def test_every_byte_of_a_unit_is_authenticated(host, key):
    unit = sealed(key, script(b"secret"))
    with host.channel() as channel:
        for at in [*range(-60, 60), *range(60, len(unit), 97)]:
            channel.send(host.order(flipped(unit, at)))
            answer = receive(channel)
            assert (answer.kind, answer.third) == (messages.REFUSED, b""), at


def test_a_requester_cannot_exceed_the_limits_of_an_input(host, key):
    assert host.run(sealed(key, *[b""] * 15)).status == 0
    for unit in (
        sealed(key, *[b""] * 16),
        reference.unit(key.secret, [b"\xff" * 4096], FUEL),
        bytes(97 << 20),
    ):
        with refused("input"):
            host.run(unit)
    assert host.output(key, script(b"fine")) == b"fine"


def test_a_unit_starts_three_times_however_often_the_key_arrives(host, key):
    unit, outputs = sealed(key, script(b"secret")), set()
    for _ in range(STARTS_MAX):
        outputs.add(host.run(unit).output)
        host.hire(key)
    with refused("starts"):
        host.run(unit)
    assert len(outputs) == 1


def test_an_interrupted_run_counts_and_is_not_signed(host, key):
    unit = sealed(key, script(endless=True))
    for _ in range(STARTS_MAX):
        with host.channel() as channel:
            channel.send(host.order(unit))
            with socket.fromfd(channel.descriptor, socket.AF_INET, socket.SOCK_STREAM) as connection:
                connection.shutdown(socket.SHUT_WR)
            answer = receive(channel)
            assert answer == Frame(messages.FAILED, second=answer.second)
    with refused("starts"):
        host.run(unit)


def test_a_seal_key_lasts_two_quotes_and_a_job_key_seven(host, key):
    wrapped = host.wrap(key)
    host.quote()
    host.admit(wrapped)
    for _ in range(5):
        host.quote()
        with refused("key-invalid"):
            host.admit(wrapped)
    late = host.wrap(key)
    host.admit(late)
    assert host.output(key, script(b"sixth")) == b"sixth"
    host.quote()
    with refused("key-spent"):
        host.admit(late)
    with refused("key-missing"):
        host.output(key, script())
    assert host.output(host.hire(key), script(b"again")) == b"again"


@pytest.mark.parametrize("size", [0, 8193, None])
def test_a_failed_quote_keeps_the_published_keys(host, key, size):
    (host.folder / "quote").unlink()
    if size is not None:
        (host.folder / "quote").write_bytes(bytes(size))
    for _ in range(7):
        with refused("no-quote"):
            host.quote()
    assert host.output(key, script(b"fine")) == b"fine"
    host.admit(host.wrap(key))


def test_a_reply_has_no_plaintext_and_no_time(host, key):
    with host.channel() as channel:
        channel.send(host.order(sealed(key, script(b"the diagnosis", log=13))))
        answer = receive(channel)
    assert (answer.kind, answer.other, answer.seconds) == (messages.DONE, 0, 0)
    assert b"diagnosis" not in b"".join(answer[5:])


def test_connections_are_bounded(host):
    with ExitStack() as stack:
        *served, excess = [stack.enter_context(host.channel()) for _ in range(2 * 2 + 16 + 1)]
        assert b"too many connections" in receive(excess).second
        served[-1].send(Frame(messages.QUOTE, first=MINER, second=CHAIN, third=BLOCK))
        assert receive(served[-1]).kind == messages.QUOTE


@pytest.mark.long
def test_the_worker_survives_damaged_frames(host, key):
    source, kinds = random.Random(1), set()
    frames = [
        Frame(messages.QUOTE, first=bytes(20), second=CHAIN, third=BLOCK),
        Frame(messages.ADMIT, first=JOB.to_bytes(8), second=host.program.id, third=host.wrap(key)),
        host.order(sealed(key, script())),
    ]
    for _ in range(500 * CASES):
        data = bytearray()
        for frame in source.choices(frames, k=source.randint(1, 3)):
            data += HEADER.pack(*frame[:5], *map(len, frame[5:])) + b"".join(frame[5:])
        for _ in range(source.randint(1, 3)):
            data[source.randrange(source.choice([HEADER.size, 100, len(data)]))] = source.randrange(256)
        # The worker resets a connection whose frame it has refused to read.
        with host.connect() as connection, connection.makefile("rb") as replies, suppress(OSError):
            connection.sendall(data[: source.randrange(2 * len(data))])
            connection.shutdown(socket.SHUT_WR)
            kinds.update(replies.read()[:1])
    assert {messages.REFUSED, messages.ADMIT} <= kinds
    assert host.output(key, script(b"fine")) == b"fine"


@pytest.mark.soak
def test_a_wiped_key_is_gone_from_the_workers_memory(host, key):
    def copies():
        process, found = Path(f"/proc/{host.process.pid}"), 0
        with (process / "mem").open("rb", buffering=0) as memory:
            for span, rights, *_ in map(str.split, (process / "maps").read_text().splitlines()):
                start, end = (int(address, 16) for address in span.split("-"))
                for at in range(start, end, 1 << 22) if rights.startswith("rw") else ():
                    memory.seek(at)
                    with suppress(OSError):
                        found += memory.read(min(1 << 22, end - at)).count(key.secret[16:])
        return found

    host.output(key, script())
    assert copies() == 1
    for _ in range(7):
        host.quote()
    assert copies() == 0
