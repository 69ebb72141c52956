"""Collect what a call needs beside its image: source files, data files and installed packages."""

from __future__ import annotations

import pickle
import sys
from typing import NamedTuple

from noria.native.bootstrap.modules import Sources
from noria.native.bootstrap.references import PACKAGE, SOURCES
from noria.native.dependencies import imports
from noria.native.dependencies.requirements import PackageOrigin, Requirements
from noria.native.image.origins import SCRIPT, PicklePurpose, TransferMode
from noria.native.image.package_files import DataFiles, PackedPackage, pack_editable, pack_installed
from noria.native.image.plan import ImageContents, ImagePlan
from noria.native.image.sink import section


class ImageDependencies(NamedTuple):
    """The source modules and the packages that a call needs beside its image.

    Attributes
    ----------
    imported
        What the modules import that the call's code imports. A call that misses something falls back on it.
    packed
        The installed packages that miners cannot install, by their top-level names.
    own
        The user's packages that installed ones depend on.
    """

    imported: imports.ImportClosure
    requirements: Requirements
    packed: dict[str, PackedPackage]
    own: set[str]


def needs_of(plan: ImagePlan, reach: ImageContents) -> ImageDependencies:
    """Follow the imports of an image's modules and libraries."""
    origins = plan.origins
    fresh = {name.partition(".")[0] for name in reach.running}.intersection({*origins.fresh, *plan.libraries})
    whole = [module for package in sorted(fresh) for module in imports.submodules(package)]
    imported = imports.closure({*reach.held, *reach.running, *whole}, origins)
    tops = (reach.libraries | imported.libraries) - sys.stdlib_module_names - {"noria", "cloudpickle"}
    packed: dict[str, PackedPackage] = {}
    if not tops and not origins.has_packages:
        return ImageDependencies(imported, Requirements(), packed, set())
    while True:
        requirements = origins.packages.resolve(tops)
        found = {top: origins.packages.origin(top) for top in tops | requirements.source_modules}
        waiting = sorted(
            top
            for top, origin in found.items()
            if origin is PackageOrigin.SOURCE and top not in packed and not origins.stays_in_place(top)
        )
        if not waiting:
            own = {top for top in requirements.source_modules if found[top] is PackageOrigin.OWN}
            return ImageDependencies(imported, requirements, packed, own)
        for top in waiting:
            packed[top] = pack_installed(top)
            # Its metadata may not list all that it imports.
            named = packed[top].imports - sys.stdlib_module_names - {"noria", "cloudpickle"}
            tops |= {name for name in named if origins.packages.origin(name) is not PackageOrigin.OWN}


def sections_of(
    needs: ImageDependencies, plan: ImagePlan, reach: ImageContents, data: DataFiles
) -> tuple[list[bytes], tuple[str, ...]]:
    """Return the sections of the payload, and the names of the modules whose source is in them."""
    texts = needs.imported.texts | reach.running
    hide = plan.code_folders.hide
    modules = {}
    for name in sorted(texts):
        # The jail has a copy of such a module. It runs the source only if a call misses a variable.
        is_spare = name not in reach.running and name in sys.modules and plan.way(name) is TransferMode.COPY
        source = texts[name].source
        modules[name] = source._replace(file=hide(source.file), is_spare=is_spare)
    installed = tuple(name for top in sorted(needs.packed) for name in needs.packed[top].modules)
    libraries = tuple(dict.fromkeys(needs.imported.loaded_libraries))
    files = {hide(file): content for file, content in data.files.items()}
    sources = Sources(modules, tuple(map(hide, data.folders)), files, libraries, installed)
    chunks = section(SOURCES, pickle.dumps(sources, 5))
    for top in sorted(needs.packed):
        chunks += section(PACKAGE, needs.packed[top].data)
    # Released fingerprints do not cover this metadata.
    if plan.origins.purpose not in (PicklePurpose.FINGERPRINT, PicklePurpose.OLD_FINGERPRINT):
        own = frozenset({*modules, *reach.copies}) - {SCRIPT}
        owners = map(plan.origins.packages.editables, {name.partition(".")[0] for name in own})
        editables = {name: one for each in owners for name, one in each.items()}
        for name in sorted(editables):
            chunks += section(PACKAGE, pack_editable(name, editables[name], own))
    return chunks, (*modules, *installed)
