"""What `test_ask.py` shares with other tests."""

import asyncio
import secrets
import subprocess
from contextlib import contextmanager

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.sending import send_transaction
from noria.datasets.envelopes import Reply, new_key, open_question, public_key, seal_reply
from noria.datasets.hub import calls, views
from noria.datasets.listing import Listing, write_listing
from noria.execution.accounts import dev_accounts
from noria.execution.system_contracts import DATA_MARKET
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.cli.command import NORIA, file_with, noria_here, rpc

OWNER = PrivateKey(dev_accounts()[0].private_key)
PRICE = 5 * NOR


class Desk:
    """A published data set, and a researcher with 100 NOR."""

    def __init__(self, url, folder, capsys):
        self.url, self.folder, self.capsys = url, folder, capsys
        self.secret, self.asker = new_key(), PrivateKey(secrets.token_bytes(32))
        self.chain = self.read(lambda access: asyncio.sleep(0, access.genesis_root))
        public, data_hash = public_key(self.secret), b"d" * 32
        self.listing = Listing("cardio", self.chain, OWNER.address, data_hash, public, 99, {"a": b""}, PRICE)
        self.set = calls.set_id(OWNER.address, data_hash, public)
        self.send(calls.publish_call(data_hash, public, PRICE, self.listing.note))
        self.fund(100 * NOR)
        self.options = [
            "--node",
            url,
            "--private-key-file",
            file_with(folder / "key", self.asker.secret.hex()),
        ]
        self.files = [folder / "cardio.dataset", file_with(folder / "risk.py", "def main(age): return 1\n")]
        write_listing(self.files[0], self.listing)

    def read(self, function, *arguments):
        async def run():
            async with RpcAccess(self.url) as access:
                return await function(access, *arguments)

        return asyncio.run(run())

    def send(self, call):
        self.read(send_transaction, OWNER, DATA_MARKET, call)

    def fund(self, wei):
        rpc(self.url, "anvil_setBalance", checksum_address(self.asker.address), hex(wei))

    def spent(self):
        """Whole NOR, which leaves out the gas."""
        return (100 * NOR - self.read(RpcAccess.balance, self.asker.address)) // NOR

    def requests(self):
        return self.read(views.read_final_requests, self.set, 0)

    def reply(self, outcome, text=b"", call=None, may_differ=False):
        request = self.requests()[-1]
        sealed = self.read(views.read_question, request)
        question = open_question(sealed, self.secret, self.chain, self.set, self.asker.address)
        sealed = seal_reply(Reply(outcome, text, may_differ), question.reply_key, self.chain, request.id, 99)
        call = call or (calls.refuse_call if outcome == "refused" else calls.answer_call)
        self.send(call(request.id, sealed))
        return question

    def pass_hours(self, hours):
        rpc(self.url, "evm_increaseTime", hours * 3600)
        rpc(self.url, "evm_mine")

    def ask(self, *words, value="age=40"):
        return noria_here(self.capsys, "data", "ask", *self.files, value, "--no-wait", *self.options, *words)

    def list(self, *words):
        return noria_here(self.capsys, "data", "requests", *self.options, *words)

    @contextmanager
    def waiting(self):
        command = [*NORIA, "data", "ask", *self.files, "age=40", *self.options]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
            try:
                yield process
            finally:
                process.kill()


def until(process, words):
    assert any(words in line for line in process.stderr)
