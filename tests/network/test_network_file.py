"""Parsing and verifying a network file."""

import dataclasses
import json
import random
import time

import pytest

from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.spec.hub_parameters import LOCAL_HUB
from noria.execution.spec.oracle_parameters import LOCAL_ORACLE
from noria.execution.spec.upgrades import Upgrade, scheduled, upgrades_of
from noria.light.genesis import genesis_root_of
from noria.network.joining.network_file import (
    FILE_BYTES_MAX,
    InvalidNetworkFile,
    NetworkFileError,
    TooFewSignatures,
    WrongGenesisRoot,
    parse_draft,
    parse_network_file,
)
from noria.primitives.keys import PrivateKey
from tests.network.public_files import PEER, SEED, public_chain, signed_file, signed_text

SPEC, KEYS = public_chain()
LATER = scheduled(SPEC, SPEC.timestamp + 1000, SPEC.timestamp)


def test_three_of_four_founders_make_a_file_valid():
    fields = {
        "serial": 7,
        "seeds": (SEED, f"/dns4/seed.example.org/tcp/30400/p2p/{PEER}", f"/ip6/::1/tcp/1/p2p/{PEER}"),
        "urls": ("https://example.org/network.json",),
        "rpc_urls": ("http://[::1]:8545",),
        "contact": "mailto:founders@example.org",
    }
    data = signed_file(LATER, KEYS[:3], **fields)
    file = parse_network_file(data, genesis_root_of(SPEC))
    assert {name: getattr(file, name) for name in fields} == fields
    assert (file.spec, file.upgrades, file.unsupported, file.data) == (LATER, upgrades_of(LATER), None, data)


def test_half_of_the_founders_are_too_few():
    data = signed_file(SPEC, KEYS[:2])
    with pytest.raises(TooFewSignatures, match=r"only 2 of the 4 founders .* 1 more"):
        parse_network_file(data, None)
    assert parse_network_file(parse_draft(data, None).signed_by(KEYS[3]).data, None).serial == 1


def test_a_stranger_cannot_make_itself_the_founder():
    own, keys = public_chain(1)
    with pytest.raises(WrongGenesisRoot):
        parse_network_file(signed_file(own, keys, serial=2), genesis_root_of(SPEC))
    with pytest.raises(InvalidNetworkFile, match="is not a founder"):
        parse_network_file(signed_file(SPEC, [*KEYS[:2], PrivateKey.generate()]), None)


def test_the_root_pins_the_founders_and_the_rules_of_genesis():
    spec = dataclasses.replace(SPEC, forks=FORKS_AT_GENESIS)
    changes = [
        {"miners": spec.miners[:3], "genesis_work": ()},
        {"miners": spec.miners[::-1]},
        {"miners": (dataclasses.replace(spec.miners[0], peer_id=b"other"), *spec.miners[1:])},
        {"simulated_enclaves": True},
        {"hub": LOCAL_HUB},
        {"oracle": LOCAL_ORACLE},
        # The fork ``science`` installs no contract, so it shows in the root only through later forks.
        *({"forks": spec.forks[:count]} for count in range(len(spec.forks)) if count != 3),
    ]
    roots = {genesis_root_of(dataclasses.replace(spec, **change)) for change in [{}, *changes]}
    assert len(roots) == len(changes) + 1


def test_one_founder_counts_once():
    data = signed_file(SPEC, KEYS[:2])
    account, signature = next(iter(json.loads(data)["signatures"].items()))
    for name in (account, "0x" + account[2:].upper(), "0x" + KEYS[3].address.hex()):
        twice = data.replace(b'{"signatures": {', f'{{"signatures": {{"{name}": "{signature}",'.encode())
        with pytest.raises(InvalidNetworkFile, match=r"appears twice|has not signed"):
            parse_network_file(twice, None)


def test_the_signatures_cover_the_exact_bytes():
    data = signed_file(SPEC, KEYS)
    with pytest.raises(InvalidNetworkFile, match="has not signed this text"):
        parse_network_file(data.replace(b'"serial": 1', b'"serial":  1'), None)
    with pytest.raises(InvalidNetworkFile, match="appears twice"):
        parse_network_file(data.replace(b'"network":', b'"network": {}, "network":'), None)


