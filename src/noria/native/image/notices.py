"""Tell the user, once for each executor, what a call does not get."""

from __future__ import annotations

import os
import sys
from collections.abc import Collection
from inspect import GEN_CREATED, getgeneratorstate
from types import GeneratorType
from typing import Final

from noria.client.dispatch.dropped_globals import DroppedGlobals
from noria.client.random_streams import RepeatedRandomNumbers
from noria.functions.capture.analysis.variables import WORKERS_OWN
from noria.functions.capture.origins import CannotTravel
from noria.functions.package_metadata import installed_plugins, missing_plugins, package_of
from noria.functions.results.notices import SandboxWarning
from noria.native.bootstrap import torch_modes
from noria.native.dependencies import imports
from noria.native.image.origins import namespace
from noria.native.image.plan import ImageContents, ImagePlan
from noria.native.image.statements import RepeatedStatement
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.voice import Once, warn

WARNINGS_MAX: Final = 4096
PROCESS_IDS_MAX: Final = 1 << 16
STANDARD_ON_MAC: Final = frozenset({"_scproxy"})
TRAINING_NAMES: Final = frozenset({"backward", "enable_grad", "grad", "set_grad_enabled"})
MLX_REMEDY: Final = 'name its build for Linux, with packages=["mlx==VERSION", "mlx-cpu==VERSION"]'


class ImageWarnings:
    """The warnings about what an executor's calls lack. It gives each only once.

    `given` are the names of the environment variables that the calls do get.
    """

    def __init__(self, given: Collection[str] = (), allowed: Allowed = NOTHING_ALLOWED) -> None:
        self._allowed = allowed
        self._named_variables: set[str] = set()
        """The variables of this process that the strings in the calls' code name."""
        self._given = given
        self.dropped = DroppedGlobals()
        self.false_value = ""
        """The refusal of a call that got a false variable, which its worker keeps for later calls."""
        self._warned = Once(WARNINGS_MAX)
        self._workers: dict[str, str] = {}
        """The number of the first worker in which a call has read each process id."""

    def warn(self, message: str, category: type[Warning] = SandboxWarning) -> None:
        """Warn that a call may differ from the script."""
        if message not in self._warned:
            warn(message, category)
            # Only now, so that a filter that raises refuses every such call.
            self._warned.claim(message)

    def refuse(
        self, message: str, category: type[Warning] = SandboxWarning, *, has_raised: bool = False
    ) -> None:
        """Fail a call for a difference that is not allowed. One that `has_raised` keeps its own error."""
        if has_raised and category.__name__ not in self._allowed:
            self.warn(message, category)
        else:
            self._allowed.check(category, message)

    def warn_of_process_id(self, process: str, worker: str) -> None:
        """Note that a call has read its process id, and warn if a call of another worker got the same."""
        if len(self._workers) < PROCESS_IDS_MAX:
            self._workers.setdefault(process, worker)
        if self._workers.get(process, worker) != worker:
            self.warn(
                "calls have read the same process id in two workers, as they do with several replicas, so "
                "seeds from it repeat: leave the seed out, and each call draws its own numbers. Replicas "
                "also need the executor's option seed",
                RepeatedRandomNumbers,
            )

    def warn_of_plugins(self, group: str, count: str) -> None:
        """Warn if this process has more entry points of a group than a call has counted."""
        plugins = [one for one in installed_plugins() if one.group == group and package_of(one) != "noria"]
        if count.isdecimal() and int(count) < len({(one.name, one.value) for one in plugins}):
            self.warn(missing_plugins(plugins))

    def check_variable(self, name: str, environment: frozenset[str], *, has_raised: bool) -> None:
        """Fail a call that has read a variable which only this process had, in its `environment`.

        An empty name says that the call has copied its environment, and reading a copy leaves no trace.
        """
        for one in [name] if name else sorted(self._named_variables):
            is_own = WORKERS_OWN.fullmatch(one) or one in self._given
            if one.isprintable() and one in environment and not is_own:
                message = f"a call reads ${one}, which it lacks: pass it with env=, or as an argument"
                self.refuse(message, has_raised=has_raised)

    def warn_of_plan(
        self, plan: ImagePlan, reach: ImageContents, statements: list[RepeatedStatement]
    ) -> None:
        """Warn of the modules that calls import again, and of the caches that they lack.

        Raises
        ------
        CannotTravel
            If the option ``fresh`` would run other code than this process has loaded, or if the call holds a
            module that exists only on macOS.
        """
        self._warn_of_macos(plan, reach)
        for module in reach.running:
            if plan.origins.is_fresh(module) and imports.is_edited(module):
                reason = "its file was edited after its import, and fresh= imports that file"
                raise CannotTravel(f"module {module}", reason, "reload the module", "")
        for module, cause in (plan.again | plan.libraries).items():
            again = f"{cause}, so calls import {module} again"
            if imports.is_edited(module):
                self.refuse(f"{again}, but its file was edited after your import: reload the module")
            self.warn(
                f"{again}, and may miss what your program has changed in it. Create that value in the "
                f"function or in initializer=, or pass fresh=[{module!r}]"
            )
        for variable, reason in plan.left_out.items():
            value = namespace(sys.modules.get(variable.module)).get(variable.name)
            is_begun = type(value) is GeneratorType and getgeneratorstate(value) != GEN_CREATED
            if is_begun and variable.module in plan.again:
                self.refuse(f"the generator {variable} would start anew in a call: pass the call its items")
            if variable.is_cache:
                self.warn(f"{variable} stays behind ({reason}), so calls compute its entries again")
        # Such code may skip its training or get half a gradient, and then raises nothing that would show it.
        if "grad" in plan.modes and (training := TRAINING_NAMES & reach.names):
            self.warn(
                f"a call uses `{min(training)}`, but is submitted under torch.no_grad() or inference_mode(), "
                f"which also apply in the call: if it should compute gradients, {torch_modes.REMEDY}"
            )
        if "environ" in reach.names:
            # A repeated statement may set the variable in the call too.
            texts = set(reach.texts).difference(*(one.uses.texts for one in statements))
            self._named_variables.update(texts.intersection(os.environ))

    def _warn_of_macos(self, plan: ImagePlan, reach: ImageContents) -> None:
        """Refuse a call that cannot start without a Mac's module. An import in its code may never run."""
        for top in sorted(reach.libraries):
            is_standard = top in sys.stdlib_module_names
            if not (top in STANDARD_ON_MAC if is_standard else plan.origins.packages.is_for_mac(top)):
                continue
            reason = "it is built for macOS, and miners run Linux"
            remedy = MLX_REMEDY if top == "mlx" else "use it outside the call, and pass plain values"
            inner = [name for name in reach.imports if name.partition(".")[0] == top]
            is_held = any(id(namespace(sys.modules.get(name))) in reach.homes for name in inner)
            if is_held or not reach.notes.imports.isdisjoint(inner):
                raise CannotTravel(f"module {top}", reason, remedy, "")
            self.warn(f"a call fails if it imports {top}, because {reason}: {remedy}")
