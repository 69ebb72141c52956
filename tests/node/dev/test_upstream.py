"""The client of a forked node, against a server that is slow, limited or wrong."""

import json
import random
import threading
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from noria._core import UpstreamFailure
from noria.account.providers import endpoint
from noria.node.dev.forking import upstream
from noria.node.dev.forking.forked_state import ForkedState
from noria.node.dev.forking.upstream import UpstreamNode, UpstreamRefusal
from noria.node.dev.node import DevConfig, DevNode
from noria.primitives.errors import OperationError

BLOCK = {"number": "0x5", "hash": "0x" + "ab" * 32, "timestamp": "0x9", "gasLimit": "0x100", "gasUsed": "0x0"}


def correct(request):
    if isinstance(request, list):
        return [correct(one) for one in reversed(request)]
    results = {"eth_getBlockByNumber": BLOCK, "eth_getCode": "0x6000", "eth_getBalance": "0x007"}
    return {"id": request["id"], "result": results.get(request["method"], "0x1")}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.seen.append((self.client_address, self.path, self.headers.get("authorization"), request))
        answer = self.server.answer(request)
        with suppress(OSError):
            if callable(answer):
                self.close_connection = True
                answer(self.wfile)
                return
            status, body = answer if isinstance(answer, tuple) else (200, json.dumps(answer).encode())
            self.wfile.write(b"HTTP/1.1 %d X\r\ncontent-length: %d\r\n\r\n%b" % (status, len(body), body))

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as running:
        running.seen, running.answer, running.over = [], correct, threading.Event()
        running.origin = f"http://127.0.0.1:{running.server_port}"
        thread = threading.Thread(target=running.serve_forever, args=(0.01,))
        thread.start()
        yield running
        running.over.set()
        running.shutdown()
        thread.join()


@pytest.fixture
def node(server):
    with closing(
        UpstreamNode(f"http://user:p%40ss@127.0.0.1:{server.server_port}/secret?key=secret")
    ) as client:
        yield client


def test_an_account_takes_one_round_trip_on_a_kept_connection(server, node):
    state = ForkedState(node, None)
    before = len(server.seen)
    assert state.account(bytes(20)) == (1, (7).to_bytes(32), b"\x60\x00")
    assert len(server.seen) == before + 1
    ((_, path, login),) = {seen[:3] for seen in server.seen}
    assert (path, login, node.origin) == ("/secret?key=secret", "Basic dXNlcjpwQHNz", server.origin)


def test_a_node_without_batches_or_block_hashes(server, node):
    def limited(request):
        if isinstance(request, list) or any(isinstance(param, dict) for param in request["params"]):
            return {"id": None, "error": {"code": -32602, "message": "no"}}
        return correct(request)

    server.answer = limited
    assert ForkedState(node, 5, cache=False).account(bytes(20))[0] == 1
    assert server.seen[-1][3]["params"][1] == "0x5"


@pytest.mark.parametrize(
    "first",
    [
        (429, b"slow down"),
        (503, b""),
        (500, b""),
        (520, b"<html>"),
        lambda _: None,
        *({"id": 0, "error": {"code": code}} for code in (429, -32005, -32007, -32012, -32016)),
        {"id": 0, "error": {"code": -32000, "message": "header not found"}},
    ],
)
def test_a_passing_failure_is_retried(server, node, monkeypatch, first):
    monkeypatch.setattr(upstream, "_PAUSE_FIRST_SECONDS", 0.001)
    node.ask("eth_chainId")
    answers = [first]
    server.answer = lambda request: answers.pop() if answers else correct(request)
    assert bytes(node.ask("eth_chainId")) == b'"0x1"'


@pytest.mark.parametrize(
    "raw",
    [
        b'HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\n{"res\r\n7\r\nult":5}\r\n0\r\n\r\n',
        b'HTTP/1.0 200 OK\r\n\r\n{"result":5}',
        b'HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 12\r\n\r\n{"result":5}',
    ],
)
def test_every_framing_of_an_answer(server, node, raw):
    server.answer = lambda _: lambda stream: stream.write(raw)
    assert [bytes(node.ask("eth_chainId")) for _ in range(2)] == [b"5"] * 2


