"""``--native-connect`` and ``--native-proxy``, and the node's settings that they give."""

from types import SimpleNamespace

import pytest

from noria.cli.mining.native import NativeOptions
from noria.node.config_sources import load_config
from noria.node.devnet.settings import change_settings
from noria.node.errors import InvalidConfiguration
from noria.node.services.connection_settings import connection_policy
from noria.operate.miner import machine
from noria.operate.miner.config import mine_config
from noria.operate.miner.options import MiningOptions
from noria.operate.systemd import command_unit, shows_password, unit_text
from noria.primitives.errors import BadArgument

PROXY = "http://ada:hunter2@proxy.noria.test:3128"
ENTRIES = ["*.hub.noria.test,db.noria.test:5432=127.0.0.9"]


def policy_of(settings):
    return connection_policy(settings["native_connect"], settings["native_proxy"])


def test_a_list_and_a_proxy_last_until_they_are_withdrawn(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(machine, "try_jail", lambda *_: "")
    saved = NativeOptions(native=True, native_connect=ENTRIES, native_proxy=PROXY).settings(tmp_path)
    assert policy_of(saved).allowed.pin("db.noria.test", 5432) == ("127.0.0.9", 5432)
    assert policy_of(saved).proxy.port == 3128
    printed = capsys.readouterr().err
    assert "db.noria.test:5432" in printed
    assert "hunter2" not in printed
    assert NativeOptions(native=True).settings(tmp_path, saved) == saved

    none = NativeOptions(native=True, native_connect=["none"], native_proxy="none")
    for options in none, NativeOptions(native=False):
        policy = policy_of(options.settings(tmp_path, saved))
        assert (policy.allowed.entries, policy.proxy) == ((), None)


def test_the_owner_learns_that_the_trial_jail_got_no_connections(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(machine, "try_jail", lambda *_: "root lacks CAP_NET_ADMIN")
    NativeOptions(native=True, native_connect=ENTRIES).settings(tmp_path)
    assert "CAP_NET_ADMIN" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (NativeOptions(native_connect=ENTRIES), "need --native"),
        (NativeOptions(native=False, native_proxy=PROXY), "need --native"),
        (NativeOptions(native=True, native_connect=[""]), "is empty"),
        (NativeOptions(native=True, native_connect=["*"]), "--native-connect: '.' is not a destination"),
        (NativeOptions(native=True, native_connect=["none", "a.noria.test"]), "not a destination"),
        (NativeOptions(native=True, native_proxy=PROXY.replace("http", "socks5")), "--native-proxy: .* HTTP"),
    ],
)
def test_invalid_options_are_refused(options, message, tmp_path):
    with pytest.raises(BadArgument, match=message) as caught:
        options.settings(tmp_path)
    assert "hunter2" not in str(caught.value)


def test_a_node_checks_its_settings_and_shows_no_password():
    config, settings = load_config(
        None, {"NORIA_NATIVE_CONNECT": ENTRIES[0], "NORIA_NATIVE_PROXY": PROXY}, {}
    )
    assert len(connection_policy(config.native_connect, config.native_proxy).allowed.entries) == 2
    assert "hunter2" not in f"{config!r} {settings!r}"
    with pytest.raises(InvalidConfiguration, match=r"NORIA_NATIVE_CONNECT.*not a destination"):
        load_config(None, {"NORIA_NATIVE_CONNECT": "*.test"}, {})


def test_a_miner_takes_the_proxy_from_its_variable_unless_it_names_one(tmp_path, monkeypatch):
    def proxy(**settings):
        return mine_config(tmp_path, MiningOptions(settings=settings))[0].native_proxy

    monkeypatch.setenv("NORIA_NATIVE_PROXY", PROXY)
    assert proxy(native_connect=ENTRIES) == PROXY
    assert proxy(native_connect=ENTRIES, native_proxy="none") == "none"
    assert proxy() is None


def test_a_systemd_service_keeps_the_proxy_of_the_shell(monkeypatch):
    monkeypatch.setenv("NORIA_NATIVE_PROXY", PROXY)
    units = [command_unit(name, ["--native"], is_system=False) for name in ("mine", "agent", "node")]
    for unit in [*units, unit_text("A group's node", ["noria", "network", "serve"])]:
        assert f'Environment="NORIA_NATIVE_PROXY={PROXY}"' in unit
        assert shows_password(unit)


def test_only_its_owner_reads_a_local_nodes_file_with_a_proxy(tmp_path):
    file = tmp_path / "node.toml"
    file.write_text("native = true\n")
    file.chmod(0o644)
    change_settings(SimpleNamespace(nodes=["node"], config=lambda _: file), {"native_proxy": PROXY})
    assert (PROXY in file.read_text(), file.stat().st_mode & 0o777) == (True, 0o600)
