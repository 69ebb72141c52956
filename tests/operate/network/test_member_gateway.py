"""A member saves its gateway's options and variables, and ignores no variable silently."""

import socket

import pytest

from noria.operate.miner.settings import unread_variables
from noria.operate.network.group import process
from noria.operate.network.group.folder import Member, load_member
from noria.operate.network.group.gateway import GATEWAY_VARIABLES, gateway_settings
from noria.primitives.errors import BadArgument
from noria.rpc.http.server import CannotListen


def test_flags_override_variables_which_override_saved_settings_but_bans_add_up(tmp_path, monkeypatch):
    monkeypatch.setenv("NORIA_GATEWAY", "0")
    monkeypatch.setenv("NORIA_GATEWAY_RATE", "5")
    saved = {"gateway_rate": 1, "gateway_domain": "apps.example.org", "gateway_block": ["old"]}
    settings = gateway_settings(saved, {"gateway_rate": 7, "gateway_block": ["new"]}, is_off=False)
    member = process.change_settings(tmp_path, Member("uni", "", settings=saved), settings, print)
    assert member.settings == saved | {"gateway": 0, "gateway_rate": 7, "gateway_block": ["old", "new"]}
    # Equal settings keep a running node running.
    assert process.change_settings(tmp_path, member, settings, print) == load_member(tmp_path) == member
    process.change_settings(tmp_path, member, gateway_settings(member.settings, {}, is_off=True), print)
    assert load_member(tmp_path).settings == {}


@pytest.mark.parametrize(
    ("variables", "flags", "is_off", "message"),
    [
        ({"NORIA_GATEWAY": "yes"}, {}, False, "NORIA_GATEWAY: gateway: 'yes' is not an integer"),
        ({}, {"gateway": 70_000}, False, "--gateway"),
        ({}, {"gateway": 0, "gateway_domain": "A B"}, False, "--gateway-domain"),
        ({}, {"gateway_rate": 0}, False, "add --gateway 8088"),
        ({}, {"gateway": 0}, True, "contradicts"),
    ],
)
def test_wrong_settings_are_refused(monkeypatch, variables, flags, is_off, message):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(BadArgument, match=message):
        gateway_settings({}, flags, is_off=is_off)


def test_a_taken_port_is_refused_unless_it_is_the_members_own():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        flags = {"gateway": taken.getsockname()[1]}
        with pytest.raises(CannotListen, match="the port is taken"):
            gateway_settings({}, flags, is_off=False)
        assert gateway_settings(flags, flags, is_off=False) == flags


def test_only_variables_that_nothing_reads_are_named(monkeypatch):
    for name in ("GATEWAY", "PASSWORD_FILE", "ORACLE_DENY", "WALLET"):
        monkeypatch.setenv(f"NORIA_{name}", "1")
    assert unread_variables(GATEWAY_VARIABLES) == ""
    monkeypatch.setenv("NORIA_HOSTING", "1")
    assert "reads NORIA_HOSTING:" in unread_variables(GATEWAY_VARIABLES)
    assert "reads NORIA_HOSTING, NORIA_GATEWAY:" in unread_variables()
