"""A network of release 0.3.0 with two jobs, a child chain, a data set and an application."""

import asyncio
import json
import shutil
from contextlib import closing

import pytest
import structlog

from noria._core import Engine
from noria.account.providers.rpc_access import RpcAccess
from noria.account.wallet import open_wallet
from noria.bindings.members import read_founders, read_retired
from noria.childchain.hub import calls as hub_calls
from noria.childchain.hub.periods import window_end
from noria.childchain.hub.views import has_defences, read_child
from noria.childchain.replica.chain import Replica
from noria.consensus.rules import chain_rules
from noria.datasets.client.buyer import Buyer
from noria.datasets.client.purchases import Purchases
from noria.datasets.hub.views import read_set
from noria.datasets.listing import read_listing
from noria.datasets.owner.private_folder import PrivateFolder
from noria.execution.dev.chain import DevChain
from noria.execution.hub_extract import HubExtract
from noria.execution.spec.forks import DEFENCES, FORKS, HANDOVER, LACKS_DEFENCES, REPAIRS
from noria.execution.system_contracts import CHAIN_HUB, CONSENSUS, GATEWAY
from noria.hosting.client.backups import Backup
from noria.hosting.host.content import Content
from noria.hosting.host.events import Record
from noria.hosting.host.store import AppStore
from noria.hosting.http_messages import HttpRequest, parse_response
from noria.hosting.hub.calls import app_id
from noria.hosting.hub.views import read_app
from noria.hosting.machine import Write, step
from noria.hosting.messages import decode
from noria.hosting.runner import Runner
from noria.node.storage.node_folder import NodeFolder
from noria.primitives.types import NOR
from tests.childchain.follower.world import PAYEE
from tests.childchain.parent import LocalParent
from tests.childchain.thief import Thief
from tests.cli.command import noria
from tests.compatibility import stored as reading
from tests.compatibility.chains.data_sets import asked_again
from tests.compatibility.networks import served_alone, unpack
from tests.execution.blocks import extend

pytestmark = pytest.mark.slow

ANSWER = {"patients": 1453, "percent": 20.7}


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    folder = unpack("state-3", tmp_path_factory.mktemp("third"))
    (folder / reading.USER / "receipts").symlink_to(folder / "receipts")
    return folder


@pytest.fixture
async def access(stored, tmp_path):
    """The chain, as a copy of the first node serves it."""
    async with served_alone(stored, tmp_path) as url, RpcAccess(url) as access:
        yield access


@pytest.fixture
def backup(stored):
    return Backup.load(
        stored / "notes.tar", open_wallet(stored / reading.USER / "wallet", create=False).address
    )


@pytest.mark.long
def test_the_whole_chain_is_executed_again(stored):
    blocks, state = reading.blocks(stored), reading.state(stored)
    height, _, state_root, _ = blocks["blocks"][-1]
    assert [height, state_root] == [state["head"][0], state["head"][2]]
    assert height >= 141


async def test_the_later_forks_change_contracts_and_none_of_their_records(stored, tmp_path):
    folder = NodeFolder(shutil.copytree(reading.node_folder(stored).path, tmp_path / "node"))
    with closing(Engine(str(folder.engine), folder.specification(None).engine_json())) as engine:
        old = engine.head
    run = noria("chain", "upgrade", "--dir", folder.path, "--at", str(old.timestamp + 60))
    assert "the forks repairs, defences, handover and keepers" in run.stdout, run.stderr
    with closing(Engine(str(folder.engine), folder.specification(None).engine_json())) as engine:
        access = reading.EngineAccess(engine)
        app = await read_app(access, app_id("notes"))
        founders = await read_founders(access)
        extend(engine, timestamp=old.timestamp + 60)
        assert await read_app(access, app.id) == app
        assert await read_founders(access) == founders
        assert await read_retired(access) == []
        replaced = FORKS[REPAIRS].contracts | FORKS[DEFENCES].contracts | FORKS[HANDOVER].contracts
        # Every block writes to Consensus.
        for address in replaced.keys() - {CONSENSUS}:
            before, after = (engine.account(block.hash, address) for block in (old, engine.head))
            assert (after.storage_root, after.balance) == (before.storage_root, before.balance)
            assert after.code_hash != before.code_hash


