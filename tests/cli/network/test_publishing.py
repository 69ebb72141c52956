"""`noria network publish` and `sign`."""

import asyncio
import json
import time
from dataclasses import replace

import pytest

from noria.execution.spec.upgrades import Upgrade
from noria.light.genesis import genesis_root_of
from noria.network.config import TransportConfig
from noria.network.joining.file_sources import FILE_NAME, read_stored
from noria.network.joining.network_file import parse_draft, parse_network_file
from noria.network.transport import Transport, peer_id
from noria.node.storage.data_dir import save_spec
from noria.node.storage.stored_chain import StoredChain
from noria.operate.miner.folder import NODE
from noria.operate.network.group.folder import Member, save_member
from noria.operate.network.publishing import signing
from noria.operate.network.publishing.drafting import complete_seeds
from noria.operate.network.publishing.signing import NoticeTooShort, check_notice
from noria.primitives.errors import OperationError
from noria.primitives.times import DAY_SECONDS
from tests.cli.command import noria_here
from tests.network.public_files import public_chain, signed_file, signed_text, web_server

IDENTITIES = [bytes([number + 1]) * 32 for number in range(4)]
SEEDS = [f"/ip4/127.0.0.1/tcp/{number + 1}/p2p/{peer_id(seed)}" for number, seed in enumerate(IDENTITIES)]
BASE, KEYS = public_chain()
MINERS = [
    replace(miner, peer_id=peer_id(seed).encode())
    for miner, seed in zip(BASE.miners, IDENTITIES, strict=True)
]
SPEC = replace(BASE, miners=tuple(MINERS))


class Founders:
    """Four founders' folders, one file that they pass around, and a web server."""

    def __init__(self, folder, url, capsys):
        self.folders = [folder / str(number) for number in range(4)]
        self.file = folder / "network.json"
        self.url = f"{url}/network.json"
        self.capsys = capsys
        for each in self.folders:
            save_spec(each / NODE, SPEC)
            save_member(each, Member("open", "code"))

    def run(self, number, verb, *words):
        return noria_here(self.capsys, "network", verb, self.file, "--dir", self.folders[number], *words)

    def publish_first(self):
        seeds = [word for seed in SEEDS for word in ("--seed", seed)]
        return self.run(0, "publish", "--url", self.url, *seeds)

    def complete(self):
        return [self.run(number, "sign", "--yes") for number in (1, 2)][-1]

    def offer(self, **fields):
        self.file.write_bytes(signed_file(SPEC, [], **{"seeds": SEEDS, "urls": [self.url], **fields}))

    @property
    def draft(self):
        return parse_draft(self.file.read_bytes(), None)


@pytest.fixture
def pages():
    return {}


@pytest.fixture
def founders(tmp_path, monkeypatch, capsys, pages):
    monkeypatch.setattr(signing, "read_account", lambda folder: KEYS[int(folder.name)])
    with web_server(pages) as url:
        yield Founders(tmp_path, url, capsys)


def test_three_founders_publish_a_file_and_then_change_it(founders):
    assert "needs 2 more" in founders.publish_first().stdout
    assert "add --yes" in founders.run(1, "sign").stderr
    assert len(founders.draft.signatures) == 1
    root = genesis_root_of(SPEC)
    assert f"noria network use {founders.url}#0x{root.hex()}" in founders.complete().stdout
    first = parse_network_file(founders.file.read_bytes(), root)
    assert first == read_stored(founders.folders[2] / NODE / FILE_NAME)
    assert founders.publish_first().returncode == 0
    assert founders.draft == first

    founders.run(0, "publish", "--url", f"{founders.url}?new", "--contact", "mailto:a@example.org")
    assert (founders.draft.serial, founders.draft.seeds) == (2, tuple(SEEDS))
    lines = founders.run(2, "sign", "--yes").stdout.splitlines()
    assert [line for line in lines if line[0] in "+-"] == [
        f"- URL      {founders.url}",
        f"+ URL      {founders.url}?new",
        "+ contact  mailto:a@example.org",
    ]
    assert f"  seed     {SEEDS[2]} (this founder)" in lines


def test_a_founder_signs_one_text_for_each_serial_even_across_a_crash(founders, monkeypatch):
    """Attack: a founder collects signatures for two files with one serial, or for hidden content.

    Each founder records a text before it signs it, and signs only what it can show.
    """
    founders.offer(serial=5)
    write = signing.write_atomically

    def fail_on_the_file(path, data, **options):
        if path == founders.file:
            raise OSError(5, "Input/output error")
        write(path, data, **options)

    with monkeypatch.context() as patch:
        patch.setattr(signing, "write_atomically", fail_on_the_file)
        assert "cannot be written" in founders.run(1, "sign", "--yes").stderr
    for serial in (4, 5):
        founders.offer(serial=serial, contact="mailto:other@example.org")
        assert "--serial 6" in founders.run(1, "sign", "--yes").stderr
        assert not founders.draft.signatures
    founders.offer(serial=5)
    assert founders.run(1, "sign", "--yes").returncode == 0
    (founders.folders[1] / signing.RECORD).write_text("{")
    founders.offer(serial=6)
    assert "cannot tell what it has signed" in founders.run(1, "sign", "--yes").stderr


