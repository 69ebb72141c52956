"""What a host may believe of an application's store when it opens it."""

from __future__ import annotations

import msgspec

from noria.hosting.host.events import Record
from noria.hosting.host.store import AppStore
from noria.hosting.hub.views import App
from noria.hosting.messages import decode
from noria.hosting.version import InvalidVersion, Update
from noria.primitives.types import Address


def load_record(store: AppStore) -> Record | None:
    """Return the member's record, or raise `MalformedAppMessage`.

    Release 0.4.0 could store a head with a malformed update. Both other members have then lied, so nothing
    that this host has signed binds it, and it starts as if it had lost its disk.
    """
    if not (saved := store.record("member")):
        return None
    record = decode(saved, Record)
    try:
        _updates_in(record)
    except InvalidVersion:
        return None
    return record


def claim_store(store: AppStore, owner: Address) -> bool:
    """Return whether a store holds the data of `owner`, and mark a new one as that account's.

    A store is named after its application, but a reorganisation can give that name to another account.
    """
    if saved := store.record("owner"):
        return saved == owner
    # Release 0.4.0 has left no mark, so the owner's signatures must tell.
    record = load_record(store)
    if record and not all(update.is_from(record.term.lease, owner) for update in _updates_in(record)):
        return False
    store.save({}, {"owner": owner})
    return True


def save_app(store: AppStore, app: App) -> None:
    """Remember the application's entry on the chain, which a lost branch can take with it."""
    store.save({}, {"app": msgspec.json.encode(app)})


def load_app(store: AppStore) -> App | None:
    """Return what `save_app` has stored, or None if this release cannot read that."""
    try:
        return msgspec.json.decode(store.record("app") or b"", type=App)
    except msgspec.DecodeError:
        return None


def _updates_in(record: Record) -> list[Update]:
    heads = [each.head for each in (record.entry, record.parent, record.confirmed) if each]
    return [Update.decode(head.roots.update) for head in heads if head.roots.update]