@pytest.mark.long
async def test_the_funded_child_crosses_the_fork_defences_and_pays_out(stored, tmp_path):
    folder = NodeFolder(shutil.copytree(reading.node_folder(stored).path, tmp_path / "node"))
    [child] = (stored / reading.USER / "children").glob("*/1")
    key = open_wallet(stored / reading.USER / "wallet", create=False).key
    with closing(Engine(str(folder.engine), folder.specification(None).engine_json())) as engine:
        old = engine.head
    noria("chain", "upgrade", "--dir", folder.path, "--at", str(old.timestamp + 60))
    spec = folder.specification(None)
    with closing(Engine(str(folder.engine), spec.engine_json())) as engine:
        async with DevChain(engine, spec, clock=lambda: old.timestamp) as chain:
            parent = LocalParent(chain)
            root = chain_rules(spec, engine.header(engine.genesis_hash)).genesis_root
            parent.access._chain.rules.genesis_root = root
            before = await read_child(parent.access, 1)
            assert not await has_defences(parent.access)
            await parent.advance(60)
            assert await has_defences(parent.access)
            assert await read_child(parent.access, 1) == before
            copy = shutil.copytree(child / "user", tmp_path / "user")
            async with await Replica.open(parent.access, 1, copy) as replica:
                await replica.sync()
                operator = Thief(replica, parent.sender(key))
                await operator.commit([operator.sign(key, GATEWAY, NOR, hub_calls.send_call(0, PAYEE))])
                history = replica.history
                await parent.pass_deadline(window_end(spec.hub, history.last_batch))
                for n in range(before.final + 1, history.last_batch.n + 1):
                    await parent.transact(key, hub_calls.finalize_call(history.batch(n)))
                [message] = replica.messages(to=PAYEE)
                proof = replica.message_proof(message.index)
                await parent.transact(key, hub_calls.claim_call(1, proof.batch.n, message, proof.path))
            assert await parent.access.balance(PAYEE) == NOR
            assert (await read_child(parent.access, 1)).locked == before.locked - NOR


@pytest.mark.long
async def test_a_node_and_a_childs_commands_warn_of_the_missing_fork(stored, tmp_path):
    with structlog.testing.capture_logs() as logged:
        async with served_alone(stored, tmp_path) as url:
            for words in (("list",), ("status", "1", "--account", "0x" + PAYEE.hex())):
                run = await asyncio.to_thread(noria, "child", *words, "--node", url)
                assert run.returncode == 0, run
                assert run.stderr.count(f"warning: {LACKS_DEFENCES}") == 1
    [line] = [each for each in logged if each["event"] == "fork_missing"]
    assert LACKS_DEFENCES in line["reason"]


def test_pruning_would_keep_all_logs_of_the_child(stored):
    folder = reading.node_folder(stored)
    with closing(Engine(str(folder.engine), folder.specification(None).engine_json())) as engine:
        last = engine.head.number
        logs = []
        for number in range(1, last + 1):
            extract = HubExtract.unpack(HubExtract.read(engine, number).pack())
            extract.verify()
            logs += extract.logs([])
        assert logs == json.loads(engine.logs_range_json(1, last, [CHAIN_HUB], [], 1_000)) != []


def test_jobs_and_receipts_fit_the_chain(stored):
    jobs = {str(number) for _, number, *_ in reading.jobs(stored)["jobs"]}
    assert jobs == set(reading.state(stored)["jobs"]) == {"1", "2"}
    assert len(reading.receipts(stored)) == 3


def test_a_node_opens_its_keys_journals_and_work(stored):
    assert len(reading.keys(stored)["accounts"]) == 4
    for read in (reading.signing_journal, reading.miner_journal, reading.blobs, reading.credited_work):
        assert read(stored)


def test_a_map_goes_on_with_the_results_of_the_job(stored):
    results = stored / "results.jsonl"
    before = results.read_bytes()
    done = noria("run", stored / "script.py", "--map", stored / "inputs.jsonl", "--output", results)
    assert "3 done before" in done.stderr
    assert results.read_bytes() == before


