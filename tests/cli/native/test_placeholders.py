"""A command's placeholders and variables do what their user means, or are refused before anything runs."""

import hashlib
import shlex
import subprocess
from pathlib import Path

import pytest

from noria.batch.inputs.errors import InputError
from noria.batch.native.lines import Line, plan_lines
from noria.native.commands.checks import CommandCheck
from noria.native.commands.variables import CommandVariables
from noria.primitives.errors import BadArgument

ODD = ["fee $5.txt", "a'b", 'a"b', "$(touch x)", "`touch x`", "a;touch x", " * ", "a\\", "a\nb", "2", "{}"]


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def plan(command: str, *lists: list[str], variables: tuple[str, ...] = ()) -> list[Line]:
    for number, items in enumerate(lists):
        Path(f"list{number}").write_text("\0".join([*items, ""]))
    names = [f"list{number}" for number in range(len(lists))]
    return plan_lines(
        shlex.split(command), names, is_null_separated=True, check=CommandCheck(variables=variables)
    )


@pytest.mark.parametrize(
    ("path", "parts"),
    [
        ("sub.dir/a.tar.gz", ("sub.dir/a.tar", "a.tar.gz", "sub.dir", "a.tar")),
        ("sub.dir/bar", ("sub.dir/bar", "bar", "sub.dir", "bar")),
        ("//a", ("//a", "a", "/", "a")),
        (".rc", ("", ".rc", ".", "")),
        ("/a/", ("/a/", "", "/", "")),
    ],
)
def test_the_parts_of_a_path_are_those_of_gnu_parallel(path: str, parts: tuple[str, ...]) -> None:
    assert plan("e {.} {/} {//} {/.} s{#}", ["first", path])[1].words == ("e", *parts, "s2")


def test_several_lists_give_their_product() -> None:
    lines = plan("e {#} {1.}x{-1/} {}", ["a.c", "b.c"], ["d/1", "d/2"])
    assert [line.words[1:] for line in lines] == [
        ("1", "ax1", "a.c", "d/1"),
        ("2", "ax2", "a.c", "d/2"),
        ("3", "bx1", "b.c", "d/1"),
        ("4", "bx2", "b.c", "d/2"),
    ]
    with pytest.raises(BadArgument, match=r"has no \{2\}"):
        plan("e {1}", ["a"], ["b"])
    with pytest.raises(InputError, match="8,000,000 calls"):
        plan("e {}", *[["a"] * 200] * 3)


def test_a_key_follows_what_decides_the_command() -> None:
    def key(command: str, *lists: list[str]) -> str:
        return plan(command, *lists)[-1].key

    stored = hashlib.sha256(b"0 a b").hexdigest()[:32]
    assert key("e {}", ["a b"]) == key("""sh -c 'e "{}"'""", ["new", "a b"]) == stored
    for code, misread in (("e {}", "a b"), ('e "{}"', "fee $5"), ("e '{}'", "it's")):
        assert key(f"sh -c {shlex.quote(code)}", [misread]) != key("e {}", [misread])
        assert key(f"sh -c {shlex.quote(code)}", ["a.txt"]) == key("e {}", ["a.txt"])
    assert key("e {.}", ["a.b"]) == key("e {.}", ["new", "a.b"])
    assert key("e {} {#}", ["a"]) != key("e {} {#}", ["new", "a"])
    assert key("e {}", ["a b"], ["c"]) != key("e {}", ["a"], ["b c"])


@pytest.mark.parametrize(
    "text",
    ["${1} ${#} ${#a} ${a%.*} ${1/a/b}", "{print $1} {n++}", "a{2} [0-9]{4} x{1,3}", "{1..3} {/a,/b} {0}"],
)
def test_braces_of_other_languages_stay(text: str) -> None:
    assert plan(f"grep '{text}' {{}}", ["a"])[0].words == ("grep", text, "a")


@pytest.mark.parametrize(
    "word", ["{%}", "{= s/a/b/ =}", "{2}", "out_{2.}", "{..}", "{+/}", "{##}", "{%.txt}", "[0-9]{1}", "a{1}"]
)
def test_an_unknown_or_ambiguous_placeholder_is_refused(word: str) -> None:
    with pytest.raises(BadArgument, match=r"is no placeholder|may be a placeholder"):
        plan(f"grep '{word}' {{}}", ["a"])


@pytest.mark.parametrize("shell", ["sh -c", "env A=1 timeout 60 /bin/bash --rcfile a -euo pipefail -c"])
@pytest.mark.parametrize(
    "code",
    [
        "printf %s {}",
        'printf %s "{}"',
        "printf %s '{}'",
        'printf %s "$(printf %s {})"',
        """: "it's" \\' # isn't\nprintf %s "`printf %s '{}'`" """,
        'a=; printf %s "$a{}"',
        "printf %s {}>out; cat out",
    ],
)
def test_a_line_arrives_in_a_shell_as_text(shell: str, code: str) -> None:
    lines = plan(f"{shell} {shlex.quote(code)}", ODD)
    assert [subprocess.check_output(line.words, text=True) for line in lines] == ODD
    assert not Path("x").exists()


