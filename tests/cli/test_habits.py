"""Every command reads durations, sizes and amounts alike, and names folders and recipients alike."""

import json
import re
import shlex
from pathlib import Path

import pytest

from noria.cli.child.money import DestinationOptions
from noria.primitives.types import NOR
from tests.cli.command import assert_one_line_error, noria_here
from tests.cli.command_tree import flags, tree

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
ACCOUNT = "0x" + "11" * 20
UNIT = re.compile(r"\b((?<!Unix )(milli)?seconds|minutes|hours|days|bytes|[kmg]i?b|wei)\b", re.IGNORECASE)
KINDS = {
    "timeout|deadline|expires|every|.*time|time-limit|.*-age|.*-every": "DURATION",
    ".*memory|.*storage|size|.*size-limit": "SIZE",
    "amount|budget|bond|balance|.*fee|(max-|ask-|gas-)?price": "AMOUNT",
    "to|from": "ADDRESS",
    "miners": "N",
    "(no-)?wait": "",
}
SAMPLES = {
    "DURATION": ("2", "min", "120s"),
    "SIZE": ("1", "GiB", "1024MiB"),
    "AMOUNT": ("2", "gwei", "2gwei"),
}
SAMPLES_WITHIN_LIMITS = {"--keep-blocks": ("20", "days", "480h"), "--block-every": ("500", "ms", "0.5s")}
READ_BY_THE_LIBRARY = {"--detach", "--memory", "--gpu-memory", "--time-limit"}


def parsed(path, *words):
    return tree()[path].make_context("noria", list(words), resilient_parsing=True).params


def visible_options():
    for path, command in tree().items():
        for option in command.get_params(command.context_class(command)):
            if not option.hidden and option.opts[0].startswith("--"):
                yield path, option.opts[0], option


@pytest.mark.long
def test_every_option_keeps_the_habits():
    for path, flag, option in visible_options():
        place = f"{path} {flag}"
        kind = option.metavar.partition(" ")[0]
        for pattern, expected in KINDS.items():
            if re.fullmatch(pattern, flag[2:]) and not option.is_flag:
                assert kind == expected, place
        assert flag in ("--dir", "--output-dir") or not flag.endswith(("dir", "folder")), place
        if option.type_descriptor.annotation in (int, float) and kind not in SAMPLES and flag != "--cores":
            assert not UNIT.search(f"{flag} {kind} {option.help}"), place
        if option.metavar in SAMPLES:
            number, unit, same = SAMPLES_WITHIN_LIMITS.get(flag, SAMPLES[kind])
            arguments = ["x" for each in tree()[path].params if each.required and each.opts[0][0] != "-"]
            value = parsed(path, flag, number, unit, *arguments)[option.name]
            if isinstance(value, str):
                assert value == f"{number} {unit}", place
                assert kind == "AMOUNT" or flag in READ_BY_THE_LIBRARY, place
            else:
                assert value, place
                assert value == parsed(path, flag, same)[option.name], place


@pytest.mark.long
def test_the_manual_and_the_examples_use_the_visible_flags():
    files = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/**/*.md")]
    texts = [file.read_text() for file in files] + [each.epilog or "" for each in tree().values()]
    for line in re.findall(r"\bnoria ([a-z][^`|#;&()\n]*)", "\n".join(texts)):
        words = line.partition(" -- ")[0].split()
        if command := tree().get(" ".join(words[:2])) or tree().get(words[0]):
            assert not flags(command, hidden=True) & set(words), line


@pytest.mark.parametrize(
    ("path", "first", "second", "name", "value"),
    [
        ("job run", "--deadline 600s", "--deadline 10m", "deadline", 600),
        ("run", "--time-limit 0.5s", "--time-limit 500ms", "seconds", 0.5),
        ("send", "--timeout 60s", "--timeout=1 min", "wait_seconds", 60),
        ("child start", "shop --block-every 0", "shop --block-every 0s", "block_seconds", 0),
        ("mine", "--every 60", "--every 1min", "summary_seconds", 60),
        ("dev", "--timeout 5000", "--timeout 5s", "timeout", 5),
        ("dev", "--balance 1_000", "--balance 1000 NOR", "balance", 1000 * NOR),
        ("dev", "--base-fee 1000000000", "--base-fee 1 gwei", "base_fee", 10**9),
        ("dev", "--code-size-limit 49152", "--code-size-limit 48KiB", "code_size_limit", 49_152),
        ("node", "--job-storage-mb 7629", "--job-storage 8GB", "job_storage_mb", 7629),
        ("node", "--work-storage-mb 0", "--work-storage 0GiB", "work_storage_mb", 0),
        ("node", "--keep-blocks-days 20", "--keep-blocks 20d", "keep_blocks_days", 20),
        ("agent", "--native-storage 2", "--native-storage 2GiB", "native_storage", 2 << 30),
        ("child deposit", "3 '5 NOR'", "3 5 NOR", "amount", "5 NOR"),
        ("app top-up", "shop '5 NOR'", "shop 5 NOR", "amount", "5 NOR"),
        ("child force", "3 send A '5 NOR'", "3 send A 5 NOR", "words", ["send", "A", "5 NOR"]),
        ("deploy", "--every '1 h' job x", "--every 1 h job x", "every", ["1 h", "job"]),
    ],
)
def test_two_spellings_of_a_quantity_mean_the_same(path, first, second, name, value):
    assert parsed(path, *shlex.split(first))[name] == value
    assert parsed(path, *second.split())[name] == value


@pytest.mark.parametrize(
    ("path", "line", "name", "value"),
    [
        ("child start", "--commit-every 5 second", "child", "second"),
        ("child force", "--room 100 b raw 0x00", "child", "b"),
        ("job run", "--native reduce --time-limit 60 min", "arguments", ["min"]),
        ("job run", "--native -- pay --budget 5 NOR", "arguments", ["--budget", "5", "NOR"]),
        ("child claim", "shop --wait 17", "index", 17),
    ],
)
def test_an_argument_is_never_taken_for_part_of_an_option(path, line, name, value):
    assert parsed(path, *line.split())[name] == value


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("job run x.py --deadline 1M", "not a duration"),
        ("job run x.py --deadline 600", "not a duration"),
        ("job run x.py --deadline nan", "not a duration"),
        ("job run x.py --deadline 5ms", "at least 1 s"),
        ("run x.py --time-limit 8d", "at most 7 d"),
        ("chain compact --keep-blocks 1h", "whole days"),
        ("service print node --work-storage 1KiB", "at least 1 MiB"),
        ("service print node --work-storage 8GiBs", "not a size"),
        ("service print node --work-storage inf", "too large"),
    ],
)
def test_a_bad_quantity_names_its_flag(line, reason, capsys):
    assert_one_line_error(noria_here(capsys, *line.split()), 2, line.split()[-2], reason)


def test_a_withdrawal_tells_an_account_from_a_child():
    account = bytes.fromhex(ACCOUNT[2:])
    assert DestinationOptions(to=ACCOUNT).read(None) == (account, None)
    assert DestinationOptions(to_child="3").read(None) == (None, "3")
    assert DestinationOptions(to=ACCOUNT, to_child="till").read(None) == (account, "till")


def test_the_settings_of_a_node_without_a_miner_have_the_same_flag(tmp_path, capsys):
    shown = noria_here(capsys, "config", "show", "--dir", tmp_path, "--json")
    assert json.loads(shown.stdout)["data_dir"]["value"] == str(tmp_path)
    assert "contains no miner" in shown.stderr