@pytest.mark.long
@pytest.mark.parametrize(
    "start", [b"", b"HTTP/1.1 200 OK\r\nx: ", b"HTTP/1.1 200 OK\r\ncontent-length: 9999\r\n\r\n"]
)
def test_a_silent_or_dripping_node_cannot_prolong_the_wait(server, start):
    def drip(stream):
        stream.write(start)
        while not server.over.wait(0.02):
            stream.write(b" " if start else b"")

    server.answer = lambda _: drip
    with (
        closing(UpstreamNode(server.origin, wait_seconds=0.2)) as node,
        pytest.raises(UpstreamFailure, match=r"gave no answer within 0\.2 s"),
    ):
        node.ask("eth_chainId")


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        ((401, b"<html>secret</html>"), "HTTP 401 and no JSON-RPC"),
        ((403, b'{"message": "bad key"}'), "HTTP 403 and no JSON-RPC"),
        ((301, b""), "HTTP 301 and no JSON-RPC"),
        ((200, b'{"result":' + b"[" * 50_000), "no JSON-RPC"),
        ((200, b" " * 200_000), "more than 100000 bytes"),
        ([], "with a list"),
        ({"error": {"code": -32000, "message": "missing \x1b[2J trie node"}}, "answers: missing"),
    ],
    ids=range(7),
)
def test_wrong_answers_are_named_without_the_key(server, node, monkeypatch, answer, words):
    monkeypatch.setattr(upstream, "ANSWER_BYTES_MAX", 100_000)
    server.answer = lambda _: answer
    with pytest.raises(UpstreamFailure, match=words) as caught:
        node.ask("eth_chainId")
    assert "secret" not in str(caught.value)
    assert str(caught.value).isprintable()
    assert isinstance(caught.value, UpstreamRefusal) == ("error" in answer)


@pytest.mark.parametrize(
    "url", ["", "ws://host/secret", "http://", "http://host:port/secret", "http://host/a secret"]
)
def test_bad_urls(url):
    with pytest.raises(UpstreamFailure, match="must look like") as caught:
        UpstreamNode(url)
    assert "secret" not in str(caught.value)


def test_a_command_gives_up_on_an_answer_that_trickles(server, monkeypatch):
    def trickle(stream):
        stream.write(b"HTTP/1.1 200 OK\r\n\r\n")
        while not server.over.wait(0.02):
            stream.write(b" ")

    monkeypatch.setattr(endpoint, "WAIT_SECONDS", 0.2)
    server.answer = lambda _: trickle
    with pytest.raises(OperationError, match="did not answer within"):
        endpoint.Endpoint(server.origin).call("eth_chainId")


@pytest.mark.long
def test_a_command_reads_an_answer_up_to_its_limit(server, monkeypatch):
    node, size = endpoint.Endpoint(f"{server.origin}/a?b"), len('{"id": 1, "result": "0x1"}')
    monkeypatch.setattr(endpoint, "MAX_ANSWER_BYTES", size)
    assert (node.quantity("eth_chainId"), server.seen[0][1]) == (1, "/a?b")
    with pytest.raises(OperationError, match=f"sent more than {size} bytes"):
        node.call("eth_getCode")


def test_a_url_as_people_type_it(server):
    with closing(UpstreamNode(f" 127.0.0.1:{server.server_port}\n")) as node:
        assert bytes(node.ask("eth_chainId")) == b'"0x1"'


@pytest.mark.long
def test_any_values_are_read_or_named_as_invalid(server):
    source, outcomes = random.Random(0), set()
    values = [None, 5, "", "0x", "0x-1", "0xzz", "0x" + "f" * 16, "0x" + "f" * 65, [], {}, "0x0"]

    def wrong(request):
        if isinstance(request, list):
            return [wrong(one) for one in request]
        answer = correct(request)
        if source.random() < 0.2:
            value = source.choice(values)
            answer["result"] = (
                BLOCK | {source.choice([*BLOCK, "baseFeePerGas"]): value}
                if answer["result"] == BLOCK
                else value
            )
        return answer

    server.answer = wrong
    for _ in range(150):
        with closing(UpstreamNode(server.origin)) as node:
            try:
                state = ForkedState(node, None)
                outcomes.add(
                    (
                        len(state.account(bytes(20))[1]),
                        len(state.slot(bytes(20), bytes(32))),
                        len(state.block_hash(1)),
                    )
                )
            except UpstreamFailure as failure:
                outcomes.add("sends an invalid" in str(failure))
    assert outcomes == {(32, 32, 32), True}


