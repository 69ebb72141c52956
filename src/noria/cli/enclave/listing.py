"""``noria enclave list``: the miners that offer enclaves."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from noria.attestation.patch_levels import find_shortfall
from noria.attestation.quotes import SIMULATED_NOTICE
from noria.batch.job.confidential import rule_option
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import NodeOption, requester_access
from noria.client.job.setup import Connected
from noria.market.enclaves.evidence import EnclaveRejected, Objection
from noria.market.enclaves.rule import EnclaveRule
from noria.market.enclaves.verifier import EnclaveVerifier
from noria.market.requester.confidential.enclave_search import (
    ASKED_AT_ONCE,
    ASKED_MAX,
    Candidate,
    EnclaveSearch,
)
from noria.primitives.addresses import checksum_address
from noria.primitives.formatting import count_of
from noria.primitives.text import one_line
from noria.work.runtimes import SCIENCE, pinned

EXAMPLES: Final = examples("noria enclave list", "noria enclave list --rule rule.toml --json")


def list_enclaves(
    rule: Annotated[
        Path | None, typer.Option(help="Also show whether this rule accepts each enclave.", metavar="FILE")
    ] = None,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """List the miners that offer enclaves, the cheapest first.

    This machine verifies each quote. The ids of code and platform are those that a rule lists.
    """
    answer = asyncio.run(_read(node, rule_option(rule, "--rule")))
    if json_output:
        print(json.dumps(answer, indent=2))
    else:
        _print(answer)


async def _read(node: str | None, rule: EnclaveRule | None) -> dict[str, Any]:
    async with requester_access(node) as access, await Connected(access).transport() as transport:
        search = EnclaveSearch(EnclaveVerifier(access), transport)
        candidates = await search.candidates()
        if rule is not None and (listed := rule.miners) is not None:
            candidates.sort(key=lambda each: each.miner not in listed)
        asked = sorted(candidates[:ASKED_MAX], key=lambda each: (each.price, each.miner))
        rows: list[dict[str, Any] | None] = []
        for first in range(0, len(asked), ASKED_AT_ONCE):
            group = asked[first : first + ASKED_AT_ONCE]
            rows += await asyncio.gather(*(_row(search, each, rule) for each in group))
    return {
        "miners": [row for row in rows if row is not None],
        "without_enclave": rows.count(None),
        "not_asked": len(candidates) - len(asked),
    }


async def _row(
    search: EnclaveSearch, candidate: Candidate, rule: EnclaveRule | None
) -> dict[str, Any] | None:
    """Describe a miner's offer; None if the miner says that it has no enclave."""
    row: dict[str, Any] = {
        "miner": checksum_address(candidate.miner),
        "wei_per_fuel": str(candidate.price),
        "bonded": candidate.is_bonded,
        "enclave": None,
        "accepted": None if rule is None else False,
        "problem": "",
    }
    answer = await search.ask(candidate)
    if isinstance(answer, EnclaveRejected):
        return None if answer.objection is Objection.NO_ENCLAVE else row | {"problem": str(answer)}
    try:
        claims = (await search.verifier.describe(candidate.miner, answer)).claims
        programs = search.programs[candidate.miner]
        names = [name for name in ("python", SCIENCE) if pinned(name).program_id in programs]
        row["enclave"] = claims.to_json() | {"runtimes": names or ["python"], "files": bool(programs)}
        if rule is not None:
            await search.verifier.accept(candidate.miner, answer, rule)
            row["accepted"] = True
        elif shortfall := find_shortfall(claims):
            row["problem"] = f"refused by default, because {shortfall}"
    except EnclaveRejected as rejection:
        row["problem"] = str(rejection)
    return row


def _print(answer: dict[str, Any]) -> None:
    for row in answer["miners"]:
        print(f"{row['miner']}  {row['wei_per_fuel']} wei per fuel" + ("" if row["bonded"] else ", no bond"))
        if (enclave := row["enclave"]) is not None:
            notice = f" ({SIMULATED_NOTICE})" if enclave["simulated"] else ""
            print(f"  enclave   {enclave['kind'].upper()}, {enclave['status']}{notice}")
            advisories = one_line(", ".join(enclave["advisories"])) or "none"
            print(f"  patches   TCB evaluation {enclave['evaluation']}; advisories: {advisories}")
            print(f"  runs      {', '.join(enclave['runtimes'])}" + "; no files" * (not enclave["files"]))
            print(f"  code      {enclave['code']}")
            print(f"  platform  {enclave['platform']}")
        if row["problem"]:
            print(f"  problem   {one_line(row['problem'])}")
        elif row["accepted"]:
            print("  rule      accepted")
    if not answer["miners"]:
        typer.echo(
            "no miner offers an enclave: start one with `noria mine --enclave`, or `noria network up "
            "--enclaves` for tests",
            err=True,
        )
    elif answer["without_enclave"]:
        typer.echo(f"{count_of(answer['without_enclave'], 'miner')} without an enclave", err=True)
    if answer["not_asked"]:
        typer.echo(f"{count_of(answer['not_asked'], 'miner')} not asked: list them in a --rule", err=True)
