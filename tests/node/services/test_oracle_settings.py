"""The settings of a reporter, from files, flags and a local network."""

import subprocess
import sys
import tomllib

import msgspec
import pytest

from noria.cli.mining.oracle import OracleOptions
from noria.node.config_sources import load_config
from noria.node.devnet.layout import Network, NetworkError, NodeEntry
from noria.node.devnet.settings import change_settings
from noria.node.errors import InvalidConfiguration
from noria.operate.miner.settings import with_environment
from noria.operate.network.group.folder import Member
from noria.primitives.errors import BadArgument

HOST = "api.test=127.0.0.1:8443"
MINER = dict.fromkeys(("miner_keystore", "password_file", "miner_account_keystore"), "file")


def load(folder, line):
    (folder / "node.toml").write_text(f"oracle = true\n{line}\n")
    return load_config(folder / "node.toml", {}, MINER | {"miner_address": "0x" + "11" * 20})


@pytest.mark.parametrize("value", ['{"api.test" = "127.0.0.1:8443"}', f'["{HOST}"]'])
def test_hosts_are_a_table_or_a_list(tmp_path, value):
    assert load(tmp_path, f"oracle_hosts = {value}")[0].oracle_hosts == (HOST,)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('oracle_hosts = {api.test = "127.0.0.1:8443"}', "quote both sides"),
        ('oracle_hosts = ["api.test"]', "oracle_hosts: cannot map"),
        ('oracle_roots = "missing.pem"', "oracle_roots: cannot read"),
        ('oracle_proxy = "socks5://proxy.test:1"', "not an HTTP proxy"),
        ("oracle_storage_mb = 1", "out of bounds"),
        ("mine_jobs = false", "oracle: needs a miner"),
    ],
)
def test_a_bad_setting_is_named_with_its_file(tmp_path, line, message):
    with pytest.raises(InvalidConfiguration, match=f"node.toml: .*{message}"):
        load(tmp_path, line)


def test_the_proxy_is_never_shown(tmp_path):
    assert "secret" not in repr(load(tmp_path, 'oracle_proxy = "http://me:secret@proxy.test:3128"'))


def test_options_need_the_oracle_and_survive_in_a_group():
    with pytest.raises(BadArgument, match="--oracle-host applies only to a reporter"):
        OracleOptions(None, [HOST]).settings()
    member = Member("uni", "code", settings=OracleOptions(True, [HOST]).settings())
    assert msgspec.json.decode(msgspec.json.encode(member), type=Member) == member


def test_a_local_network_changes_only_the_lines_of_the_oracle(tmp_path):
    node = NodeEntry("node-1", "peer", "0x", 1, 2)
    network = Network(tmp_path, (node,))
    file, settings = network.config(node), OracleOptions(True, [HOST]).settings()
    file.write_text("# mine\npeers = 3\n")
    assert [change_settings(network, settings) for _ in range(2)] == [[node], []]
    assert tomllib.loads(file.read_text()) == {"peers": 3, "oracle": True, "oracle_hosts": [HOST]}
    change_settings(network, OracleOptions(False).settings())
    assert file.read_text() == "# mine\npeers = 3\n"
    file.write_text('[oracle_hosts]\n"api.test" = "127.0.0.1:1"\n')
    with pytest.raises(NetworkError, match="edit it"):
        change_settings(network, settings)


@pytest.mark.long
def test_a_node_without_the_oracle_loads_only_the_name_of_its_protocol():
    code = "import sys, noria.node.view, noria.rpc.server; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert {name for name in loaded if name.startswith("noria.oracle.")} == {
        "noria.oracle.panel",
        "noria.oracle.panel.protocol",
    }


def test_a_miner_obeys_the_deny_list_and_the_proxy_of_its_environment(monkeypatch):
    saved = OracleOptions(True, oracle_deny=["a.test"]).settings()
    monkeypatch.setenv("NORIA_ORACLE_DENY", "b.test, a.test,")
    monkeypatch.setenv("NORIA_ORACLE_PROXY", "http://127.0.0.1:1")
    for settings in with_environment(saved), OracleOptions(True, oracle_deny=["a.test"]).settings():
        assert settings["oracle_deny"] == ["a.test", "b.test"]
        assert settings["oracle_proxy"] == "http://127.0.0.1:1"
    assert OracleOptions(True, oracle_proxy="http://127.0.0.1:2").settings()["oracle_proxy"].endswith(":2")
    monkeypatch.setenv("NORIA_ORACLE_DENY", "not a domain")
    assert OracleOptions(None).settings() == {}
    with pytest.raises(BadArgument, match="not a domain"):
        with_environment(saved)


def test_the_deny_lists_of_a_node_add_up(tmp_path):
    (tmp_path / "node.toml").write_text('oracle_deny = ["a.test"]')
    config, _ = load_config(
        tmp_path / "node.toml", {"NORIA_ORACLE_DENY": "b.test"}, {"oracle_deny": ["c.test"]}
    )
    assert config.oracle_deny == ("a.test", "b.test", "c.test")
