"""What `test_backups.py` shares with other tests."""

from noria.hosting.client.backups import Backup, LeaseTerms
from noria.hosting.heads import Certificate, Head, Roots
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id
from tests.hosting.chain import miner_key

LEADER, SECOND, THIRD = HOSTS = [miner_key(number) for number in range(3)]
PIECES = (b"a" * 4096, b"tail", b"code")
FIRST, TAIL, CODE = map(blob_id, PIECES)
VERSION = Folder([Entry("app/app.py", 4, (CODE,)), Entry("app/__init__.py", 0, ())], 4096, b"salt")
STATE = Folder([Entry("app/notes.db", 4100, (FIRST, TAIL)), Entry("app/empty/", 0, ())], 4096, b"key")
HEAD = Head(b"l" * 32, tuple(key.address for key in HOSTS), counter=7, roots=Roots(VERSION.id, STATE.id))


def signed(head, *keys):
    return Certificate(head, {key.address: key.sign(head.hash) for key in keys})


TERMS = LeaseTerms(10**6, 300 * 10**18, HEAD.members)
BACKUP = Backup(signed(HEAD, *HOSTS), VERSION, STATE, {blob_id(piece): piece for piece in PIECES}, TERMS)
