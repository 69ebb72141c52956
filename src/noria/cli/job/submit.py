"""``noria job submit``."""

from __future__ import annotations

import warnings
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.run.file_options import AllowFlag, parse_allow
from noria.cli.shared.command import command
from noria.cli.shared.errors import show_warning
from noria.cli.shared.node_access import NodeOption, comma_separated, requester_access
from noria.cli.shared.output import CliOutput, note, warn

app = typer.Typer()


@command(
    app,
    "submit",
    examples=[
        "noria job submit sweep.py 1000",
        "noria job submit --on ws1 --time-limit 12h --files data sweep.py --seed 7",
        "noria job submit --env SEED=7 ./steps.sh",
        "noria job submit --conda environment.yml Rscript sweep.R",
    ],
    context_settings={"allow_interspersed_args": False},
)
async def submit(
    argv: Annotated[
        list[str],
        typer.Argument(metavar="SCRIPT [ARGS]...", help="A script or a command. Noria's options come first."),
    ],
    on: Annotated[
        str | None,
        typer.Option(
            metavar="MEMBER",
            help="Name or address of the member that runs the script.",
            show_default="the willing one that has been on the most",
        ),
    ] = None,
    budget: Annotated[
        str | None,
        typer.Option(
            metavar="AMOUNT",
            help="The purse: all that the script's jobs can spend, and all that the member could take.",
            show_default="twice the group's cores for the time limit, at most half of your allowance",
        ),
    ] = None,
    time_limit: Annotated[
        str, typer.Option(metavar="DURATION", help="The script gets Ctrl-C after this time; at most 14 days.")
    ] = "3d",
    memory: Annotated[
        str, typer.Option(metavar="SIZE", help="Memory of the script itself, without its calls.")
    ] = "1 GiB",
    packages: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME", help="A package to install beside those that the folder's code imports."
        ),
    ] = None,
    conda: Annotated[
        str | None,
        typer.Option(
            metavar="FILE",
            help="An environment.yml or explicit lock whose programs the script gets. Its calls need their "
            "own conda=.",
        ),
    ] = None,
    files: Annotated[
        list[str] | None,
        typer.Option(
            metavar="PATH", help="Also send this ignored path, link or file with a secret, or hidden://NAME."
        ),
    ] = None,
    env: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME[=VALUE]", help="Give the script this variable, by default with its value here."
        ),
    ] = None,
    allow: AllowFlag = None,
    keep_files: Annotated[
        bool,
        typer.Option(
            "--keep-files",
            help="Leave the script its files if the member restarts, because it continues from them. By "
            "default they are set aside, so that no row is appended twice.",
        ),
    ] = False,
    node: NodeOption = None,
) -> CliOutput:
    """Run a script on a member of your group, so that this machine can leave.

    The member gets the current folder and a purse, but not your wallet's key. It can take the purse and
    falsify results, even verified ones. `noria job collect` fetches the files that the script has written.
    """
    from noria.account.wallet import open_wallet
    from noria.cli.job.submitted import farewell
    from noria.native.commands.checks import INPUT_NAME, script_word
    from noria.native.commands.standard_input import NOT_SENT, has_unread_input, read_input
    from noria.operate.submitted.project import read_project
    from noria.operate.submitted.sending import ScriptOptions, Submission

    warnings.showwarning = show_warning
    options = replace(ScriptOptions.parse(on, budget, time_limit, memory), keeps_files=keep_files)
    submission = Submission(options, note, warn)
    data = read_input(is_needed=script_word(argv) == INPUT_NAME)
    if not data and has_unread_input():
        warn(NOT_SENT)
    project = read_project(
        Path.cwd(), argv, files or (), comma_separated(packages), env or (), conda, parse_allow(allow), data
    )
    for line in project.lines:
        note(line)
    for line in project.warnings:
        warn(line)
    try:
        async with requester_access(node, pays=True) as access:
            record = await submission.run(access, open_wallet(report=note), project, node)
    except BaseException:
        note(submission.last_words())
        raise
    return farewell(record, submission.state, submission.prepaid)
