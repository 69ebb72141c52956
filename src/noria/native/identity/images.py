"""Hash an image: the calls in its pickles, and the sources, data files and packages around them."""

from __future__ import annotations

import marshal
import pickle
import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from pathlib import Path
from types import CodeType
from typing import Any, Final, NamedTuple

from noria.client.resume.identity.fingerprint import (
    STATE,
    STRUCTURE,
    Fingerprint,
    FingerprintBuilder,
    digest_of,
    part_name,
)
from noria.client.resume.identity.sources import SourceLayout
from noria.native.bootstrap import misses, rebuild
from noria.native.bootstrap.modules import Sources
from noria.native.bootstrap.references import LINES, SOURCES, split
from noria.native.identity.nodes import (
    MAKE_CLASS,
    MAKE_COPY,
    MAKE_FUNCTION,
    SENT,
    PickleGraph,
    PickleNode,
    meaning_of,
    name_of,
)
from noria.native.identity.writer import CanonicalGraphWriter, code_digest
from noria.native.image.build import ModuleImage
from noria.native.image.libraries import PARSERS
from noria.native.image.origins import module_of, namespace
from noria.native.image.sink import PickleChunk, hash_of, sections_in
from noria.native.image.stages import LOCATORS
from noria.native.pickling import CODE, Parcel
from noria.primitives.hashes import blake3

PUT_ATTRIBUTE: Final = name_of(rebuild.put_attribute)
REPEAT: Final = name_of(rebuild.repeat)
HOLE: Final = name_of(misses.Hole)
FINDERS: Final = LOCATORS | {"getmodule", "__globals__", "f_globals"}
"""The names with which code can get a module that it does not name, and list its variables."""
UNREADABLE: Final = (pickle.UnpicklingError, RecursionError, ValueError)
"""After these errors, a pickle counts by its bytes."""
HISTORY: Final = re.compile(r"_i?\d+")
"""IPython adds such variables for each cell."""
DOC_READERS: Final = frozenset({"__doc__", "getdoc", "pydoc", "doctest", "help"})


class ValueDigest(NamedTuple):
    """The hash of a pickled value, and the user's code that it refers to, in a fixed order.

    That code counts in the hash only by its names.
    """

    digest: bytes
    roots: list[Any]


def value_of(parcel: Parcel) -> ValueDigest:
    """Hash a function, some arguments or a setting."""
    try:
        return _read_value(parcel)
    except UNREADABLE:
        return ValueDigest(digest_of(_chunks(parcel)), parcel.roots)


def fingerprint_of(image: ModuleImage, roots: Sequence[Any]) -> Fingerprint:
    """Hash an image but for its installed packages. `roots` is the code that the call's values refer to."""
    try:
        return _read_image(image, roots)
    except UNREADABLE:
        numbers = [image.reach.numbers[id(root)] for root in roots]
        return Fingerprint({"the code or its data": digest_of((bytes_digest(image, image.pieces), numbers))})


def bytes_digest(image: ModuleImage, pieces: Sequence[PickleChunk]) -> bytes:
    """Hash some pieces of an image as they are, with what is sent beside them."""
    carried = image.carried
    settings = carried and (_chunks(carried), [image.reach.numbers[id(root)] for root in carried.roots])
    return digest_of((list(map(hash_of, pieces)), settings, image.argv, image.needs.requirements.packages))


def _read_value(parcel: Parcel) -> ValueDigest:
    graph = PickleGraph([parcel.sink.chunks])
    roots = {node: parcel.roots[node.arguments[0]] for node in graph.nodes if node.maker == SENT}
    for node in roots:
        # A root's number depends on the order of pickling, so its name counts instead.
        node.arguments = ()
    writer = CanonicalGraphWriter({node: name_of_code(root) for node, root in roots.items()})
    writer.write("", graph.values[0])
    _write_the_rest(writer, graph)
    return ValueDigest(digest_of(dict(writer.parts)), [roots[node] for node in writer.nodes if node in roots])


def _read_image(image: ModuleImage, roots: Sequence[Any]) -> Fingerprint:
    reach = image.reach
    sections = split(b"".join(image.head))
    graph = PickleGraph([chunks for _, chunks in sections_in([*image.kept, *image.passing])])
    # Each layer ends with a list of its code.
    ends = set(graph.values)
    graph.nodes = [node for node in graph.nodes if node not in ends]
    code = [meaning_of(one) for end in graph.values for one in end.arguments[0]]
    owners = {
        node: name_of_code(original)
        for node, original in zip(code, reach.code, strict=True)
        if type(node) is PickleNode and node.maker in (MAKE_FUNCTION, MAKE_CLASS)
    }
    owners |= {node: f"the module {_module_name(node)}" for node in graph.nodes if node.maker == MAKE_COPY}
    layout = SourceLayout(reach.names | reach.texts, [*marshal.loads(sections[LINES][0]).values()])
    # If code can list a module's variables, their names and their order can change its result.
    is_listing = bool(reach.whole) or not FINDERS.isdisjoint(reach.names)
    for node in graph.nodes:
        _move_layout(node, layout, is_listing=is_listing)

    writer = CanonicalGraphWriter(owners, reach.classes)
    if image.carried is not None:
        settings = value_of(image.carried)
        writer.write(STATE, settings.digest)
        roots = [*roots, *settings.roots]
    variables = list(_variables(graph))
    for name, variable in sorted(variables, key=lambda pair: pair[0]):
        writer.write(name, variable)
    writer.write(STRUCTURE, tuple(code[reach.numbers[id(root)]] for root in roots))
    if is_listing:
        writer.write(STRUCTURE, tuple(name for name, _ in variables))
    # Such code sees the order in which the classes were made.
    if "__subclasses__" in reach.names:
        writer.write(STRUCTURE, tuple(node for node in graph.nodes if node.maker == MAKE_CLASS))
    _write_the_rest(writer, graph)
    _add_sources(writer.parts, pickle.loads(sections[SOURCES][0]), layout)
    for top, packed in image.needs.packed.items():
        writer.parts[f"the package {top}"].append(blake3(packed.data))
    if not PARSERS.isdisjoint(reach.names):
        writer.parts["sys.argv"] = [image.argv]
    return writer.parts.fingerprint() | layout.fingerprint()


