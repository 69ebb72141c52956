"""Pages that a server compresses although the request asks for a plain one."""

import gzip
import io
import random
import time
import zlib

import pytest

from noria._core import HttpError, HttpSession
from noria.oracle.fetching.page import CONTENT_BYTES_MAX
from noria.oracle.observer import observe, replay
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.sources.document import build_source
from tests.cases import CASES
from tests.oracle.fetching.offline import OK, PRICE, broken
from tests.oracle.https import Raw, Reply

PAGE = b'{"items": [{"reputation": 4321}]}'
PACKED = gzip.compress(PAGE, mtime=0)
HEADER = PACKED[:10]
GZIP = OK + b"content-encoding: gzip\r\n"


def receive(content, encoding=b"gzip", content_bytes_max=None):
    session = HttpSession("", None)
    if content_bytes_max:
        session.allow_large(content_bytes_max)
    session.request(b"")
    head = OK + b"content-encoding: %b\r\ncontent-length: %d\r\n\r\n" % (encoding, len(content))
    return session.receive(head + content)[5]


def refusal(*arguments):
    with pytest.raises(HttpError) as caught:
        receive(*arguments)
    return caught.value.args


async def test_a_packed_page_arrives_in_every_framing(site, fetcher):
    chunks = b"".join(b"1\r\n%c\r\n" % byte for byte in PACKED) + b"0\r\n\r\n"
    for site.pages["/price"] in (
        Reply(PACKED, headers={"content-encoding": "gzip"}),
        Raw([GZIP + b"transfer-encoding: chunked\r\n\r\n" + chunks]),
        Raw([GZIP + b"\r\n", PACKED], "close"),
    ):
        assert (await fetcher.fetch(PRICE)).content == PAGE
    assert site.connections == 1
    assert {request.headers["accept-encoding"] for request in site.requests} == {"identity"}


async def test_a_reporters_record_holds_the_unpacked_page(site, fetcher):
    site.pages["/price"] = Reply(PACKED, headers={"content-encoding": "gzip"})
    rule = {"url": PRICE, "path": "$.items[0].reputation"}
    source = build_source({"title": "Reputation", "returns": "number", "decimals": 0, "get": [rule]})
    with FunctionSandbox() as sandbox:
        seen = await observe(source, b"", 1000, fetcher.fetch, sandbox)
        again = await replay(seen.record, source, b"", 1000, sandbox)
    assert (seen.number, again.number, again.pages[0].content) == (4321, 4321, PAGE)


async def test_a_packed_refusal_is_recognised(site, fetcher):
    site.pages["/price"] = Reply(gzip.compress(b"Too many requests"), 400, {"content-encoding": "gzip"})
    with broken("busy"):
        await fetcher.fetch(PRICE)


@pytest.mark.parametrize("name", [b"x-gzip", b"GZIP", b"identity, gzip", b"gzip,"])
def test_the_spellings_of_gzip(name):
    assert receive(PACKED, name) == PAGE


def test_only_the_header_decides_whether_a_page_is_unpacked():
    assert receive(PACKED, b"identity") == PACKED
    assert refusal(PAGE)[0] == "compression"


def test_the_optional_fields_of_the_header_are_skipped():
    header = HEADER[:3] + b"\x1e" + HEADER[4:] + b"\x04\x00ab\x00\x00" + b"page.json\0" + b"a comment\0"
    checksum = (zlib.crc32(header) & 0xFFFF).to_bytes(2, "little")
    assert receive(header + checksum + PACKED[10:]) == PAGE


def test_an_empty_page_may_be_packed_or_not():
    assert receive(b"") == receive(gzip.compress(b"")) == b""


@pytest.mark.parametrize(
    ("content", "encoding", "cause"),
    [
        (PACKED + b"\0", b"gzip", "further bytes after its gzip stream"),
        (PACKED + PACKED, b"gzip", "further bytes after its gzip stream"),
        (PACKED[:-8] + bytes(4) + PACKED[-4:], b"gzip", "cut or damaged"),
        (PACKED[:-4] + bytes(4), b"gzip", "cut or damaged"),
        (zlib.compress(PAGE), b"deflate", "encoding deflate, but only gzip"),
        (PAGE, b"br", "encoding br, but only gzip"),
        (PAGE, b"zstd", "encoding zstd, but only gzip"),
        (PAGE, b"utf-8", "an unknown content encoding"),
        (gzip.compress(PACKED, mtime=0), b"gzip, gzip", "more than one content encoding"),
        (PACKED, b"gzip\r\ncontent-encoding: br", "more than one content encoding"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_refusal_names_its_cause(content, encoding, cause):
    rule, message = refusal(content, encoding)
    assert rule == "compression"
    assert cause in message


def test_no_prefix_of_a_stream_gives_a_page():
    assert {refusal(PACKED[:length])[0] for length in range(1, len(PACKED))} == {"compression"}


def test_packed_and_unpacked_bytes_must_both_fit():
    largest = bytes(CONTENT_BYTES_MAX)
    assert receive(gzip.compress(largest)) == largest
    assert refusal(gzip.compress(largest + b"\0"))[0] == "size"
    assert refusal(gzip.compress(largest, compresslevel=0))[0] == "size"
    assert receive(gzip.compress(largest * 2), b"gzip", 2 * CONTENT_BYTES_MAX) == largest * 2
    assert refusal(gzip.compress(largest * 2 + b"\0"), b"gzip", 2 * CONTENT_BYTES_MAX)[0] == "size"


def test_unpacking_stops_at_the_limit():
    """Attack: a website sends a gzip bomb.

    Unpacking stops at the limit of the content, and empty blocks are cheap.
    """
    # A reader that went on would find that the end of the stream is missing.
    assert refusal(gzip.compress(bytes(4 * CONTENT_BYTES_MAX))[:-12])[0] == "size"


def test_a_page_of_empty_blocks_costs_little_processor_time():
    four_empty_blocks = bytes.fromhex("0208208000")
    packed = HEADER + four_empty_blocks * 13_000 + PACKED[10:]
    began = time.thread_time()
    assert receive(packed) == PAGE
    assert time.thread_time() - began < 0.05


def reference(packed):
    try:
        return gzip.decompress(packed)
    except (OSError, EOFError, zlib.error):
        return None


def test_pythons_gzip_agrees_on_whole_and_damaged_streams():
    source, accepted, refused = random.Random(3), 0, 0
    for _ in range(1500 * CASES):
        words = [source.randbytes(source.randint(1, 30)) for _ in range(source.randint(1, 9))]
        content = b"".join(source.choices(words, k=source.randrange(200)))
        file = io.BytesIO()
        with gzip.GzipFile(source.choice(["", "page.json"]), "wb", source.randrange(10), file, 0) as packer:
            middle = source.randint(0, len(content))
            packer.write(content[:middle])
            packer.flush()
            packer.write(content[middle:])
        packed = file.getvalue()
        assert receive(packed) == content
        at = source.randrange(len(packed))
        damaged = packed[:at] + source.randbytes(source.randrange(3)) + packed[at + source.randrange(3) :]
        try:
            unpacked = receive(damaged)
        except HttpError as error:
            refused += 1
            has_surplus = "further bytes" in error.args[1]
            # Python ignores reserved flags, the header's checksum, and zeros after the stream.
            assert reference(damaged) is None or damaged[3] & 0xE2 or has_surplus, damaged
        else:
            accepted += 1
            assert unpacked == reference(damaged), damaged
    assert min(accepted, refused) > 100
