"""A miner's `node.toml` takes every setting, and keeps limits but no consent from one run to the next."""

import json
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria.execution.accounts import dev_accounts
from noria.execution.spec.chain_spec import dev_spec
from noria.node.config import NodeConfig
from noria.node.config_file import write_settings
from noria.operate.miner.folder import MineFolder
from noria.operate.network.group.creating import find_creator
from noria.operate.network.group.folder import Member, load_member, save_member
from noria.primitives.errors import BadArgument
from tests.cli.command import assert_one_line_error, noria_here
from tests.compatibility.starters import ACCOUNT, MEMBER, built_config

FILE = Path("noria-miner/node.toml")
PROXY = "http://ada:hunter2@127.0.0.1:1"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(MineFolder, "identity", lambda _: Mock(account=dev_accounts()[0]))
    with MineFolder(FILE.parent) as home:
        home.node.mkdir()
        (home.node / "chain.json").write_bytes(dev_spec([dev_accounts()[0].address], 1).to_json())
    return home.path


def test_a_restart_keeps_and_prints_the_limits_but_no_consent(capsys):
    consents = f"--hosting --oracle --native-for {ACCOUNT} --native-connect a.test --rpc-host 0.0.0.0"
    built_config(f"mine --cores 3 --hours 18-8 --oracle-proxy {PROXY} --oracle-deny a.test {consents}")
    assert "hosting = true" in capsys.readouterr().out.partition("only this run has")[2]
    again = built_config("mine")
    assert (again.job_workers, again.hours, again.rpc_host) == (3, "18-8", "127.0.0.1")
    assert not any((again.hosting, again.oracle, again.native, again.native_connect))
    printed = capsys.readouterr().out
    assert "job_workers = 3" in printed
    assert "hunter2" not in printed
    assert FILE.stat().st_mode & 0o777 == 0o600
    again = built_config("mine --native --oracle --oracle-deny b.test")
    assert (again.native_for, again.oracle_proxy, again.oracle_deny) == (
        (ACCOUNT,),
        PROXY,
        ("a.test", "b.test"),
    )


def test_a_restart_keeps_the_proxy_of_a_variable_until_that_changes(monkeypatch):
    line = "mine --native --native-connect a.test"
    for proxy in (PROXY, "http://127.0.0.1:2"):
        monkeypatch.setenv("NORIA_NATIVE_PROXY", proxy)
        built_config(line)
        monkeypatch.delenv("NORIA_NATIVE_PROXY")
        assert built_config(line).native_proxy == proxy
    monkeypatch.setenv("NORIA_NATIVE_PROXY", "")
    assert built_config(line).native_proxy == proxy


def test_a_restart_keeps_the_proxy_of_a_variable_for_a_list_in_the_file(monkeypatch):
    write_settings(FILE, {"native": True, "native_connect": ["a.test"]})
    monkeypatch.setenv("NORIA_NATIVE_PROXY", PROXY)
    built_config("mine")
    monkeypatch.delenv("NORIA_NATIVE_PROXY")
    assert built_config("mine").native_proxy == PROXY


def test_an_option_lifts_a_limit_or_withdraws_a_consent_for_good():
    FILE.write_text('job_workers = 3\nhours = "18-8"\nhosting = true\noracle = false\njury = false\n')
    assert built_config("mine").hosting
    for line in ("mine --cores 0 --hours always --no-hosting --oracle", "mine"):
        config = built_config(line)
        assert (config.job_workers, config.hours, config.hosting, config.jury) == (7, "always", False, False)
    assert not config.oracle


def test_a_restart_runs_no_jobs_on_a_machine_that_left_them_to_agents():
    built_config("mine --agents 0 --agents-only")
    assert built_config("mine").agents_only


