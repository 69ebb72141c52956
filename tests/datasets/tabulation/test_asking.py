"""Tables by command and from Python, on a development chain. The test plays the owners."""

import csv
import io
import json
import sys

import pytest
from msgspec.structs import replace

from noria import BadQuestion, UnusableAnswers, Wallet, ask_table, pool_tables, try_table
from noria.datasets.hub import calls
from noria.datasets.listing import TableOffer, write_listing
from tests.cli.command import assert_one_line_error, file_with, noria_dev, noria_here
from tests.datasets.desks import PRICE, Desk
from tests.datasets.owner_desks import Owner

pytestmark = pytest.mark.slow
SAMPLE = b"sex,sbp\nF,100\nF,120\nM,150\nM,\n"
QUESTION = {"by": {"sex": ["F", "M"]}, "mean": {"sbp": [0, 200]}}


class TableOwner(Owner):
    """An owner whose second data set offers tables. `plain` is the file of its first."""

    def __init__(self, desk, name, budget):
        super().__init__(desk, name)
        self.plain = self.file
        self.file = desk.folder / f"{name}.dataset"
        offer = TableOffer("a.csv", budget, 2)
        self.listing = replace(self.listing, data_hash=b"t" * 32, sample={"a.csv": SAMPLE}, tables=offer)
        write_listing(self.file, self.listing)
        self.send(calls.publish_call(b"t" * 32, self.listing.key, PRICE, self.listing.note))


class TableStudy(Desk):
    def __init__(self, url, folder, capsys):
        super().__init__(url, folder, capsys)
        self.north = TableOwner(self, "north", 1)
        self.write('by = { sex = ["M", "F"] }\nmean = { sbp = [0, 200.0] }')

    def write(self, text):
        self.question = file_with(self.folder / "question.toml", text)

    def ask(self, *words):
        words = (self.north.file, *words, "--table", self.question, "--no-wait", *self.options)
        return noria_here(self.capsys, "data", "ask", *words)

    def call(self, files, question=QUESTION):
        return ask_table(files, question, wait=False, node=self.url, wallet=Wallet(self.asker), progress=None)


@pytest.fixture(scope="module")
def url():
    with noria_dev() as chain:
        yield chain.url


@pytest.fixture
def study(url, tmp_path, capsys):
    return TableStudy(url, tmp_path, capsys)


@pytest.mark.long
def test_a_table_is_paid_once_however_it_is_written_and_has_every_form(study):
    assert study.ask().returncode == 6
    study.north.reply("answer", b"[400000,40000,100000,50000,-1400,900]")
    done = study.ask()
    assert done.stdout.splitlines() == [
        "sex      count  95% interval  mean sbp    95% interval",
        "F          400    389 to 411     110.0  105.8 to 114.2",
        "M          100     89 to 111       150      133 to 167",
        "(other)     -1      -1 to 11         -               -",
    ]
    assert "the noise only" in done.stderr
    assert study.ask("--again").stdout == done.stdout
    assert done.stdout in study.list().stdout
    table = study.call(study.north.file)["north"]
    assert study.ask("--csv").stdout == table.to_csv()
    for printed in study.ask("--json"), study.list("--json"):
        assert json.loads(printed.stdout)["result"] == table.to_dict()
    assert study.spent() == 5


@pytest.mark.long
def test_several_owners_are_pooled_only_all_together(study):
    south = TableOwner(study, "south", 0.2)
    study.ask(south.file)
    study.north.reply("answer", b"[300000,0,0,0,0,0]")
    partial = study.ask(south.file, "--csv")
    assert (partial.returncode, partial.stdout) == (6, "")
    assert "(pooled)" not in study.ask(south.file, "--json").stdout
    south.reply("answer", b"[100000,100000,0,0,0,0]")
    pooled = pool_tables(study.call([study.north.file, south.file]))
    assert (pooled.cells[0].count, pooled.cells[0].mean) == (400, 125)
    assert sorted(pooled.epsilons.values()) == [0.1, 0.5]
    rows = list(csv.DictReader(io.StringIO(study.ask(south.file, "--csv").stdout)))
    assert [(row["data_set"], row["mean"]) for row in rows[::3]] == [
        ("north", "100.0"),
        ("south", ""),  # Too few for its own noise, but they count in the pool.
        ("(pooled)", "125.0"),
    ]
    assert json.loads(study.ask(south.file, "--json").stdout)["(pooled)"]["result"] == pooled.to_dict()
    assert pooled.describe_cells() in study.ask(south.file).stdout