def _chunks(parcel: Parcel) -> list[bytes]:
    return list(map(bytes, parcel.sink.chunks))


def _write_the_rest(writer: CanonicalGraphWriter, graph: PickleGraph) -> None:
    """Write the calls that a pickle makes only for their effects."""
    for node in graph.nodes:
        if node not in writer.nodes:
            writer.write(STATE, node)


def _variables(graph: PickleGraph) -> Iterator[tuple[str, object]]:
    for module, name, value in graph.variables:
        # A notebook's history grows with each cell, and must not change the fingerprint.
        if not (type(value) is PickleNode and value.maker == HOLE and HISTORY.fullmatch(name)):
            yield part_name("global", _module_name(module), name), (module, name, value)
        else:
            graph.nodes.remove(value)


def _add_sources(parts: FingerprintBuilder, sources: Sources, layout: SourceLayout) -> None:
    """Add the source that a call imports, and its data files. Spare source runs only after a miss."""
    for name, source in sources.modules.items():
        layout.files.append(source.file)
        if source.is_spare:
            layout.lines.append(source.text)
        else:
            parts[f"the module {name}"].append((source.is_package, layout.add_source(source.text)))
    for folder in map(Path, sources.folders):
        for file, data in sources.files.items():
            if Path(file).is_relative_to(folder):
                parts[f"the file {Path(file).relative_to(folder.parent)}"].append(blake3(data))
    parts[STATE] += sources.libraries


def _move_layout(node: PickleNode, layout: SourceLayout, *, is_listing: bool) -> None:
    """Take paths, line numbers and addresses out of a node."""
    if node.maker == "marshal:loads" and (code := _code_in(node.arguments[0])):
        digest, file, positions = code
        node.arguments = "code", digest
        layout.files.append(file)
        layout.lines.append(positions)
    elif node.maker == MAKE_COPY:
        basics, names, *rest = node.arguments
        is_package = "__path__" in basics
        layout.files += [basics.pop("__file__", None), basics.pop("__path__", None)]
        if not is_listing and DOC_READERS.isdisjoint(layout.names):
            basics.pop("__doc__", None)
        node.arguments = basics, is_package, names if is_listing else "", *rest
    elif node.maker == MAKE_CLASS:
        _move_layout_of_class(node, layout)
    elif node.maker == REPEAT:
        # The last argument is the statement's file and line.
        node.arguments = node.arguments[:-1]
    elif node.maker == HOLE:
        # Only the variable's name counts, and not the reason why it was left out.
        node.arguments = node.arguments[:1]


def _move_layout_of_class(node: PickleNode, layout: SourceLayout) -> None:
    attributes = {edit[1]: edit for edit in node.edits if edit[0] == PUT_ATTRIBUTE}
    if line := attributes.get("__firstlineno__"):
        layout.lines.append(line[2])
        node.edits.remove(line)
    if "__dataclass_fields__" in attributes and (doc := attributes.get("__doc__")):
        # A generated docstring shows the addresses of the defaults.
        is_generated = str(doc[2]).startswith(f"{node.arguments[1]}(")
        if is_generated and DOC_READERS.isdisjoint(layout.names):
            node.edits.remove(doc)


@lru_cache(maxsize=4096)
def _code_in(data: bytes) -> tuple[bytes, str, bytes] | None:
    """Return the digest of marshalled code, its file, and the digest of its positions."""
    code = marshal.loads(data)
    if type(code) is not CodeType:
        return None
    return code_digest(code), code.co_filename, digest_of(_positions(code))


def _positions(code: CodeType) -> object:
    inner = [_positions(one) for one in code.co_consts if type(one) is CodeType]
    return code.co_firstlineno, code.co_linetable, inner


def _module_name(module: PickleNode) -> str:
    return str(module.arguments[0]["__name__"])


def name_of_code(value: Any) -> str:
    """Return the part of a function or class, and a name for any other root of a parcel."""
    if issubclass(type(value), CODE):
        kind = "class" if issubclass(type(value), type) else "function"
        return part_name(kind, module_of(value), getattr(value, "__qualname__", ""))
    return str(namespace(value).get("__name__", "an object"))
