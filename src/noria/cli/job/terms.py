"""The options of ``noria job run`` that choose its miners and its checks."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

import typer

from noria.batch.job.confidential import rule_option
from noria.cli.shared.node_access import MaxPriceOption, NodeOption, amount_option, comma_separated
from noria.cli.shared.quantities import Duration, parse_fuel, parse_share
from noria.primitives.errors import BadArgument

if TYPE_CHECKING:
    from noria.client.job.settings import JobOptions

MINERS_MAX: Final = 16


def _parse_miners(text: str) -> int:
    """Read ``--miners``. It is always a number, because a machine's name could be one too."""
    try:
        count = int(text)
    except ValueError:
        raise typer.BadParameter(f"{text!r:.80} is not a number: to name machines, use --on") from None
    if not 1 <= count <= MINERS_MAX:
        raise typer.BadParameter(f"{count} is not in the range 1 to {MINERS_MAX}")
    return count


@dataclass(frozen=True, slots=True)
class JobTermOptions:
    """Who runs a job's units, at what price, and how their results are checked."""

    replicas: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=8,
            help="Number of miners that run each unit and must agree.",
            show_default="2; 1 with --audit, --confidential or --native",
        ),
    ] = None
    confidence: Annotated[
        float | None,
        typer.Option(
            help="Minimum probability, such as 0.999, that a result is correct if 10% of the miners lie. "
            "Sets the number of replicas and the share of units re-executed locally, and implies "
            "--choose lot.",
        ),
    ] = None
    sample: Annotated[
        str | None,
        typer.Option(
            metavar="SHARE",
            help="The secret share of the units that this machine runs again, to catch miners that collude.",
            show_default="2%",
        ),
    ] = None
    audit: Annotated[
        str | None,
        typer.Option(
            metavar="SHARE", help="Run each unit once, and a secret share such as 5% again on a second miner."
        ),
    ] = None
    dispute: Annotated[
        bool | None,
        typer.Option(
            help="Take a caught miner to court for a refund. This needs a deposit and publishes one input.",
            show_default="ask; yes on a local network",
        ),
    ] = None
    max_price: MaxPriceOption = None
    miners: Annotated[
        int | None,
        typer.Option(
            parser=_parse_miners,
            metavar="N",
            help="Number of miners to draw for the job, 1 to 16.",
            show_default="4, or replicas + 1 if greater; up to 16 by lot or in a long job",
        ),
    ] = None
    on: Annotated[
        list[str] | None,
        typer.Option(
            metavar="MACHINES",
            help="Use only these machines: addresses, or names from `noria network status`, such as ws1,ws3.",
            show_default="any",
        ),
    ] = None
    choose: Annotated[
        Literal["lot", "best"] | None,
        typer.Option(
            help="Give each unit to miners by lot, which holds against colluders, or to the best miners, "
            "which is faster among unequal machines.",
            show_default="lot",
        ),
    ] = None
    deadline: Annotated[
        float | None,
        typer.Option(
            parser=Duration(least=1),
            help="Time until any account may close the job, such as 10min.",
            show_default="none",
        ),
    ] = None
    fuel: Annotated[
        str | None,
        typer.Option(
            metavar="N",
            help="Fuel limit per unit, such as 2e9.",
            show_default="what a unit needs, as far as the budget can pay",
        ),
    ] = None
    confidential: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Run a script only in enclaves that this rule (TOML) accepts, hidden from the miners.",
        ),
    ] = None
    node: NodeOption = None

    def options(
        self, *, seed: int | None, public: bool, logs: bool = False, max_running: int | None = None
    ) -> JobOptions:
        """Return the executor's options, or raise `BadArgument`."""
        if self.confidence is not None and self.replicas is not None:
            raise BadArgument("--confidence sets the number of replicas: remove --replicas")
        if self.on and self.miners is not None:
            raise BadArgument("--on sets the number of miners: remove --miners")
        machines = comma_separated(self.on)
        # An empty value, as from an unset shell variable, must not mean "any machine".
        if self.on and not machines:
            raise BadArgument("--on names no machine: name one, or remove the option")
        return {
            "node": self.node,
            "replicas": self.replicas,
            "confidence": self.confidence,
            "audit": None if self.audit is None else parse_share(self.audit, "--audit"),
            "sample": None if self.sample is None else parse_share(self.sample, "--sample", may_be_zero=True),
            "dispute": self.dispute,
            "max_price": None if self.max_price is None else amount_option(self.max_price, "--max-price"),
            "miners": machines or self.miners,
            "choose": self.choose,
            "deadline": self.deadline,
            "fuel_limit": None if self.fuel is None else parse_fuel(self.fuel),
            "seed": seed,
            "logs": logs,
            "max_running": max_running,
            "public": public or None,
            "confidential": rule_option(self.confidential, "--confidential"),
        }