@pytest.mark.long
def test_what_the_researcher_can_know_is_refused_before_any_payment(study):
    other = TableOwner(study, "south", 1)
    assert_one_line_error(study.ask(other.plain), 1, "south: the data set south offers no tables")
    for text, words in (
        ("mean = { sbp = [1, 1] }", "must rise"),
        ("mean = { SBP = [1, 2] }", "no column 'SBP'"),
        ("by = { sbp = [1, 2, 3, 4, 5, 6, 7] }", "more than the 6 cells"),
        ('by = { sex = ["f", "M"] }', "lacks 'f', and has 'F', 'M'"),
    ):
        study.write(text)
        assert_one_line_error(study.ask(), 1, words)
    with pytest.raises(BadQuestion, match="accept_unseen=True"):
        study.call(study.north.file, study.question)
    assert_one_line_error(study.ask("--csv", "--json"), 2, "--csv")
    assert study.spent() == 0
    accepted = study.ask("--accept-unseen")
    assert (accepted.returncode, "lacks 'f'" in accepted.stderr, study.spent()) == (6, True, 5)


@pytest.mark.long
def test_a_budget_that_this_account_has_spent_locks_no_money(study):
    for text in "FM":
        study.write(f'by = {{ sex = ["{text}"] }}')
        study.ask()
        study.north.reply("answer", b"[1,2]")
        assert study.ask().returncode == 0
    with pytest.raises(BadQuestion, match="all 2 tables"):
        study.call(study.north.file)
    assert (study.ask().returncode, study.spent()) == (0, 10)


@pytest.mark.long
def test_an_owners_wrong_answer_is_a_failure_and_never_a_table(study):
    study.ask()
    study.north.reply("answer", b"[1,2,3]")
    done = study.ask()
    assert_one_line_error(done, 3, "not valid")
    assert done.stdout == ""
    assert "not valid" in study.list().stdout
    with pytest.raises(UnusableAnswers, match="not valid"):
        study.call(study.north.file)


@pytest.mark.long
def test_a_trial_counts_the_sample_and_shows_the_noise_without_opendp(study, monkeypatch):
    for name in {"opendp", *(name for name in sys.modules if name.startswith("opendp."))}:
        monkeypatch.setitem(sys.modules, name, None)
    command = ("data", "try", study.north.file, "--node", study.url)
    done = noria_here(study.capsys, *command, "--table", study.question)
    for words in "not the records'", "count by up to 12 ", "100 people by up to 16.5", "allows 2 such":
        assert words in done.stderr
    assert "warning" not in done.stderr
    table = try_table(study.north.file, QUESTION, node=study.url)["north"]
    assert [(cell.count, cell.mean and round(cell.mean)) for cell in table.cells] == [
        (2, 110),
        (1, 150),
        (0, None),
    ]
    assert done.stdout == table.describe_cells() + "\n"
    assert (
        json.loads(noria_here(study.capsys, *command, "--table", study.question, "--json").stdout)
        == table.to_dict()
    )
    assert_one_line_error(noria_here(study.capsys, *command), 2, "--table FILE")
    lines = []
    doubtful = {"by": {"sex": ["f"], "sbp": [9, 27]}}, {"mean": {"sbp": [9, 27]}}
    for question in doubtful:
        try_table(study.north.file, question, node=study.url, progress=lines.append)
    for words, line in zip(("lacks 'f'", "within the edges", "would be clipped"), lines, strict=True):
        assert words in line
    for question, words in (
        ({"by": {"sbp": [100, 150]}}, ["largest 'sbp', 150, counts as (other)"]),
        ({"mean": {"sbp": [100, 149]}}, ["33% of the sample's 'sbp' are outside"]),
        ({"by": {"sbp": [100, 120]}, "mean": {"sbp": [100, 150]}}, []),
    ):
        lines.clear()
        try_table(study.north.file, question, node=study.url, progress=lines.append)
        assert all(each in line for each, line in zip(words, lines, strict=True))
