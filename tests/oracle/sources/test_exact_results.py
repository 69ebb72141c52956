"""Sources with exact results, through the real sandbox."""

import json

import pytest
from eth_abi.abi import encode

from noria.oracle.computations.authoring import function_source
from noria.oracle.extract import BAD_ARGUMENTS, BAD_RESULT, FUNCTION_FAILED, TOO_FEW_PAGES
from noria.oracle.fetching.page import FetchError
from noria.oracle.sources.checks import explain_error
from noria.oracle.sources.document import InvalidSource, parse_source
from noria.oracle.sources.file import read_source, write_source
from noria.oracle.sources.typed import authored_source
from tests.oracle.sources.making import NOW, observed

pytestmark = pytest.mark.slow
DOWN = FetchError("connection", "the site is down")
STATE = ["bool", "int256", "string"]


def with_paths(returns, pages=1, path="$.winner", tail="match", **fields):
    get = [{"url": f"https://api{index}.test/{tail}", "path": path} for index in range(pages)]
    return authored_source({"title": "Winner", "returns": returns, "get": get, **fields})


def with_function(returns, code, function="f", tail="match", **fields):
    get = [{"url": f"https://api0.test/{tail}"}]
    return authored_source(
        {"title": "Winner", "returns": returns, "get": get, "function": function, **fields}, code
    )


def winners(*values):
    return [value if value is DOWN else {"winner": value} for value in values]


def test_two_ids_give_an_error_and_a_third_page_decides(sandbox):
    source = with_paths("int256", 3)
    split = observed(source, *winners(133604, 133610, DOWN), sandbox=sandbox)
    assert split.error == FUNCTION_FAILED.encode()
    assert explain_error(source, split).startswith("the function failed: the pages disagree: page 3: ")
    assert explain_error(source, split).endswith("; page 1 has 133604; page 2 has 133610")
    decided = observed(source, *winners(133604, 133610, "133604"), sandbox=sandbox)
    assert decided.text == encode(["int256"], [133604])


@pytest.mark.parametrize(
    ("need", "values", "expected"),
    [
        (1, (1, 2), FUNCTION_FAILED),
        (2, (1, 1, 2, 2), FUNCTION_FAILED),
        (3, (1, 1, 2), FUNCTION_FAILED),
        (2, (1, True, DOWN), FUNCTION_FAILED),
        (2, (1, DOWN, DOWN), TOO_FEW_PAGES),
        (1, (0, 0, 1), 0),
        (2, (1, 1, 2, 2, 2), 2),
        (1, (None, 5), 5),
    ],
)
def test_enough_pages_must_agree_and_no_other_value_may_be_as_frequent(sandbox, need, values, expected):
    reading = observed(with_paths("int256", len(values), need=need), *winners(*values), sandbox=sandbox)
    assert (reading.error.decode() if reading.error else int.from_bytes(reading.text)) == expected


COUNTING = {
    "int256": {
        str(2**255 - 1): 2**255 - 1,
        f'"{-(2**255)}"': -(2**255),
        "9007199254740993": 9007199254740993,
        "-0": 0,
        '"007"': 7,
        '"+5"': 5,
    },
    "bool": {"false": False, "true": True},
    "string": {'""': "", '"007"': "007", r'"\ud83d\ude00"': "\U0001f600"},
}
NOT_COUNTING = {
    "int256": [
        *(
            str(2**255),
            str(-(2**255) - 1),
            "9" * 5000,
            f'"{"9" * 5000}"',
            "1e3",
            "1.0",
            "1.25",
            "true",
            "[1]",
        ),
        *('"1.0"', '"1e3"', '"1_0"', '" 1"', r'"1\n"', r'"\u0663"', '""', '1,"winner":1', "[" * 60_000),
    ],
    "bool": ["1", "0", '"true"', "null"],
    "string": ["7", "1.5", "true", r'"\ud800"'],
}


@pytest.mark.long
@pytest.mark.parametrize("kind", COUNTING)
def test_a_page_counts_only_with_exactly_the_type(sandbox, kind):
    source = with_paths(kind)
    for written, value in COUNTING[kind].items():
        reading = observed(source, f'{{"winner":{written}}}'.encode(), sandbox=sandbox)
        assert (reading.text, reading.problems) == (encode([kind], [value]), ("",)), written
    for written in NOT_COUNTING[kind]:
        reading = observed(source, f'{{"winner":{written}}}'.encode(), sandbox=sandbox)
        assert "too few pages gave a value" in reading.detail, written[:20]
        assert reading.problems != ("",), written[:20]


