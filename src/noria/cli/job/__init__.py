"""The commands of a requester: ``job``, ``price``, ``receipt`` and ``court``.

A *job* is a program, a budget in escrow and the miners that run it. Each input becomes a *unit*, for which a
miner signs a *receipt*. The *journal* is this machine's record of its jobs. `noria.batch` maps a script or a
program over inputs, and this folder has its options and its output.

- `run` declares ``noria job run``, with the option groups in `files` and `terms`. After checking them, it
  calls `running` for miners, `local` for this machine, or `noria.cli.native` for an installed command.
- `commands` lists, shows, explains and cancels jobs, with the text in `report`. `logs` reads only the
  journal, except for a submitted script.
- `collect` fetches the results of a detached job, which has continued without its client.
- `submit` leaves a script with a member. `submitted` has what the other commands do for such a job, and
  `script_files` what `collect` does.
- `dispute` takes invalid results to the court. `court` and `court_report` show one of its cases.
- `price` shows what the miners ask, and `receipt` verifies receipt files without a node.

Invariants:

- ``job run`` writes only results to standard output. Progress, logs and costs go to standard error.
- Once a job exists, its costs are printed even if the run fails or is interrupted.
- ``--local`` refuses the options that promise what only miners can give.

`COMMANDS` below lets the group list its commands without importing them. Each runs in the main thread.
"""

from typing import Final

import typer

from noria.cli.shared.lazy_commands import Lazy, lazy_group

COMMANDS: Final = {
    "run": Lazy("job.run:run", "Run a Python script or a WebAssembly program on miners."),
    "submit": Lazy(
        "job.submit:submit", "Run a script on a member of your group, so that this machine can leave."
    ),
    "disputes": Lazy(
        "job.dispute:disputes",
        "List the invalid results of your jobs, with their refunds, deposits and cases.",
    ),
    "dispute": Lazy(
        "job.dispute:dispute", "Take a job's invalid results to the court, and collect the refund."
    ),
    "list": Lazy("job.commands:list_jobs", "List the jobs of this machine and of its wallet, newest first."),
    "show": Lazy(
        "job.commands:show",
        "Show a job's spending, miners and disputes, and its calls, the running and failed ones first.",
    ),
    "explain": Lazy("job.commands:explain", "Explain a job's state, or why it is waiting."),
    "collect": Lazy(
        "job.collect:collect", "Fetch the files of a submitted script, or the results of a detached job."
    ),
    "cancel": Lazy(
        "job.commands:cancel", "Cancel a job and recover its unspent budget, or cancel one of its calls."
    ),
    "logs": Lazy(
        "job.logs:logs",
        "Print each call's log, up to 16 KiB. The logs of a confidential job are not stored.",
    ),
    "receipts": Lazy("job.logs:receipts", "List a job's receipts and verify their signatures."),
}
app = typer.Typer(cls=lazy_group(COMMANDS), help="Run jobs on miners and manage them.", no_args_is_help=True)
