"""Spare a scientific unit the work that its libraries expect to do only once in a process.

Every shortcut gives the value of the code that it replaces. Units carry this module in compiled form. After a
change, run ``python -m noria.work.preludes.patch_code``.
"""

import sys
from typing import Any

LIBRARY = "/usr/local/lib/python315.zip"
"""The runtime's own packages. They have no plugin for narwhals, and each module has only one file."""


def skip_plugin_search(plugins: Any, metadata: Any) -> None:
    """Let narwhals, which checks scikit-learn's inputs, search only if a call has brought a plugin along."""
    search = plugins._discover_entrypoints

    def discover() -> Any:
        others = metadata.distributions(path=[place for place in sys.path if place != LIBRARY])
        has_plugin = any(one.entry_points.select(group="narwhals.plugins") for one in others)
        plugins._discover_entrypoints = search if has_plugin else metadata.EntryPoints
        return plugins._discover_entrypoints()

    plugins._discover_entrypoints = discover


def name_by_folder(metadata: Any) -> None:
    """Name a distribution as on a disk. In an archive, each search for plugins parses all descriptions."""
    parsed = metadata.PathDistribution._normalized_name.fget

    def name(distribution: Any) -> Any:
        archive, _, folder = str(distribution._path).rstrip("/").rpartition("/")
        if archive != LIBRARY:
            return parsed(distribution)
        return metadata.Prepared.normalize(distribution._name_from_stem(folder))

    metadata.PathDistribution._normalized_name = property(name)


def unpack_modules_once(zipimport: Any) -> None:
    """Look up a module's file. `zipimport` unpacks its code for that, and then again to run it."""
    unpacking = zipimport.zipimporter.get_filename

    def get_filename(importer: Any, fullname: str) -> Any:
        if importer.archive == LIBRARY:
            stem = zipimport._get_module_path(importer, fullname)
            for suffix, _, _ in zipimport._zip_searchorder:
                if entry := importer._get_files().get(stem + suffix):
                    return entry[0]
        return unpacking(importer, fullname)

    zipimport.zipimporter.get_filename = get_filename


def read_setters_once(inspector: Any) -> None:
    """Remember what a setter accepts. Matplotlib parses its docstring for each class that inherits it."""
    parse = inspector.get_valid_values
    known: dict[object, object] = {}

    def get_valid_values(self: Any, attr: str) -> Any:
        setter = getattr(self.o, f"set_{attr}", None)
        # Only in the remaining case does the answer follow from the key below.
        if type(setter) is not type(parse) or not setter.__doc__ or hasattr(setter, "_kwarg_doc"):
            return parse(self, attr)
        key = setter, setter.__doc__
        if key not in known:
            known[key] = parse(self, attr)  # type: ignore[misc]
        return known[key]

    inspector.get_valid_values = get_valid_values


if __name__ == "noria_shortcuts":
    skip_plugin_search(sys.modules["narwhals.plugins"], sys.modules["importlib.metadata"])
    name_by_folder(sys.modules["importlib.metadata"])
    unpack_modules_once(sys.modules["zipimport"])
    read_setters_once(sys.modules["matplotlib.artist"].ArtistInspector)
    # The later calls of a group repeat the step, which then calls this in place of loading the code.
    vars(sys.modules["noria_patches"])["load_shortcuts"] = bool