def test_an_error_page_does_not_count(sandbox):
    source = with_paths("int256")
    reading = observed(source, {"winner": 1}, sandbox=sandbox, status=404)
    assert explain_error(source, reading) == (
        "the function failed: too few pages gave a value: page 1: the server answered with status 404"
    )


def test_any_path_and_any_argument_reach_the_generated_code(sandbox):
    key = "\U0001f600'\"\\\n{entry}_typed"
    source = with_paths("bool", path=f"$[{json.dumps(key)}][-1]", tail="{pages}/{value}?t={time}")
    assert observed(source, {key: [0, True]}, args=b"pages=1&value=2", sandbox=sandbox).text[-1] == 1
    unknown = observed(source, {key: [True]}, args=b"pages=1&value=2&other=3", sandbox=sandbox)
    assert unknown.error == BAD_ARGUMENTS.encode()


ROW = b'{"id":133604,"name":"Leeds United","odds":1.25,"score":[3,2],"live":false}'


def padded(winner, filler, size=60_000):
    return b'{"winner":%d,"rest":[%b0]}' % (winner, (filler + b",") * (size // (len(filler) + 1)))


@pytest.mark.long
def test_five_pages_of_60_kb_fit_the_default_fuel(sandbox):
    for need, filler in ((5, ROW), (5, b"1.25"), (5, b"1e1"), (5, b"1"), (3, b'{"a":1}')):
        reading = observed(with_paths("int256", 5, need=need), *[padded(7, filler)] * 5, sandbox=sandbox)
        assert reading.text == encode(["int256"], [7]), filler


@pytest.mark.long
@pytest.mark.parametrize(
    ("fuel", "honest", "lie_bytes"),
    [
        (10**9, padded(7, ROW), 65_500),
        (10**9, padded(7, ROW), 59_900),
        (10**9, padded(7, b"{}", 30_000), 29_990),
        (2 * 10**8, padded(7, ROW, 1_000), 65_500),
    ],
    ids=["longer lies", "shorter lies", "the dearest pages", "little fuel"],
)
def test_two_lying_sites_of_five_cannot_burn_the_fuel(sandbox, fuel, honest, lie_bytes):
    """Attack: a minority of sites burns the fuel of an exact source with paths.

    The shortest pages are read first, until a majority agrees. With honest pages above 30 KB or less than the
    default fuel, liars may still cause an error, but no wrong value.
    """
    # Empty objects are the dearest content.
    pages = [padded(8, b"{}", lie_bytes)] * 2 + [honest] * 3
    reading = observed(with_paths("int256", 5, fuel=fuel), *pages, sandbox=sandbox)
    assert (reading.error, reading.text) == (None, encode(["int256"], [7]))


def test_a_function_keeps_its_parameters(sandbox):
    code = "def f(sites, time, pages, side='home'):\n    return time > 0, time, pages + side"
    source = with_function(STATE, code, tail="{match}")
    reading = observed(source, {}, args=b"match=1&pages=a", sandbox=sandbox)
    assert reading.text == encode(STATE, [True, NOW, "ahome"])
    for args in (b"match=1", b"match=1&pages=a&other=1"):
        assert observed(source, {}, args=args, sandbox=sandbox).error == BAD_ARGUMENTS.encode()
    everything = with_function("string[]", "def f(pages, **given):\n    return sorted(given)", tail="{match}")
    reading = observed(everything, {}, args=b"match=1", sandbox=sandbox)
    assert reading.text == encode(["string[]"], [["match", "time"]])


COLLIDING = """\
from __future__ import annotations
bool = bytes = int = isinstance = len = list = str = tuple = type = zip = TypeError = Any = None
_typed, _typed1, _abi_encode, call = 1, 2, 3, 4

def function(pages, depth=2):
    if depth:
        return function(pages, depth - 1)[::-1]
    return [_typed, _typed1, _abi_encode, call], []
# noria returns bool"""


def test_the_authors_names_keep_their_meanings(sandbox):
    source = with_function(["int256[]", "bytes[][]"], COLLIDING, "function")
    reading = observed(source, {}, sandbox=sandbox)
    assert reading.text == encode(["int256[]", "bytes[][]"], [[1, 2, 3, 4], []])
    assert parse_source(source.data).result_type.show(reading.text) == "([1, 2, 3, 4], [])"


@pytest.mark.parametrize(
    ("returns", "result", "explanation"),
    [
        ("int256", "True", f"{FUNCTION_FAILED}: TypeError: the result has bool where int256 is declared"),
        ("int256", "pages[0].json()", f"{FUNCTION_FAILED}: TypeError: the result has Decimal where"),
        ("int256", "2**255", f"{FUNCTION_FAILED}: ValueError: an integer of the result does not fit"),
        ("int256", "1 // 0", f"{FUNCTION_FAILED}: line 2: ZeroDivisionError"),
        ("string", r"'\ud800'", f"{FUNCTION_FAILED}: UnicodeEncodeError"),
        (STATE, "True, 1", f"{FUNCTION_FAILED}: TypeError: the result must be a tuple of 3"),
        ("string", "'x' * 961", f"{BAD_RESULT}: the text has more than 1,024 bytes"),
    ],
)
def test_a_result_that_does_not_fit_is_an_error(sandbox, returns, result, explanation):
    source = with_function(returns, f"def f(pages):\n    return {result}\n")
    assert explain_error(source, observed(source, b"1.0", sandbox=sandbox)).startswith(explanation)


@pytest.mark.parametrize(
    ("returns", "fields", "message"),
    [
        ("bool[]", {}, "write a function"),
        ("bytes", {}, "write a function"),
        (["int256"], {}, "write a function"),
        ("uint256", {}, 'must be "number", "text", a type'),
        ({"a": 1}, {}, 'must be "number", "text", a type'),
        ("int256", {"decimals": 8}, 'int256 has no "decimals"'),
        ("int256", {"need": 2}, '"need" must be'),
        ("int256", {"fuel": 0}, '"fuel" must be'),
        ("int256", {"get": [{"url": "https://api0.test/"}]}, '"path" is missing'),
        ("int256", {"get": [1]}, "page 1"),
    ],
)
def test_a_bad_file_is_refused(returns, fields, message):
    with pytest.raises(InvalidSource, match=message):
        with_paths(returns, **fields)


@pytest.mark.parametrize(
    "source",
    [
        with_paths("int256", 3, "$['a b'][-1]", decimals=0),
        with_paths("string", 3, need=3, fuel=3 * 10**8),
        with_function(["int256[]", "bytes[][]"], COLLIDING, "function", fuel=2 * 10**8),
    ],
)
def test_a_source_that_is_written_and_read_again_keeps_its_name(tmp_path, source):
    file = tmp_path / "winner.json"
    write_source(source, file)
    assert json.loads(file.read_text())["returns"] == source.result_type.returns
    assert "def _abi_encode" not in "".join(each.read_text() for each in tmp_path.iterdir())
    write_source(read_source(file), file)
    assert read_source(file).name == source.name
    # A document from the chain has lost its author's form, and is written with the generated code.
    write_source(parse_source(source.data), file)
    assert read_source(file).name == source.name


def test_names_and_records_never_change(sandbox, tmp_path):
    """Release 0.4.0 computes these names, and reproduces these answers from the records with these ids."""
    (tmp_path / "double.py").write_text("def double(mm: int) -> int:\n    return 2 * mm\n")
    computation = function_source(tmp_path / "double.py", "double", {})
    assert computation.name.hex() == "10a665461aab88f3b398b233efa645134ab04f70662361f254ce37a4e2bc36d9"
    annotated = with_function("text", "def f(pages) -> int:\n    return 1\n")
    assert annotated.name.hex() == "62530862f3a029e9b4cad9b466d890535714d5977a223afee0020b680485a16a"

    paths = with_paths("int256", 3)
    reading = observed(paths, *winners(133604, 133610, "133604"), sandbox=sandbox)
    assert paths.name.hex() == "7faf89d766deb76ee10d5f6b2c9e14179b3ae6f57a184a10df837a79dbf016f7"
    assert reading.record_id.hex() == "95af902c1252d0c8e0c120b574323e4fdcbe2c82a4fb3cebb0d205e019c5b756"
    assert reading.text == encode(["int256"], [133604])

    function = with_function(STATE, "def f(pages):\n    return True, pages[0].json()['winner'], 'won'\n")
    reading = observed(function, *winners(133604), sandbox=sandbox)
    assert function.name.hex() == "6979524a27bb099ed6280013adf001e95ea8c51a0b4340d7ef4591f8172fe0f6"
    assert reading.record_id.hex() == "e02f4bd48707937744f8d3b3124db1de397d26dfdd0ea1e20ad44a9ae0905049"
    assert reading.text == encode(STATE, [True, 133604, "won"])
