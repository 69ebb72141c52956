"""A ban that puts a miner's stored results in doubt, but lets it work again."""

import time
from contextlib import closing
from unittest.mock import Mock, patch

from noria.market.requester import journal
from noria.primitives.types import Address, Hash32


def ban_until_now(chain: Hash32, miner: Address) -> None:
    clock = Mock(wraps=time, time=lambda: time.time() - journal.BAN_SECONDS)
    with closing(journal.JobJournal()) as opened, patch.object(journal, "time", clock):
        opened.ban(chain, miner, "it lied")
