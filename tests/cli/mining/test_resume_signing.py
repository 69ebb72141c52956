"""`noria miner resume-signing`."""

import json
import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from noria.chain.validator.own_offence import OwnOffence
from noria.chain.validator.owner_word import take_word, word_file
from tests.cli.command import assert_one_line_error, noria


@pytest.mark.long
@pytest.mark.parametrize("hold", ["absence", "offence"])
def test_the_word_needs_a_yes_and_reaches_the_miner(tmp_path, hold):
    journal = tmp_path / "node" / "journal"
    journal.parent.mkdir()
    if hold == "offence":
        OwnOffence(journal).note(3)
    words = "miner", "resume-signing", "--dir", tmp_path
    assert_one_line_error(noria(*words), 2, "nothing has changed", "--yes")
    assert not word_file(journal).exists()
    with ThreadPoolExecutor() as threads:
        command = threads.submit(noria, *words, "--yes", "--json")
        while wait([command], 0.05).not_done:
            take_word(journal, 0, time.time())
    assert json.loads(command.result().stdout) == {"lifted": hold}