@pytest.mark.parametrize(
    "fields",
    [
        {"serial": 0},
        {"serial": 2**31},
        {"seeds": ()},
        {"seeds": (SEED, SEED)},
        {"seeds": ("/ip4/127.0.0.1/tcp/1",)},
        {"seeds": (f"/ip4/999.0.0.1/tcp/1/p2p/{PEER}",)},
        {"seeds": [f"/ip4/127.0.0.1/tcp/{port}/p2p/{PEER}" for port in range(1, 34)]},
        {"urls": [f"https://example.org/{number}" for number in range(9)]},
        {"urls": ("file:///network.json",)},
        {"urls": ("https://example.org/$(word)",)},
        {"urls": ("https://example.org/\n",)},
        {"urls": ("https://example.org/" + "a" * 300,)},
        {"rpc_urls": ("https://user:secret@example.org",)},
        {"rpc_urls": ("https://example.org:99999",)},
        {"contact": "javascript:alert(1)"},
        {"contact": "https://example.org/\x1b[2J"},
        {"contact": "https://example.org/\u202e"},
        {"contact": 'https://example.org/"><b>'},
        {"upgrades": [Upgrade(SPEC.timestamp, ("early",), bytes(32))]},
        {"upgrades": [Upgrade(SPEC.timestamp + 1, (), bytes(32))]},
        {"upgrades": [Upgrade(SPEC.timestamp + 1, ("\x1b",), bytes(32))]},
        {"upgrades": [Upgrade(SPEC.timestamp + step, ("a",), bytes(32)) for step in range(1, 66)]},
    ],
    ids=lambda fields: next(iter(fields)),
)
def test_even_the_founders_cannot_publish_a_hostile_field(fields):
    with pytest.raises(InvalidNetworkFile, match=next(iter(fields))) as caught:
        parse_network_file(signed_file(SPEC, KEYS, **fields), None)
    assert str(caught.value).isprintable()


def test_only_a_public_network_has_a_file():
    with pytest.raises(InvalidNetworkFile, match="not a public network"):
        parse_network_file(signed_file(dataclasses.replace(SPEC, extra_data=b"noria-group"), KEYS), None)


def test_an_unknown_fork_or_another_digest_is_unsupported():
    (known,) = upgrades_of(LATER)
    unknown = Upgrade(known.seconds + 1, ("future",), bytes(32))
    file = parse_network_file(signed_file(SPEC, KEYS, upgrades=[known, unknown]), None)
    assert (file.spec, file.unsupported) == (LATER, unknown)
    other = dataclasses.replace(known, digest=bytes(32))
    file = parse_network_file(signed_file(SPEC, KEYS, upgrades=[other, unknown]), None)
    assert (file.spec, file.unsupported) == (SPEC, other)


def test_costly_texts_are_refused_quickly():
    members = b",".join(b'"%x":0' % number for number in range(28_000))
    many_miners = json.loads(signed_file(SPEC, []))["network"]
    many_miners["spec"]["miners"] *= 17
    started = time.process_time()
    for data, reason in [
        (b" " * (FILE_BYTES_MAX + 1), "more than 262,144 bytes"),
        (b"[" * FILE_BYTES_MAX, "nested"),
        (b'"' + b'\\"' * 130_000, "not JSON"),
        (b"{" + members + b',"6d5f":0}', "appears twice"),
        (b"9" * 200_000, "not JSON"),
        (signed_text(json.dumps(many_miners).encode(), []), "1 to 64 genesis miners"),
    ]:
        with pytest.raises(InvalidNetworkFile, match=reason):
            parse_network_file(data, None)
    assert time.process_time() - started < 3


def test_changed_bytes_never_give_another_valid_text():
    data = signed_file(SPEC, KEYS[:3])
    text = parse_network_file(data, None).text
    draw = random.Random(1)
    for _ in range(300):
        start = draw.randrange(len(data))
        inserted = draw.choice([b"", draw.randbytes(2), b'"', b"\\ud800", b"0", b"[", b"1e999"])
        try:
            file = parse_network_file(data[:start] + inserted + data[start + draw.randrange(4) :], None)
        except NetworkFileError:
            continue
        assert file.text == text


def places(value):
    """Yield each container and key below a JSON value."""
    for name in value if isinstance(value, dict) else range(len(value)):
        yield value, name
        if isinstance(value[name], dict | list):
            yield from places(value[name])


@pytest.mark.slow
def test_any_value_in_a_signed_text_gives_a_file_or_a_named_error():
    data = signed_file(LATER, [])
    values = [None, True, -1, 0, 1, 2**63, 2**300, 1.5, "", "0x", "\x1b", "\ud800", [], [[]], {}, {"": 1}]
    draw = random.Random(2)
    refusals = []
    for _ in range(200):
        document = json.loads(data)["network"]
        container, name = draw.choice(list(places(document)))
        container[name] = draw.choice(values)
        try:
            parse_network_file(signed_text(json.dumps(document).encode(), KEYS), None)
        except NetworkFileError as error:
            refusals.append(str(error))
    assert len(refusals) > 100
    assert all(text.isprintable() and len(text) < 400 for text in refusals)
