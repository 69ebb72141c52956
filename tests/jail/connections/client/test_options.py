"""The options ``connect`` and ``secrets``: their refusals, their fingerprints and their `repr`."""

import os

import pytest

from noria import LocalExecutor, NativeExecutor
from noria.client.resume.identity.fingerprint import ENV, Fingerprint, digest_of
from noria.functions.preludes.call_setup import call_setup
from noria.jail.protocol.calls import Call, pack_header
from noria.market.requester.units import Part
from noria.native.backend import NativeCalls
from noria.native.connections.option import require_narrower, user_entries
from noria.native.identity.calls import NativeIdentities
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.limits import NativeCallOptions
from noria.primitives.errors import BadArgument, InvalidOption
from tests.cli.native.folders import add_ending, opened

VALUE = "value-of-the-secret"


def native(connect=(), env=None, secrets=None):
    setup = call_setup(env, None, ()).with_variables(None, secrets)
    return NativeCalls(
        NativeCallOptions(connect=user_entries(connect)),
        ModuleTransferPolicy(),
        setup,
        None,
        None,
        None,
        False,
    )


def fingerprints(**options):
    identities = NativeIdentities(native(**options))
    return [identity.call(["x"], {})[1].digest for identity in (identities.of(abs), identities.command())]


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"connect": ["db.noria.test"], "replicas": 2}, "connect needs one replica"),
        ({"connect": ["*"]}, "is not a destination"),
        ({"connect": True}, "a destination is a string"),
        ({"connect": ["db.noria.test=127.0.0.1"]}, "only a machine's owner"),
        ({"secrets": {"KEY": VALUE}, "env": {"KEY": VALUE}}, "secrets and env both have KEY"),
        ({"secrets": {"PATH": VALUE}}, "the jail sets PATH"),
        ({"secrets": {"KEY": f"{VALUE}\0"}}, "secrets has a NUL"),
        ({"secrets": {"KEY": VALUE.encode()}}, r"secrets\['KEY'\] must be text"),
        ({"secrets": VALUE}, "secrets must be a dictionary"),
        ({"secrets": os.environ}, "secrets would show all your variables"),
        ({"secrets": {"A": VALUE * 1000}, "env": {"B": "x" * 20_000}}, "env with secrets has at most"),
    ],
)
def test_a_bad_option_is_refused_before_any_node_is_asked_and_shows_no_value(options, words):
    with pytest.raises((ValueError, TypeError), match=words) as refused:
        NativeExecutor(**options)
    assert VALUE not in str(refused.value)


@pytest.mark.parametrize("name", ["connect", "secrets"])
def test_the_sandbox_refuses_both_options(name):
    with pytest.raises(TypeError, match="needs NativeExecutor"):
        LocalExecutor(**{name: {"db.noria.test": VALUE}})


def test_a_view_may_renew_a_secret_but_not_make_it_a_plain_variable():
    calls = native(env={"MODE": "fast"}, secrets={"KEY": "old"})
    view = calls.with_options(calls.options, None, {"KEY": "new"})
    assert (view.limits.env, view.setup.secret_names) == ((("KEY", "new"), ("MODE", "fast")), {"KEY"})
    for env, secrets in ({"KEY": "x"}, None), (None, {"MODE": "x"}):
        with pytest.raises(InvalidOption, match="both have"):
            calls.with_options(calls.options, env, secrets)


def test_a_view_of_a_job_may_only_narrow_its_list():
    job = user_entries("*.noria.test")
    require_narrower(user_entries("a.noria.test"), job)
    with pytest.raises(InvalidOption, match=r"add a\.noria\.test:80 to NativeExecutor"):
        require_narrower(user_entries("a.noria.test:80"), job)


def test_a_fingerprint_covers_the_list_and_the_names_of_secrets_but_no_value():
    assert fingerprints(secrets={"KEY": "old"}) == fingerprints(secrets={"KEY": "new"})
    assert fingerprints(connect="B.noria.test,a.noria.test") == fingerprints(
        connect=["a.noria.test:443", "b.noria.test"]
    )
    different = [
        {},
        {"secrets": {"KEY": "old"}},
        {"secrets": {"OTHER": "old"}},
        {"env": {"KEY": "old"}},
        {"connect": "a.noria.test"},
        {"connect": "a.noria.test:80"},
    ]
    digests = [digest for options in different for digest in fingerprints(**options)]
    assert len(set(digests)) == len(digests)


def test_empty_options_leave_a_fingerprint_as_it_was_released():
    released = Fingerprint({ENV: digest_of((("MODE", "fast"),))})
    assert fingerprints(env={"MODE": "fast"}, connect=[], secrets={})[1] == released.digest


def test_a_header_without_a_list_keeps_the_bytes_that_unit_ids_cover():
    released = (
        b"\x86\xa5cores\x01\xacmemory_bytes\xce\x10\x00\x00\x00\xa7seconds\xcd\x0e\x10\xa5nonce\xc4\x01n"
        b"\xa7command\x91\xa4true\xa3env\x91\x92\xa1A\xa11"
    )
    assert pack_header(Call(1, 1 << 28, 3600, b"n", ("true",), env=(("A", "1"),)))[4:] == released


def test_no_repr_shows_a_secret():
    calls = native(secrets={"KEY": VALUE})
    header = pack_header(Call(1, 1 << 30, 1, b"", ("true",), env=calls.limits.env))
    assert VALUE.encode() in header
    assert VALUE not in repr([calls.limits, calls.setup, calls.options, Part(header, None)])
    assert "KEY" in repr(calls.limits)


def test_an_output_folder_keeps_the_results_of_one_list(tmp_path):
    with opened("true", folder=tmp_path / "out", options=NativeCallOptions(connect=("a.noria.test",))):
        add_ending(tmp_path / "out")
    with pytest.raises(BadArgument, match=r"from --connect a\.noria\.test:443"):
        opened("true", folder=tmp_path / "out").__enter__()


@pytest.mark.parametrize(
    ("value", "remedy"),
    [(None, "set it there"), (b"hunter2", "decode"), (1234, "use str"), ("hunter2\0", "Base64")],
)
def test_the_remedy_for_a_bad_secret_neither_garbles_nor_stores_it(value, remedy):
    with pytest.raises((TypeError, InvalidOption), match=remedy) as raised:
        NativeExecutor.local(secrets={"TOKEN": value})
    assert "hunter2" not in str(raised.value)
