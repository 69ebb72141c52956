"""Three hosts with real keys, whose answers a test can spoil, behind the interface of `Links`."""

import time
from types import SimpleNamespace

from noria.hosting import hosts as hosts_module
from noria.hosting import messages
from noria.hosting.heads import Certificate, Head, Roots, Write
from noria.hosting.hub.calls import app_id
from noria.hosting.hub.views import State
from noria.hosting.version import Update
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id

OWNER, STRANGER, *KEYS = (PrivateKey(bytes([number]) * 32) for number in range(1, 6))
HOSTS = tuple(key.address for key in KEYS)
LEASE = blake3(b"lease")
OK = b"HTTP/1.1 200 OK\r\n\r\n"


class FakeHosts:
    """Requests to ``/add`` write. `spoil` gets each host's call and honest answer, and returns or raises."""

    access = None

    def __init__(self, monkeypatch):
        self.app = SimpleNamespace(
            name="notes", owner=OWNER.address, lease=LEASE, hosts=HOSTS, state=State.OPEN, is_frozen=False
        )
        self.calls, self.writes, self.counter, self.chunks = [], 0, 0, {}
        self.spoil = None
        self.deploy({}, is_static=False)

        async def read_app(access, app):
            return SimpleNamespace(**vars(self.app)) if app == app_id("notes") else None

        monkeypatch.setattr(hosts_module, "read_app", read_app)
        monkeypatch.setattr(hosts_module, "FRESH_SECONDS", -1)
        monkeypatch.setattr(hosts_module, "CHECKED_ONE_IN", 1 << 60)

    def deploy(self, files, is_static=True, owner=OWNER):
        entries = []
        for path, data in files.items():
            chunks = [data[at : at + 4096] for at in range(0, len(data), 4096)]
            self.chunks |= {blob_id(chunk): chunk for chunk in chunks}
            entries.append(Entry(path, len(data), tuple(map(blob_id, chunks))))
        folder = Folder(entries, 4096)
        self.chunks[folder.id] = folder.manifest
        update = Update(self.counter + 1, folder.id, is_static=is_static).signed(LEASE, owner)
        self.roots = Roots(folder.id, update=update.encode())
        self.confirm()

    def confirm(self, **fields):
        self.counter += 1
        self.head = Head(
            LEASE, HOSTS, counter=self.counter, time=int(time.time()), roots=self.roots, **fields
        )
        self.confirmed = signed(self.head)

    def read(self, host, visit, data, key=None):
        digest = messages.read_digest(self.head.hash, visit, blake3(data))
        return messages.Response(data, self.confirmed, (key or KEYS[HOSTS.index(host)]).sign(digest))

    def sent(self, kind):
        return [(host, body) for host, body in self.calls if isinstance(body, kind)]

    async def call(self, host, call, seconds=None):
        self.calls.append((host, body := call.body))
        return messages.encode(await (self.spoil or honest)(host, body, lambda: self._answer(host, body)))

    def _answer(self, host, body):
        match body:
            case messages.GetStatus():
                return messages.Status(self.confirmed, HOSTS, (), 0, 0)
            case messages.GetChunks():
                return messages.Chunks(tuple(self.chunks[each] for each in body.ids[:2]))
            case messages.Visit() if b" /add " not in body.request:
                return self.read(host, body, OK + b"%d" % self.writes)
            case messages.Visit(is_read=True):
                return messages.Response(b"", status=409)
            case messages.Visit():
                self.writes += 1
                write = Write(body.time, body.nonce, body.request)
                self.confirm(write=write.stamp, response=write.seal(OK + b"added"))
                return messages.Response(OK + b"added", self.confirmed)
        return None


async def honest(host, body, answer):
    return answer()


def signed(head, keys=KEYS):
    return Certificate(head, {key.address: key.sign(head.hash) for key in keys}).encode()
