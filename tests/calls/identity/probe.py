"""Appends a call's identity on both tiers, and what a forked process computes, to the file ``records``.

Each generated program imports a copy of this file, so it imports nothing from the tests.
"""

import decimal
import hashlib
import json
import os
import sys
import warnings
from pathlib import Path

import noria
from noria.client.dispatch.sandbox import SandboxCalls
from noria.client.resume.identity.sandbox import SandboxIdentities
from noria.functions.preludes.call_setup import call_setup
from noria.native.backend import NativeCalls
from noria.native.identity.calls import NativeIdentities
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.limits import NativeCallOptions
from noria.work.guest.kinds import UnencodableValue

TIERS = ("sandbox", "native")


def identities(
    tier, *, env=None, initializer=None, initargs=(), seed=None, packages=(), fresh=(), runtime=None
):
    setup = call_setup(env, initializer, initargs)
    common = {"seed": seed, "files": None, "output": None, "trust_results": False}
    if tier == "sandbox":
        return SandboxIdentities(
            SandboxCalls.from_options(setup, runtime=runtime, packages=packages, **common)
        )
    return NativeIdentities(
        NativeCalls(NativeCallOptions(), ModuleTransferPolicy(packages, fresh), setup, **common)
    )


def check(name, _way, function, item, **options):
    record = {"name": str(name), "result": "IS_MOVED" in os.environ or _forked(function, item, **options)}
    record |= {tier: _identity(tier, function, item, options) for tier in TIERS}
    with Path("records").open("a") as file:
        print(json.dumps(record), file=file)
    reset_libraries()


def reset_libraries():
    sys.argv = ["main.py", "--rate", "7"]
    decimal.setcontext(decimal.Context())
    if "numpy" in sys.modules:
        sys.modules["numpy"].set_printoptions(precision=8)


def _identity(tier, function, item, options):
    """Return the key and the parts; None if the executor would refuse the call."""
    try:
        with warnings.catch_warnings(action="ignore", category=noria.SandboxWarning):
            key, fingerprint = identities(tier, **options).of(function).call((item,), {})
    except UnencodableValue:
        return None
    return {"key": key.hex()} | {name: digest.hex() for name, digest in fingerprint.parts.items()}


def _forked(function, item, env=(), initializer=None, initargs=(), **_):
    reading, writing = os.pipe()
    if not (child := os.fork()):
        try:
            os.environ.update(env)
            if initializer:
                initializer(*initargs)
            os.write(writing, hashlib.sha256(repr(function(item)).encode()).hexdigest().encode())
        finally:
            os._exit(0)
    os.close(writing)
    with os.fdopen(reading) as pipe:
        result = pipe.read()
    os.waitpid(child, 0)
    return result