@pytest.mark.long
async def test_the_childs_folders_continue_on_the_main_chain(stored, access, tmp_path):
    [child] = (stored / reading.USER / "children").glob("*/1")
    heads = set()
    for folder in (child / "operator", child / "user", tmp_path / "new"):
        async with await Replica.open(access, 1, folder) as replica:
            await replica.sync()
            assert replica.fault is None
            assert replica.safe.number > 0
            heads.add(replica.safe.hash)
    assert len(heads) == 1


@pytest.fixture
def private_folder(stored, tmp_path):
    [path] = (stored / reading.USER / "datasets").glob("*/cardio")
    return PrivateFolder.open(shutil.copytree(path, tmp_path / "cardio"))


@pytest.mark.long
async def test_the_data_set_opens_with_its_answer_for_owner_and_researcher(
    stored, private_folder, access, monkeypatch
):
    folder = private_folder
    listing = read_listing(stored / "private-data" / "cardio.dataset")
    assert folder.listing() == listing
    assert listing.check(access.genesis_root, await read_set(access, folder.set)).requests == 1
    assert [entry.path for entry in folder.source().folder.entries] == ["patients.csv"]
    with closing(folder.database()) as database:
        assert len(database.approvals()) == 1
        [entry] = database.entries("answered")
        assert json.loads(database.stored(entry.outcome).result) == ANSWER
        permit = database.admit(entry.asker, entry.script, entry.arguments)
        assert (database.outcome(permit.key).review, database.decisions()) == ("released", [])
        assert database.rules_in_force(folder.rules) == folder.rules
        database.tighten(folder.rules, False, 10)
        assert database.outcome(permit.key).review == "waiting"
        assert [each.action for each in database.decisions()] == ["tightened"]
    assert PrivateFolder.open(folder.path).listing() == listing

    monkeypatch.setenv("XDG_DATA_HOME", str(stored / "home" / ".local" / "share"))
    researcher = await asyncio.to_thread(open_wallet, stored / "researcher", create=False)
    purchases = Purchases(access.genesis_root, researcher.address)
    [question] = purchases.paths()
    outcome = await Buyer(access, researcher.key, print).look(purchases.load(question))
    assert json.loads(outcome.text) == ANSWER


async def test_the_data_set_answers_unread_and_unchecked_as_its_old_rules_say(private_folder, tmp_path):
    async with asked_again(private_folder, tmp_path) as (hospital, old, new):
        assert json.loads((await hospital.reply(old)).text) == ANSWER
        assert 0 < json.loads((await hospital.reply(new)).text)["patients"] < ANSWER["patients"]
        assert [permit.arguments for permit in hospital.runs] == [{"min_age": 65}]
        assert hospital.database.stored(hospital.entry(new).outcome).checked == 0


@pytest.mark.long
async def test_the_backup_fits_the_application_on_the_chain(access, backup):
    app = await read_app(access, app_id("notes"))
    assert backup.certificate.is_confirmed
    assert backup.certificate.head.lease == app.lease
    assert set(backup.certificate.head.members) == set(app.hosts)


@pytest.mark.long
async def test_a_host_runs_the_stored_application_with_its_user(stored, backup):
    form = [(b"host", b"notes.localhost"), (b"content-type", b"application/x-www-form-urlencoded")]
    runner = Runner(1)
    [path] = reading.node_folder(stored).path.glob("apps/*.sqlite")
    with closing(AppStore(path)) as store:
        head = decode(store.record("member"), Record).confirmed.head
        assert head.roots.version == backup.version.id
        position = Content(store, list, None).position(head.roots)

        async def log_in(password):
            request = HttpRequest("notes", "POST", b"/login", form, b"name=ada&password=" + password)
            done = await step(runner, position, Write(head.time, bytes(16), request.encode()), store)
            return parse_response(done.response, "POST").status

        try:
            assert [await log_in(b"secret"), await log_in(b"wrong")] == [303, 403]
        finally:
            await runner.close()
