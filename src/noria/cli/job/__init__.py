"""The commands of a requester: ``job``, ``price``, ``receipt`` and ``court``."""

from typing import Final

import typer

from noria.cli.shared.lazy_commands import Lazy, lazy_group

COMMANDS: Final = {
    "run": Lazy("job.run:run", "Run a Python script or a WebAssembly program on miners."),
    "disputes": Lazy(
        "job.dispute:disputes",
        "List the invalid results of your jobs, with their refunds, deposits and cases.",
    ),
    "dispute": Lazy(
        "job.dispute:dispute", "Take a job's invalid results to the court, and collect the refund."
    ),
    "list": Lazy("job.commands:list_jobs", "List the jobs of this machine and of its wallet, newest first."),
    "show": Lazy("job.commands:show", "Show a job's spending, progress, miners and disputes."),
    "status": Lazy(
        "job.commands:show", "Show a job's spending, progress, miners and disputes.", is_alias=True
    ),
    "explain": Lazy("job.commands:explain", "Explain a job's state, or why it is waiting."),
    "collect": Lazy("job.collect:collect", "Fetch the results of a detached job into its folder."),
    "cancel": Lazy("job.commands:cancel", "Cancel a job and recover its unspent budget."),
    "logs": Lazy(
        "job.logs:logs",
        "Print the beginning of each unit's log. The logs of a confidential job are not stored.",
    ),
    "receipts": Lazy("job.logs:receipts", "List a job's receipts and verify their signatures."),
}
app = typer.Typer(cls=lazy_group(COMMANDS), help="Run jobs on miners and manage them.", no_args_is_help=True)