@pytest.mark.parametrize(
    "code",
    ["eval echo {}", 'sh -c "echo {}"', "echo {} | sh", "echo $(({}))", "cat <<'E'\n{}\nE", "e ${a:-{}}"],
)
def test_only_an_ordinary_line_may_stand_where_quoting_cannot_protect_it(code: str) -> None:
    command = f"bash -lc {shlex.quote(code)}"
    assert plan(command, ["7"])[0].words[2] == code.replace("{}", "7")
    with pytest.raises(BadArgument, match="pass it as an argument"):
        plan(command, ["7", "$(touch x)"])


@pytest.mark.parametrize("command", ["script -qc 'wc {}' log", 'su --command="wc {}"', "any 'a={};b'"])
def test_only_an_ordinary_line_enters_a_text_that_any_program_could_run(command: str) -> None:
    assert plan(command, ["7"])[0].words == tuple(shlex.split(command.replace("{}", "7")))
    for each in command, f"sh -c {shlex.quote('echo; ' + command.replace('a={};b', 'a;{}'))}":
        with pytest.raises(BadArgument, match="pass it as an argument"):
            plan(each, ["7; touch x"])


def test_any_line_may_be_printed_or_be_a_part_of_a_name() -> None:
    assert plan("echo 'at {}'", ["a;b"])[0].words == ("echo", "at a;b")
    assert plan("any --out=dir/{}.txt", ["a b"])[0].words == ("any", "--out=dir/a b.txt")
    [line] = plan("""sh -c 'n="$(basename "{}")"; echo "$n is $(basename "{}")"'""", ["d/a;b"])
    assert subprocess.check_output(line.words) == b"a;b is a;b\n"


@pytest.mark.parametrize(
    ("code", "line"),
    [
        ("[[ {} -eq 1 ]]", "a[$(touch x)]"),
        ("n={}; echo $((n + 1))", "a[`touch x`]"),
        ("declare -a list={}", "($(touch x))"),
        ('let "a[{}]=1"', "$(touch x)"),
    ],
)
def test_a_line_that_bash_would_evaluate_is_refused(code: str, line: str) -> None:
    command = f"bash -c {shlex.quote(code)}"
    assert len(plan(command, ["1", "a [1] (fee $5)"])) == 2
    with pytest.raises(BadArgument, match="as code"):
        plan(command, [line])


def test_only_gnu_parallel_itself_gets_a_list_after_colons() -> None:
    with pytest.raises(BadArgument, match="--map FILE"):
        plan("echo {} ::: a b", ["c"])
    assert plan("parallel echo ::: {} b", ["a"])[0].words[-3:] == (":::", "a", "b")


def test_a_shell_reads_a_line_only_if_the_user_asks() -> None:
    assert plan("sh -c {}", ["echo a | wc"])[0].words == ("sh", "-c", "echo a | wc")
    for command in "sh -c 'if eval e {}; then :; fi'", "bash -c '. <(e {})'", """env -S 'sh -c "e {}"'""":
        with pytest.raises(BadArgument, match="pass it as an argument"):
            plan(command, ["a;b"])
    Path("run.sh").touch()
    assert plan("bash run.sh -c x{}", ["a b"])[0].words[-1] == "xa b"
    for command in "{}", "'echo {} | wc'":
        with pytest.raises(BadArgument, match="write -- sh -c '"):
            plan(command, ["echo a"])


@pytest.mark.parametrize(
    ("command", "line", "is_missed"),
    [
        ("sh -c 'echo {} $RATE'", "a", True),
        ("sh -c 'RATE=${RATE:-1}; echo {}'", "a", True),
        ("bash outer.sh {}", "a", True),
        ("python3 fit.py {}", "a", True),
        ("sh -c {}", "echo $RATE", True),
        ("sh -c 'echo {} $HOME $NEVER_SET'", "$RATE", False),
        ("env RATE=1 bash outer.sh {}", "a", False),
        ("sh -c 'for RATE in {}; do echo $RATE; done'", "a", False),
        ("wc notes.txt {}", "a", False),
    ],
)
def test_a_variable_that_only_the_user_has_needs_env(
    command: str, line: str, is_missed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RATE", "5")
    Path("outer.sh").write_text("source ./inner\n")
    Path("fit.py").write_text("import os; os.getenv('RATE', 1)\n")
    for name in "inner", "notes.txt":
        Path(name).write_text("echo ${RATE:-1}\n")
    assert plan(command, [line], variables=("RATE",) if is_missed else ())
    if is_missed:
        with pytest.raises(BadArgument, match="--env RATE"):
            plan(command, [line])


def test_each_value_changes_the_digest_of_the_variables() -> None:
    given = [{}, {"A": "1"}, {"A": "2"}, {"B": "1"}, {"KEY_BITS": "1024"}, {"KEY_BITS": "2048"}]
    digests = [CommandVariables.of(each).digest for each in given]
    assert (digests[0], len(set(digests))) == ("", len(given))
