"""Hash source without its comments and its layout, which count only for code that can read them."""

from __future__ import annotations

import ast
import io
import re
import zipfile
from collections.abc import Container
from dataclasses import dataclass, field
from functools import lru_cache
from importlib.util import decode_source
from itertools import filterfalse
from types import CodeType
from typing import Final, NamedTuple

from noria.client.resume.identity.fingerprint import FILES, LINES, Fingerprint, FingerprintBuilder, digest_of
from noria.primitives.hashes import blake3
from noria.primitives.syntax import parse_quietly

LINE_READERS: Final = frozenset(
    {
        *("getsource", "getsourcelines", "findsource", "getcomments", "getframeinfo", "linecache"),
        *("f_lineno", "tb_lineno", "lineno", "co_firstlineno", "__firstlineno__", "co_lines", "co_positions"),
        *("format_exc", "format_exception", "format_tb", "format_stack", "extract_tb", "extract_stack"),
        *("TracebackException", "code_context"),
    }
)
FILE_READERS: Final = LINE_READERS | {
    *("__file__", "__path__", "__spec__", "co_filename", "getfile", "getsourcefile", "getabsfile")
}
LATER_METADATA: Final = re.compile(r"\w+\.(dist-info/entry_points\.txt|editable\.dist-info/.*)|.*\.pyi")
"""What the bundles of earlier releases lacked. It is in no fingerprint, so that their folders stay valid."""
QUOTED_NAME: Final = re.compile(r"'(\w+)'")


class SyntaxDigest(NamedTuple):
    """The digest of a syntax tree, and the `FILE_READERS` that it names."""

    digest: bytes
    readers: frozenset[str]


@dataclass(slots=True)
class SourceLayout:
    """The comments, line numbers and file names of some code, and the names that this code uses.

    They enter a fingerprint only if one of these names, such as ``getsource``, lets the code read them.
    """

    names: set[str] = field(default_factory=set)
    lines: list[object] = field(default_factory=list)
    files: list[object] = field(default_factory=list)

    def add_source(self, source: str | bytes) -> bytes:
        """Note the layout of some source, and return the digest of the rest."""
        syntax = syntax_of(source)
        self.names |= syntax.readers
        self.lines.append(source)
        return syntax.digest

    def __or__(self, other: SourceLayout) -> SourceLayout:
        return SourceLayout(self.names | other.names, self.lines + other.lines, self.files + other.files)

    def fingerprint(self) -> Fingerprint:
        """Return the parts that the code may read."""
        parts = FingerprintBuilder()
        if not LINE_READERS.isdisjoint(self.names):
            parts[LINES] = self.lines
        if not FILE_READERS.isdisjoint(self.names):
            parts[FILES] = self.files
        return parts.fingerprint()


def is_salted(code: CodeType) -> bool:
    """Whether code is a ``__hash__`` that attrs has generated. Its one number differs in each process."""
    return code.co_name == "__hash__" and code.co_filename.startswith("<attrs generated ")


@lru_cache(maxsize=4096)
def syntax_of(source: str | bytes) -> SyntaxDigest:
    """Hash the syntax of some source, or else its text."""
    try:
        tree = ast.dump(parse_quietly(source if isinstance(source, str) else decode_source(source)))
    except (SyntaxError, ValueError, RecursionError):
        return SyntaxDigest(digest_of([source]), FILE_READERS)
    return SyntaxDigest(digest_of(tree), FILE_READERS.intersection(QUOTED_NAME.findall(tree)))


def packages_in(bundle: bytes, own: Container[str], layout: SourceLayout) -> Fingerprint:
    """Hash a zip file of packages. Each file of the user's `own` ones is a part."""
    parts = FingerprintBuilder()
    with zipfile.ZipFile(io.BytesIO(bundle)) as archive:
        for name in filterfalse(LATER_METADATA.fullmatch, archive.namelist()):
            package = re.split("[./]", name)[0]
            data = archive.read(name)
            if package not in own:
                parts[f"the package {package}"].append((name, blake3(data)))
            else:
                parts[f"the file {name}"].append(layout.add_source(data) if name.endswith(".py") else data)
    return parts.fingerprint()


def later_metadata_in(bundle: bytes) -> dict[str, str]:
    """Hash what `packages_in` leaves out, for each distribution and each package with stubs."""
    found: dict[str, list[bytes]] = {}
    with zipfile.ZipFile(io.BytesIO(bundle)) as archive:
        for name in archive.namelist():
            if name.partition("/")[0].endswith(".dist-info"):
                files = found.setdefault(f"the metadata of {name.partition('.')[0]}", [])
                files += [archive.read(name)] if LATER_METADATA.fullmatch(name) else []
            elif LATER_METADATA.fullmatch(name):
                found.setdefault(f"the stubs of {name.partition('/')[0]}", []).append(archive.read(name))
    return {part: digest_of(files).hex()[:16] for part, files in found.items()}
