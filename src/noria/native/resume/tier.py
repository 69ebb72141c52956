"""Identify native functions and commands, and decode their stored results."""

from __future__ import annotations

import copy
from collections.abc import Callable
from concurrent.futures import InvalidStateError
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from noria.client.files.report import FileReport
from noria.client.resume.identity.fingerprint import FunctionIdentity
from noria.client.resume.symbols import Code, SymbolTable
from noria.client.resume.tier import DecodedResult, Encode
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.secret_values import SECRET_HASH_BYTES
from noria.functions.zones import zone_label
from noria.jail.protocol.outputs import split_output
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.bootstrap import torch_modes
from noria.native.bootstrap.misses import DREW
from noria.native.functions import NativeCall, NativeFunction
from noria.native.identity.calls import NativeIdentities, NativeIdentity
from noria.native.image.origins import PicklePurpose
from noria.native.reports import CallReport
from noria.native.result import NativeResult
from noria.native.values.returned import saved_appendix
from noria.primitives.hashes import blake3
from noria.work.errors import ArchiveTooLarge
from noria.work.reports import split_prints

if TYPE_CHECKING:
    from noria.client.resume.run import ResumeSession
    from noria.native.native_calls import NativeCalls


def open_tier(native: NativeCalls, run: ResumeSession) -> NativeTier:
    """Return the tier for an executor's functions, and let them be copied as the folder's calls were."""
    rules = run.old_keys.native_rules()
    origins = native._builder.origins
    origins.copies_large_variables = rules.copies_large_variables
    origins.hashes_autocasting = rules.hashes_autocasting
    origins.hashes_commands = rules.hashes_commands
    return NativeTier(native, run.folder.private, run.folder.id)


class NativeTier:
    """The `ResumeTier` of the jail. None stands for the function of a command, and for its encoded call.

    `private` is the hidden part of the resume folder, and `salt` its id.
    """

    name = "native"

    def __init__(self, native: NativeCalls, private: Path, salt: bytes = b"") -> None:
        self._private = private
        self._native = native
        self._identities = NativeIdentities(native)
        self._secrets = {
            f"the secret {name}": blake3(salt + f"{name}={value}".encode())[:SECRET_HASH_BYTES].hex()
            for name, value in native.setup.secrets.items()
        }

    def identity(self, fn: Callable[..., Any] | None) -> FunctionIdentity:
        """Identify a function as it is now."""
        builder = self._native._builder
        if (
            fn is not None
            and not builder.origins.hashes_autocasting
            and torch_modes.autocasting(torch_modes.current())
        ):
            builder.notices.warn(
                "this resume folder is from a release whose calls ignored torch.autocast, so its results may "
                "differ in their precision: use a new folder to compute them all alike"
            )
        return self._identities.command() if fn is None else self._identities.of(fn)

    def old_identity(self, fn: Callable[..., Any], present: FunctionIdentity) -> FunctionIdentity | None:
        """Identify a function as release 0.4.0 did, if it has wrappers such as Numba's."""
        if isinstance(present, NativeIdentity) and present.has_old_form:
            with suppress(CannotTravel, ArchiveTooLarge):
                old = self._old_identities.of(fn)
                # Calls now get what that release could not send, so a change in it must count.
                return old if old.holes <= present.holes else None
        return None

    @cached_property
    def _old_identities(self) -> NativeIdentities:
        return NativeIdentities(self._native, PicklePurpose.OLD_FINGERPRINT)

    def encoder(self, fn: Callable[..., Any] | None) -> Encode:
        """Copy a function as an executor's first."""
        if fn is None:
            return lambda _values, _runtime: None
        builder = copy.copy(self._native._builder)
        builder.forget()
        function = NativeFunction(fn, builder, trusts=self._native.trusts)
        function.freeze()
        return lambda values, _runtime: function.call(values)

    def code(self, sent: NativeCall | None) -> Code:
        """Label functions and classes by their numbers in the image."""
        return {str(number): one for number, one in enumerate(sent.code if sent else ())}

    def symbols(self, sent: NativeCall | None) -> SymbolTable:
        """Return a unit's symbol table, still without names."""
        # A zone in `env` is in the fingerprint.
        zone = "" if "TZ" in dict(self._native._builder.setup.env) else zone_label()
        if sent is None:
            return SymbolTable({}, zone=zone, contents=self._secrets)
        needs = sent.requirements
        optional = {name: needs.installs(name) for name in sorted(needs.optional)}
        builds = {f"the files of {name}": ":".join(build) for name, build in needs.builds.items()}
        contents = self._secrets | builds | sent.orders
        return SymbolTable({}, sets=sent.sets, optional=optional, zone=zone, contents=contents)

    def decode(
        self, _name: str, sent: NativeCall | None, symbols: SymbolTable, code: Code, result: VerifiedResult
    ) -> DecodedResult:
        """Decode a stored result as the answer to `sent`, or raise `MalformedResult`."""
        value, listed = split_output(result.output)
        report = CallReport.parse(result.log)
        prints = None
        if sent is not None:
            prints, value = split_prints(value)
            # A prepaid result comes from its miner, so its appendix is not in the resume folder yet.
            files = (
                result.files if isinstance(result, NativeResult) else saved_appendix(listed, self._private)
            )
            objects = [code.get(label) for label in symbols.names]
            value = sent.decode(value, report, code=objects, files=files)
        draws = [(variable, state) for kind, variable, state in report.misses if kind == DREW]
        return DecodedResult(value, report.text, None, prints, draws)

    def file_report(self, result: VerifiedResult) -> FileReport:
        """Read the report in the log, and the empty folders in the output."""
        report = CallReport.parse(result.log)
        return replace(report.files(), changes=report.changes(split_output(result.output)[1]))

    def receipt(self, name: str, result: VerifiedResult) -> object:
        """Return the miners' receipts, or raise `InvalidStateError` for a command that has shared a unit."""
        from noria.client.receipt_files import JobReceipt

        if any(signed.receipt.unit_id != result.unit_id for signed in result.replicas):
            raise InvalidStateError(f"{name} has shared a unit: pass join=False to keep each call's receipt")
        return JobReceipt(name, result)
