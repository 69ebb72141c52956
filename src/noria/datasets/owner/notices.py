"""What the owner of a published data set must be told about its sample, its numbers and its people."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from noria.datasets.disclosure.column_counts import guess_people
from noria.datasets.errors import DataError
from noria.datasets.owner.private_folder import (
    NO_NUMBER_NOTICE,
    NO_SAMPLE_NOTICE,
    PrivateFolder,
    check_tables,
)
from noria.datasets.owner.rules import Rules
from noria.datasets.sample import list_files

TABLES_MAX: Final = 5
"""The most tables whose guesses a warning names."""


def sample_notice(folder: PrivateFolder) -> str | None:
    """Return what the sample of an earlier release may show, until the owner dismisses it."""
    if (folder.path / NO_SAMPLE_NOTICE).exists():
        return None
    name = folder.rules.name
    return (
        f"an earlier release published {name}. If Noria 0.4.0 invented its sample, the sample avoids the "
        "numbers and dates that few records have, so its gaps can show them, and a range's end can be one "
        "person's value. If that matters, stop sharing the .dataset file, close the data set, and publish it "
        f"under a new name with a new sample. `noria data rules {name} --dismiss-notice` ends this notice"
    )


def number_notices(folder: PrivateFolder, *, in_detail: bool = False) -> list[str]:
    """Return what the tables of an earlier release may misread, until the owner dismisses it.

    This reads all records, and refuses nothing: researchers would see a refusal, and learn of the records.
    Rows and counts come only `in_detail`, so that they stay out of a service's output.
    """
    if folder.rules.tables is None or (folder.path / NO_NUMBER_NOTICE).exists():
        return []
    try:
        findings = check_tables(folder.rules, list_files(folder.path / "data"), folder.listing().sample)
    except (DataError, OSError) as error:
        columns = "some columns"
        details = [str(error)]
    else:
        columns = ", ".join(dict.fromkeys(f"{each.column!a:.40}" for each in findings.misreadings))
        details = [each.message for each in findings.misreadings]
    if not details:
        with suppress(OSError):  # The file only saves the next command's time.
            (folder.path / NO_NUMBER_NOTICE).touch(0o600)
        return []
    name = folder.rules.name
    notice = (
        f"the tables of {name} may drop or misread values of {columns}, and are answered all the same. If "
        "that matters, close the data set, and publish it under a new name with rules for these values; the "
        f"two budgets add up. `noria data rules {name}` has the details, and with --dismiss-notice it ends "
        "this notice"
    )
    return [*details, notice] if in_detail else [notice]


def dismiss_notices(folder: PrivateFolder) -> None:
    """End `sample_notice` and `number_notices` for this data set, or raise `OSError`."""
    for name in (NO_SAMPLE_NOTICE, NO_NUMBER_NOTICE):
        (folder.path / name).touch(0o600)


def guess_warning(folder: PrivateFolder, rules: Rules) -> str | None:
    """Return whom the check of results takes for a person, if the `rules` in force make it guess."""
    if rules.person is not None or rules.smallest_group is None:
        return None
    try:
        columns = guess_people(folder.path / "data")
    except (DataError, OSError):
        return None  # The check guesses nothing here: it holds each result, and names this cause.
    if not columns:
        return None
    guesses = [
        f"in {table} each row is another person"
        if column is None
        else f"in {table} all rows with the same {column!r:.40} are one person"
        for table, column in columns.items()
    ]
    more = ", and so on" if len(guesses) > TABLES_MAX else ""
    return (
        f"{rules.name} declares no person, so the check of results guesses that "
        f"{', and '.join(guesses[:TABLES_MAX])}{more}. If that is wrong, one person's rows can pass as a "
        f"group: run `noria data rules {rules.name} --person COLUMN`, or --person false if each row is "
        "another person"
    )
