"""Turns a job's threads and resources into the limits of its call."""

from __future__ import annotations

from typing import Any, Final

from noria.workflows.errors import RuleRefused

RUNNER_BYTES: Final = 256 << 20
"""A jail's own processes count towards a call's memory, but a rule's ``mem_mb`` does not allow for them."""
GPU_RESOURCES: Final = ("gpu", "gpus", "nvidia_gpu")


def job_limits(job: Any) -> dict[str, Any]:
    """Return the options of a job's view that limit it, or raise `RuleRefused`."""
    resources = job.resources
    limits: dict[str, Any] = {"cores_per_call": max(job.threads, 1)}
    if megabytes := _number(resources, "mem_mb"):
        limits["memory"] = (megabytes << 20) + RUNNER_BYTES
    if minutes := _number(resources, "runtime"):
        limits["time_limit"] = 60 * minutes
    limits["gpus"] = max(_number(resources, name) for name in GPU_RESOURCES)
    return limits


def _number(resources: Any, name: str) -> int:
    value = resources.get(name) or 0
    if not str(value).isdecimal():
        raise RuleRefused(f"its resource {name} must be a whole number, not {value!r:.40}")
    return int(value)
