"""Ignores the directive ``group:``, as a local run does.

Authors write it for a cluster's queue, and a local run never checks it. So it often joins rules with
different environments, or makes a cycle that Snakemake refuses. Pipes and ``--groups`` still join rules.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from typing import Any

from snakemake.api import DAGApi


@cache
def ignore_groups() -> None:
    """Change a workflow's rules before Snakemake makes their jobs. No executor exists so early."""
    execute = DAGApi.execute_workflow

    def execute_workflow(api: Any, executor: str = "local", *values: Any, **named: Any) -> Any:
        for rule in api.workflow_api._workflow.rules if executor == "noria" else ():
            rule.group = None
            rule.expand_input = partial(_expand_input, rule.expand_input, rule.workflow)
        return execute(api, executor, *values, **named)

    DAGApi.execute_workflow = execute_workflow


def _expand_input(expand: Callable[..., Any], workflow: Any, wildcards: Any, groupid: Any = None) -> Any:
    # Without an id, Snakemake takes an input function that asks for one to return no files.
    return expand(wildcards, groupid=groupid or workflow.group_settings.local_groupid)
