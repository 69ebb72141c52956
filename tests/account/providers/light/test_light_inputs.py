"""Messages from strangers, and folders as people write them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.account.providers.light.folder import read_folder, write_folder
from noria.account.providers.local_network import NoNode
from noria.account.providers.network_access import open_access
from noria.consensus.wire import InvalidMessage
from noria.light import messages as m
from noria.network.transport import peer_id
from tests.chain.harness import fast_network

PEER = f"/ip4/127.0.0.1/tcp/1/p2p/{peer_id(bytes(32))}"
HASH, ADDRESS = bytes(32), bytes(20)
SAMPLES = (
    m.GetCall(HASH, ADDRESS, ADDRESS, b"data", HASH, [HASH]),
    m.GetLogs([ADDRESS], [None, [HASH]], 1, 2),
    m.Headers([b"header"], HASH, 1, 1),
    m.Logs([(ADDRESS, (HASH,), b"", 1, HASH)], 1),
    m.Contact([PEER]),
)
DEEP, HUGE = b"\x91" * 100_000, b"\xdd\xff\xff\xff\xff"


@given(st.sampled_from(SAMPLES), st.integers(0, 120), st.binary(max_size=6) | st.sampled_from([DEEP, HUGE]))
def test_a_damaged_message_decodes_or_is_refused(message, at, noise):
    def decode(data):
        return m.decode_query(data) if isinstance(message, m.Query) else m.decode_answer(data, type(message))

    data = m.encode_message(message)
    assert decode(data) == message
    try:
        found = decode(data[:at] + noise + data[at + 1 :])
    except InvalidMessage:
        return
    assert decode(m.encode_message(found)) == found


@pytest.fixture
def folder(tmp_path):
    write_folder(tmp_path, fast_network(tmp_path, 1).spec, [PEER])
    return tmp_path


def test_peers_may_have_comments_and_windows_line_ends(folder):
    (folder / "peers").write_bytes(f"\ufeff# ours\r\n\r\n {PEER} # first\r\n{PEER}".encode())
    assert read_folder(folder).peers == (PEER,)


def test_peers_may_have_host_names(folder):
    good = [PEER.replace("ip4/127.0.0.1", host) for host in ("dns/a.example", "dns4/localhost", "dns6/b-1.c")]
    bad = [PEER.replace("ip4/127.0.0.1", host) for host in ("dns/", "dns/a b", "dns/a\nb", "dnsaddr/a")]
    write_folder(folder, read_folder(folder).spec, [*good, *bad, good[0].replace("tcp/1", "tcp/65536")])
    assert read_folder(folder).peers == tuple(good)


@pytest.mark.parametrize(
    ("content", "cause"),
    [(b"", "names no node"), (b"\n/ip4/127.0.0.1/tcp/1", "line 2"), (b"# Zo\xeb", "not UTF-8")],
    ids=["empty", "no peer ID", "UTF-16"],
)
def test_unusable_peers_are_refused_with_the_cause(folder, content, cause):
    (folder / "peers").write_bytes(content)
    with pytest.raises(NoNode, match=cause):
        read_folder(folder)


async def test_a_command_that_needs_rpc_refuses_the_folder(folder):
    with pytest.raises(NoNode, match="name its RPC URL"):
        await open_access(str(folder), print)
