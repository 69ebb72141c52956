"""The function that loads a `NativeRemote` from a user's pickle. Its module and name must never change."""

from typing import Any

from noria.functions.capture.pickled import Pickle
from noria.native.remote import NativeRemote


def _restored(*fields: Any) -> NativeRemote:
    return NativeRemote(Pickle(*fields))
