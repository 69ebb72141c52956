"""The ``.dataset`` file: a data set's public values and its sample, as JSON. It is untrusted input."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from noria.client.files.inputs.snapshot import RESERVED
from noria.client.files.spellings import taken_for
from noria.datasets.envelopes import RESULT_BYTES_MAX
from noria.datasets.errors import DataError
from noria.datasets.hub.calls import set_id
from noria.datasets.hub.views import Published
from noria.datasets.wording import COMMAND, Wording
from noria.primitives.decoding import decode_text
from noria.primitives.disk.files import write_atomically
from noria.primitives.hashes import blake3
from noria.primitives.types import Address, Hash32
from noria.work.files.manifest import FILES_MAX
from noria.work.files.paths import InvalidPath, check_paths

NAME: Final = re.compile(r"\A[a-z0-9][a-z0-9_-]{0,39}\Z")
SAMPLE_BYTES_MAX: Final = 16 << 20
FILE_BYTES_MAX: Final = 32 << 20
BUDGET_MIN: Final = 0.1
BUDGET_MAX: Final = 10.0
QUESTIONS_MAX: Final = 1000
BELOW: Final = "<*"
ABOVE: Final = ">*"
OTHER_TEXT: Final = "*"
"""These three keys of `TableOffer.values` each stand for a whole kind of cells."""

CellMeaning: TypeAlias = Annotated[float, msgspec.Meta(ge=-1e12, le=1e12)] | Literal["missing", "limit"]
_Hash = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]


class BadListing(DataError):
    """A ``.dataset`` file is malformed or unsafe, or differs from the chain."""


class TableOffer(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The tables that a data set offers: the file with the people, and the epsilon for all `questions`.

    The owner may declare the file's `decimal` mark, and for each column the `values` of cells such as <5.
    Their defaults are not encoded, because they would change the hash in published notes.
    """

    file: str
    budget: Annotated[float, msgspec.Meta(ge=BUDGET_MIN, le=BUDGET_MAX)]
    questions: Annotated[int, msgspec.Meta(ge=1, le=QUESTIONS_MAX)]
    decimal: Literal["", ".", ","] = ""
    values: dict[str, dict[str, CellMeaning]] = {}

    def __post_init__(self) -> None:
        # A reader decodes 2 as 2.0, so the owner must hash it in that form too.
        msgspec.structs.force_setattr(self, "budget", float(self.budget))

    @property
    def epsilon(self) -> float:
        """The share of the budget that one question uses."""
        return self.budget / self.questions


class Listing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a researcher knows of a data set. The chain holds its current price.

    Attributes
    ----------
    chain
        The chain's genesis root.
    sample
        The sample's files, by the names that a script opens.
    price
        The first price in wei. `noria data ask` pays a higher one only with the researcher's consent.
    tables
        Unset if the data set offers no tables. Any other default would change the hash in published notes.
    """

    name: Annotated[str, msgspec.Meta(pattern=NAME.pattern)]
    chain: _Hash
    owner: Annotated[bytes, msgspec.Meta(min_length=20, max_length=20)]
    data_hash: _Hash
    key: _Hash
    result_bytes: Annotated[int, msgspec.Meta(ge=1, le=RESULT_BYTES_MAX)]
    sample: Annotated[dict[str, bytes], msgspec.Meta(min_length=1, max_length=FILES_MAX)]
    price: Annotated[int, msgspec.Meta(ge=0)] = 0
    format: Literal[1] = 1
    tables: TableOffer | msgspec.UnsetType = msgspec.UNSET

    @property
    def set(self) -> Hash32:
        """The data set's id."""
        return set_id(Address(self.owner), self.data_hash, self.key)

    @property
    def note(self) -> str:
        """The data set's note on chain: its name, and a hash that covers the whole listing."""
        return f"{self.name} {blake3(msgspec.json.encode(self, order='deterministic')).hex()}"

    def check(self, chain: bytes, published: Published | None, wording: Wording = COMMAND) -> Published:
        """Return the data set that this chain shows under the listing's id, or raise `BadListing`."""
        if chain != self.chain:
            raise BadListing(
                f"the data set {self.name} is on another chain: name one of its nodes with {wording.node}"
            )
        if published is None or published.note != self.note:
            raise BadListing(
                f"the chain has no data set {self.name} like this: ask its owner for the file again"
            )
        return published

    def write_sample(self, folder: Path) -> None:
        """Write the sample's files into an empty folder, or raise `OSError` or `DataError`."""
        for name, data in self.sample.items():
            if clash := taken_for(folder, name):
                raise DataError(f"the sample does not fit in {folder}: {clash}; set TMPDIR to another disk")
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            with (folder / name).open("xb") as file:
                file.write(data)


def write_listing(path: Path, listing: Listing) -> None:
    """Write a ``.dataset`` file, or raise `OSError`."""
    write_atomically(path, msgspec.json.format(msgspec.json.encode(listing)) + b"\n", sync="file")


def read_listing(path: Path) -> Listing:
    """Read a ``.dataset`` file, or raise `BadListing`."""
    try:
        if not path.is_file():
            raise BadListing(f"{path} is not a file: name the .dataset file that the owner has shared")
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise BadListing(f"cannot read {path}: {error.strerror}") from error
    try:
        if len(data) > FILE_BYTES_MAX:
            raise ValueError("it is too long")
        listing = msgspec.json.decode(decode_text(data), type=Listing)
        check_names(listing.sample)
        if listing.tables and listing.tables.file not in listing.sample:
            raise ValueError("its sample lacks the file for tables")
    except (ValueError, RecursionError, DataError) as error:
        raise BadListing(
            f"{path} is no valid .dataset file ({str(error)!a:.300}): ask its owner for it, or upgrade Noria"
        ) from None
    return listing


def check_names(names: Iterable[str]) -> None:
    """Raise `DataError` unless files can have these paths, both in a sandbox and below a folder."""
    paths = sorted(name.encode(errors="surrogatepass") for name in names)
    try:
        check_paths(paths, 2 * FILES_MAX)
        for path in paths:
            parts = path.decode().split("/")
            if parts[0] in RESERVED or len(parts) > 32 or len(path) > 1000:
                raise InvalidPath(path, "is too long, or starts with a name that the sandbox uses")
            if not all(
                part.isprintable() and part[:1] not in ("", ".") and "\\" not in part for part in parts
            ):
                raise InvalidPath(path, "has a hidden name, a backslash or a control character")
    except InvalidPath as error:
        raise DataError(f"{error}: the file needs another name") from None