@pytest.mark.parametrize(
    ("method", "code", "message"),
    [
        ("eth_getLogs", -32005, "query returned more than 10000 results"),
        ("eth_call", 3, "execution reverted: rate limit"),
    ],
)
def test_a_lasting_refusal_is_not_repeated(server, node, method, code, message):
    server.answer = lambda _: {"id": 0, "error": {"code": code, "message": message}}
    with pytest.raises(UpstreamRefusal, match=message):
        node.ask(method)
    assert len(server.seen) == 1


@pytest.mark.parametrize(
    "batch",
    [
        lambda calls: [
            correct(calls[0]),
            *({"id": one["id"], "error": {"code": -32016}} for one in calls[1:]),
        ],
        lambda calls: correct(calls[:1]),
        lambda _: (400, b"batches are not allowed"),
        lambda _: (500, b""),
    ],
)
def test_a_batch_that_is_never_admitted_goes_call_by_call(server, node, batch):
    server.answer = lambda request: batch(request) if isinstance(request, list) else correct(request)
    assert ForkedState(node, None).account(bytes(20)) == (1, (7).to_bytes(32), b"\x60\x00")


def raw_answer(status, header):
    return lambda stream: stream.write(
        f"HTTP/1.1 {status} X\r\n{header}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n".encode()
    )


def test_a_long_ban_is_respected_and_not_called_a_lack_of_state(server, node):
    ban = raw_answer(429, "retry-after: 600")
    server.answer = lambda request: ban if request["method"] == "eth_getBalance" else correct(request)
    with pytest.raises(UpstreamFailure, match=r"^the forked node .* retry after 600 s"):
        ForkedState(node, None)
    assert len(server.seen) == 3


def test_redirects_stay_within_the_server(server, node):
    moved = raw_answer(308, "location: /new/")
    server.answer = lambda request: correct(request) if server.seen[-1][1] == "/new/" else moved
    assert bytes(node.ask("eth_chainId")) == b'"0x1"'
    other = f"https://127.0.0.1:{server.server_port}"
    for target, words in ((f"{other}/secret", f"redirects to {other}: "), ("/", "lead nowhere")):
        server.answer = lambda _, target=target: raw_answer(302, f"location: {target}")
        with pytest.raises(UpstreamFailure, match=words):
            node.ask("eth_chainId")


async def test_headers_go_only_to_their_own_server(server):
    async with DevNode(DevConfig(fork_url=server.origin, fork_headers={"Authorization": "k"})) as dev:
        assert {seen[2] for seen in server.seen} == {"k"}
        await dev.set_fork_url(f"http://localhost:{server.server_port}")
        assert server.seen[-1][2] is None


@pytest.mark.parametrize(
    ("header", "blob_fees", "opcode", "value"),
    [
        ({"mixHash": f"0x{77:064x}", "difficulty": "0x0"}, None, "44", 77),
        ({"mixHash": f"0x{77:064x}", "difficulty": "0x2"}, None, "44", 2),
        ({"miner": f"0x{88:040x}"}, None, "41", 88),
        ({"excessBlobGas": hex(10 * 3_338_477)}, None, "4a", 22_026),
        ({"excessBlobGas": hex(10 * 3_338_477)}, ["0x7", "0x8"], "4a", 7),
        ({"l1BlockNumber": "0x63"}, None, "43", 99),
        # STATICCALL of ArbSys.arbBlockNumber().
        ({"l1BlockNumber": "0x63"}, None, "63a3b1b31d5f5260205f6004601c60645afa505f51", 5),
    ],
)
async def test_a_call_sees_the_values_of_the_forked_block(server, header, blob_fees, opcode, value):
    def answer(request):
        if isinstance(request, list):
            return [answer(one) for one in request]
        code = "0xfe" if f"0x{0x64:040x}" in request["params"] else "0x"
        fees = blob_fees and {"baseFeePerBlobGas": blob_fees}
        results = {
            "eth_getBlockByNumber": BLOCK | header,
            "eth_getCode": code,
            "eth_feeHistory": fees,
            "eth_getTransactionCount": "0x0",
        }
        return {"id": request["id"], "result": results.get(request["method"], "0x1")}

    server.answer = answer
    async with DevNode(DevConfig(fork_url=server.origin, accounts=0)) as dev:
        call = json.dumps({"data": f"0x{opcode}5f5260205ff3"}).encode()
        result = dev.chain.engine.call(dev.chain.head.hash, call, gas_cap=10**6)
    assert int.from_bytes(result.output) == value