def test_a_full_disk_stops_no_miner(monkeypatch, capsys):
    monkeypatch.setattr("noria.node.config_file.write_atomically", Mock(side_effect=OSError("disk full")))
    assert built_config("mine --cores 3").job_workers == 3
    assert "the next start will lack this run's limits" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "options", "words"),
    [
        ("data_dir = 'elsewhere'", "", "remove data_dir"),
        ("job_worker = 2", "", "did you mean 'job_workers'"),
        ("hours = '18-8'", "--agents 0", "node.toml: hours"),
        ("hosting = true", "--enclave --no-bond", "needs a bonded miner"),
    ],
)
def test_the_merged_settings_are_checked_before_any_is_saved(text, options, words, capsys):
    FILE.write_text(text)
    assert_one_line_error(noria_here(capsys, "mine", "--cores", "2", *options.split()), 2, words)
    assert FILE.read_text() == text


def test_a_new_setting_needs_only_its_field(folder, monkeypatch, capsys):
    @dataclass(frozen=True, kw_only=True)
    class Extended(NodeConfig):
        novelty: int = 0

    for module in ("config_sources", "config_file"):
        monkeypatch.setattr(f"noria.node.{module}.NodeConfig", Extended)
    FILE.write_text("novelty = 5\n")
    assert built_config(f"node --config {FILE}").novelty == 5
    for kind in (None, "group", "public"):
        if kind:
            save_member(folder, Member(**MEMBER, kind=kind))
        assert built_config(f"{'network serve' if kind else 'mine'} --dir {folder}").novelty == 5
        capsys.readouterr()
        shown = json.loads(noria_here(capsys, "config", "show", "--dir", folder, "--json").stdout)
        assert shown["novelty"] == {"value": 5, "origin": str(FILE.absolute())}


def test_a_change_keeps_the_owners_other_lines():
    rest = '# Ours\npeers = 3  # few\n[oracle_hosts]\n"a.test" = "127.0.0.1:1"'
    FILE.write_text(f'oracle_deny = [\n  "a.test",\n]\n"jury" = false\n{rest}')
    write_settings(FILE, {"oracle_deny": ["b.test"], "jury": None})
    assert FILE.read_text() == f'oracle_deny = ["b.test"]\n{rest}'


def test_a_members_options_and_its_owner_change_the_same_file(folder, capsys, monkeypatch):
    monkeypatch.setattr("noria.cli.network.group.operating.up", lambda *_, **__: None)
    (folder / "group.json").write_text(json.dumps(MEMBER | {"cores": 3, "native": {"native": True}}))
    assert (
        noria_here(capsys, "network", "up", "--dir", folder, "--no-native", "--hours", "18-8").returncode == 0
    )
    assert FILE.read_text() == 'job_workers = 3\nhours = "18-8"\n'
    assert noria_here(capsys, "network", "up", "--dir", folder, "--cores", "2").returncode == 0
    assert load_member(folder).settings["job_workers"] == 2
    FILE.write_text("")
    assert load_member(folder).settings == {}
    FILE.write_text("hours =")
    assert_one_line_error(noria_here(capsys, "network", "up", "--dir", folder), 2, "invalid TOML")
    assert noria_here(capsys, "network", "down", "--dir", folder).returncode == 0


def test_a_released_member_that_turns_its_enclave_off_drops_its_pccs(folder, capsys, monkeypatch):
    former = MEMBER | {"is_creator": True, "enclave": True, "pccs": "https://127.0.0.1:1"}
    (folder / "group.json").write_text(json.dumps(former))
    monkeypatch.setattr("noria.operate.network.group.process.start", Mock(side_effect=BadArgument("started")))
    ports = ("--host", "127.0.0.1", "--port", "0", "--rpc-port", "0")
    outcome = noria_here(capsys, "network", "create", MEMBER["name"], "--dir", folder, "--no-enclave", *ports)
    assert_one_line_error(outcome, 2, "started")
    assert load_member(folder).settings == {}


def test_a_consent_for_an_unfinished_group_does_not_pass_to_another(tmp_path):
    save_member(tmp_path, Member(**MEMBER, settings={"native": True, "job_workers": 3}))
    save_member(*find_creator(tmp_path, "other", 2, science=False))
    assert load_member(tmp_path).settings == {"job_workers": 3}