def test_three_founders_remove_the_seed_of_a_lost_one(founders):
    assert "seeds" not in founders.publish_first().stderr
    founders.complete()
    done = founders.run(2, "publish", *(word for seed in SEEDS[:3] for word in ("--seed", seed)))
    assert "only 3 seeds" in done.stderr
    for number in (0, 1):
        founders.run(number, "sign", "--yes")
    assert parse_network_file(founders.file.read_bytes(), None).seeds == tuple(SEEDS[:3])


def test_a_founder_signs_nothing_that_is_harmful_or_hidden(founders):
    for fields, reason in [
        ({"serial": 2**31 - 1}, "serial jumps"),
        ({"seeds": SEEDS[:2]}, "at least 3 nodes"),
        ({"upgrades": [Upgrade(2**39, ("future",), bytes(32))]}, "lacks the fork future"),
    ]:
        founders.offer(**fields)
        assert reason in founders.run(1, "sign", "--yes").stderr
    founders.offer()
    assert "another founder's draft" in founders.run(1, "publish", "--contact", "").stderr
    founders.file.write_bytes(signed_text(founders.draft.text.replace(b"{", b'{"hidden": 1,', 1), []))
    assert "cannot show" in founders.run(1, "sign", "--yes").stderr
    founders.file.write_bytes(signed_file(*public_chain(1)))
    assert "belongs to another chain" in founders.run(1, "sign", "--yes").stderr
    assert "delete it if an earlier launch has left it" in founders.publish_first().stderr
    founders.file.write_text("my notes")
    assert founders.publish_first().returncode != 0
    assert founders.file.read_text() == "my notes"
    assert not any((folder / signing.RECORD).exists() for folder in founders.folders)


def test_an_upgrade_needs_notice_and_freezes_a_day_before(founders, pages, monkeypatch):
    founders.publish_first()
    founders.complete()
    first = founders.file.read_bytes()
    founders.run(3, "sign", "--yes")
    now = int(time.time())
    assert "too little notice" in founders.run(2, "publish", "--upgrade-at", now + 6 * DAY_SECONDS).stderr
    result = founders.run(2, "publish", "--upgrade-at", now + 8 * DAY_SECONDS, "--json")
    assert json.loads(result.stdout)["serial"] == 2
    for number in (0, 1):
        founders.run(number, "sign", "--yes")
    assert [upgrade.seconds for upgrade in founders.draft.upgrades] == [now + 8 * DAY_SECONDS]
    pages["/network.json"] = founders.file.read_bytes()

    # The fourth founder has seen only the first file, and learns of the upgrade from the web server.
    monkeypatch.setattr(time, "time", lambda: now + 7.5 * DAY_SECONDS)
    founders.offer(serial=3)
    assert "less than a day away" in founders.run(3, "sign", "--yes").stderr
    founders.file.write_bytes(first)
    assert "outdated" in founders.run(3, "sign", "--yes").stderr
    assert "less than a day away" in founders.run(3, "publish", "--cancel-upgrade").stderr
    assert founders.run(3, "publish", "--cancel-upgrade", "--halted").returncode == 0
    assert (founders.draft.serial, founders.draft.upgrades) == (3, ())


def test_notice_that_runs_out_during_the_question_prevents_the_signature(founders, monkeypatch):
    founders.publish_first()
    founders.complete()
    now = int(time.time())
    founders.run(2, "publish", "--upgrade-at", now + 8 * DAY_SECONDS)

    async def answer_days_later(*_):
        monkeypatch.setattr(time, "time", lambda: now + 3 * DAY_SECONDS)

    monkeypatch.setattr("noria.cli.network.publishing.confirm", answer_days_later)
    assert "too little notice" in founders.run(1, "sign").stderr
    assert len(founders.draft.signatures) == 1


def test_a_halted_chain_needs_no_notice_but_keeps_the_rules_of_its_blocks():
    now = 10**9
    soon, begun = (Upgrade(seconds, ("a",), bytes(32)) for seconds in (now + 60, now - 7200))
    check_notice([], [soon], now, now - 3600)
    for old, new, newest, reason in [
        ([], [soon], now - 3599, "has not halted"),
        ([begun], [soon], now - 3600, "has begun"),
        ([], [begun], now - 3600, "too little notice"),
    ]:
        with pytest.raises(NoticeTooShort, match=reason):
            check_notice(old, new, now, newest)


async def test_a_host_gets_the_peer_id_of_the_founder_that_answers(tmp_path):
    save_spec(tmp_path, SPEC)
    chain = await asyncio.to_thread(StoredChain, tmp_path)
    config = TransportConfig(network=chain.genesis_root.hex(), agent="test", listen=("/ip4/127.0.0.1/tcp/0",))
    async with await Transport.start(IDENTITIES[2], config) as founder:
        port = founder.addresses[0].split("/")[4]
        found = await complete_seeds([f"localhost:{port}"], chain, [])
        assert found == [f"/dns/localhost/tcp/{port}/p2p/{founder.peer_id}"]
    async with await Transport.start(bytes([9]) * 32, config) as stranger:
        port = stranger.addresses[0].split("/")[4]
        with pytest.raises(
            OperationError, match=f"is not a founder.*{founder.peer_id} .at /ip4/127.0.0.1/tcp/3"
        ):
            await complete_seeds([f"127.0.0.1:{port}"], chain, SEEDS)
