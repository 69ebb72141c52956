"""The settings ``connect`` and ``proxy`` of a batch table."""

import re
import subprocess

import pytest

from noria.cluster.destinations import connect_features
from noria.cluster.jobqueue import script
from noria.cluster.jobqueue.commands import BatchFailure
from noria.cluster.jobqueue.profiles import InvalidProfile
from noria.cluster.jobqueue.variables import PROXY_VARIABLE, batch_environment
from noria.cluster.messages import Offer
from noria.cluster.miner.work import ResourceNeed
from noria.jail.connections.destinations import AllowList, parse_destinations
from noria.node.services.batch import digest_of
from noria.operate.miner.jobqueue.batch_trial import check_offer
from tests.cluster.jobqueue.tables import profile
from tests.cluster.jobqueue.world import World

PROXY = "http://lab:hunter2$x'\\y@proxy.noria.test:3128"
LISTED = {"native": True, "connect": ["*.hub.noria.test", "db.noria.test:5432=127.0.0.1"]}


def a_need(entries):
    return ResourceNeed(kind="native", connect=parse_destinations(entries))


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"connect": "hub.noria.test"}, "add `native = true`"),
        ({"native": True, "connect": ["*"]}, "`connect`: '*' is not a destination"),
        ({"native": True, "connect": [443]}, "`connect[0]`: expected `str`"),
        ({"native": True, "proxy": PROXY}, "that `connect` allows"),
        (LISTED | {"proxy": PROXY.replace("http", "socks5")}, "`proxy`: this is not an HTTP proxy"),
        (LISTED | {"proxy": PROXY.replace("$", "\n")}, "`proxy` has a control character"),
        (LISTED | {"agent_options": [f"--native-proxy={PROXY}\n"]}, "to the setting `proxy`"),
        ({"agent_options": ["--native-connect", "hub.noria.test"]}, "to the setting `connect`"),
    ],
)
def test_a_wrong_setting_is_named_without_the_password(changes, words):
    with pytest.raises(InvalidProfile, match=re.escape(words)) as raised:
        profile(**changes)
    assert "hunter2" not in str(raised.value)


def test_only_a_table_that_allows_a_call_s_destinations_submits_jobs_for_it(tmp_path):
    world = World(tmp_path)
    world.start(profile(name="closed", native=True), profile(name="open", **LISTED))
    unlisted = a_need("cdn.hub.noria.test,mail.noria.test")
    world.waiting = {a_need("cdn.hub.noria.test"): 1, unlisted: 100}
    world.run(30)
    assert world.submitted == ["open"]
    assert world.refused == {unlisted}


@pytest.mark.parametrize("change", [{"connect": "*.hub.noria.test"}, {"proxy": PROXY.replace("2", "3")}])
def test_the_password_is_in_one_private_file_until_a_changed_table_ends_the_job(tmp_path, change):
    def holders():
        return [path for path in tmp_path.rglob("*") if path.is_file() and b"hunter2" in path.read_bytes()]

    before = profile(proxy=PROXY, **LISTED)
    after = profile(**LISTED | {"proxy": PROXY} | change)
    world = World(tmp_path)
    world.waiting = {a_need("db.noria.test:5432"): 1}
    world.start(before)
    assert "hunter2" not in world.run(30) + repr(before)
    assert holders() == [world.folders["1"] / script.PROXY]
    assert holders()[0].stat().st_mode & 0o077 == 0
    world.start(after)
    world.run(1)
    assert "1" not in world.queue
    assert not holders()
    assert digest_of([before]) != digest_of([after])


def test_a_table_without_a_list_keeps_the_hash_that_earlier_versions_have_saved():
    assert digest_of([profile()]) == "15336f7d8d8d31ba0cfa32c92868bdef628daf9d544958b96438a358c7fe8892"


def test_the_agent_gets_the_list_and_the_proxy_but_no_script_or_log_shows_the_password(tmp_path):
    agent = ["sh", "-c", f'printf "%s\\n" "${PROXY_VARIABLE}" "$@" >{tmp_path}/got', "noria"]
    table = profile(command=agent, setup="set -x", proxy=PROXY, **LISTED)
    commands = script.commands(table, tmp_path, ())
    assert subprocess.run(["bash", "-c", commands], stdin=subprocess.DEVNULL).returncode != 0
    assert not (tmp_path / "got").exists()

    script.write_proxy(table, tmp_path)
    subprocess.run(["bash", "-c", commands], stdin=subprocess.DEVNULL, check=True)
    proxy, *words = (tmp_path / "got").read_text().splitlines()
    [entries] = [word.partition("=")[2] for word in words if word.startswith("--native-connect=")]
    assert proxy == PROXY
    assert AllowList.parse(entries) == AllowList.parse(LISTED["connect"])
    assert "hunter2" not in commands + (tmp_path / script.LOG).read_text() + "".join(words)


def test_the_miner_s_own_proxy_reaches_no_job(monkeypatch):
    monkeypatch.setenv(PROXY_VARIABLE, PROXY)
    assert PROXY not in batch_environment().values()


def test_the_trial_fails_if_the_agent_offers_less_than_the_table_s_list():
    table = profile(**LISTED)
    kinds = frozenset({"native"})
    check_offer(table, Offer("node", 4, 8 << 30, kinds, features=connect_features(table.connect)))
    with pytest.raises(BatchFailure, match=r"no connection to \*\.hub\.noria\.test:443"):
        check_offer(table, Offer("node", 4, 8 << 30, kinds))
