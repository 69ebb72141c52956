"""Setting a chain aside loses nothing, wherever the process dies."""

import errno
import itertools
import os
import shutil

import pytest

from noria.chain.group.consent import declare_lost, read_lost
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.old_chain import Rejoining, free_name, read_rejoining

MOVED = ("store/data", "store/lock", "blocks.sqlite", "blocks.sqlite-wal", "steps.sqlite")
COPIED = ("chain.json", "apps/shop.sqlite")
KEPT = ("identity", "journal", "work/1.batch", "jobs/journal", *COPIED)
CHOICE = Rejoining("peer", (), 9, "old-chain-1")


class Killed(BaseException):
    """Ends the work without any handler of errors."""


def filled(path):
    for name in (*MOVED, *KEPT):
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_text(name)
    return NodeFolder(path)


def has(path, names):
    return all((path / name).read_text() == name for name in names)


def survives(folder, steps):
    """Set the chain aside, but die after so many changes on the disk."""
    count = itertools.count()

    def mortal(function):
        def call(*arguments, **options):
            if next(count) >= steps:
                raise Killed
            return function(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("rename", "replace", "mkdir", "fsync", "unlink"):
            patch.setattr(os, name, mortal(getattr(os, name)))
        try:
            folder.set_chain_aside(CHOICE)
        except Killed:
            return False
    return True


def test_a_kill_leaves_the_old_chain_or_a_move_that_the_next_process_finishes(tmp_path):
    for steps in itertools.count():
        folder = filled(tmp_path / str(steps))
        has_survived = survives(folder, steps)
        folder.lock()
        if read_rejoining(folder.path) is None:
            assert has(folder.path, MOVED)
            assert free_name(folder.path) == CHOICE.aside
            folder.set_chain_aside(CHOICE)
        folder.release()
        assert read_rejoining(folder.path) == CHOICE
        assert has(folder.path, KEPT)
        assert has(folder.path / CHOICE.aside, (*MOVED, *COPIED))
        assert not any((folder.path / name).exists() for name in MOVED)
        if has_survived:
            break
    assert steps > 2 * len(MOVED)


def test_the_new_chain_stays_and_nobody_remains_declared_lost(tmp_path):
    folder = filled(tmp_path)
    declare_lost(folder.journal, [bytes(20)], 7)
    folder.set_chain_aside(CHOICE)
    folder.blocks.write_text("new")
    folder.lock()
    folder.release()
    assert folder.blocks.read_text() == "new"
    assert not read_lost(folder.journal)
    assert free_name(tmp_path) == "old-chain-2"


def test_a_full_disk_changes_nothing(tmp_path, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "full")

    folder = filled(tmp_path)
    before = set(tmp_path.rglob("*"))
    monkeypatch.setattr(shutil, "copy2", full)
    with pytest.raises(OSError, match="full"):
        folder.set_chain_aside(CHOICE)
    assert set(tmp_path.rglob("*")) == before
