"""A temporary folder on disk for jails and returned files."""

from __future__ import annotations

from noria.jail.process import remove_folder
from noria.primitives.disk.temporary import TemporaryFolder


class PrivateFolder(TemporaryFolder):
    """A `TemporaryFolder` in which jails may run, and which is removed however they have left it."""

    def __init__(self) -> None:
        super().__init__("noria-native-", remove_folder)
