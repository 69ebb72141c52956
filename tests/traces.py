"""Call traces, read directly from an engine."""

import json
from typing import Any

from noria._core import Engine, Tracer


def call_trace(engine: Engine, block_hash: bytes, index: int, **config: bool) -> dict[str, Any]:
    options = json.dumps({"tracer": "callTracer", "tracerConfig": config}).encode()
    ((_, trace),) = Tracer(engine, options, max_bytes=64 << 20).block(block_hash, index)
    return json.loads(trace)
