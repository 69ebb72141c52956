"""A chain with the contract's rules for one application, and with reorganisations."""

from dataclasses import dataclass, replace

from noria.hosting.heads import Change, Term, draw_digest, signer
from noria.hosting.host.events import Draw, Seats, View

FINALITY_BLOCKS = 8
MAIN_FINALITY_BLOCKS = 48
"""Six vacancies, as on the main network."""
RESET = "reset"


@dataclass(frozen=True)
class Block:
    seats: Seats
    transactions: tuple = ()


class Ledger:
    """A block is final after `finality` more. `choose` draws a host from the free miners.

    While the chain `is_wary`, so is the application, unless a reset has named its hosts.
    """

    def __init__(self, rng, miners, finality, is_wary):
        self.rng, self.miners = rng, list(miners)
        self.finality = finality
        self.is_wary = is_wary
        self.choose = rng.choice
        self.blocks = [Block(self.opened(miners[:3]))]
        self.final, self.pool = 0, []

    @property
    def seats(self):
        return self.blocks[-1].seats

    @property
    def view(self):
        both = self.seats, self.blocks[self.final].seats
        return View(*(replace(seats, is_wary=seats.is_wary and self.is_wary) for seats in both))

    def opened(self, hosts, are_named=False):
        return Seats(Term(self.rng.randbytes(32), tuple(hosts)), tuple(hosts), is_wary=not are_named)

    def mine(self, *, is_full=False, finalises=True):
        seats, taken = self.seats, []
        free = [miner for miner in self.miners if miner not in seats.hosts]
        if len(seats.hosts) < 3 and free:
            seats = replace(seats, hosts=(*seats.hosts, self.choose(free)))
        if not is_full:
            self.rng.shuffle(self.pool)
            taken, self.pool = self.pool, []
        for transaction in taken:
            seats = self.apply(seats, transaction)
        self.blocks.append(Block(seats, tuple(taken)))
        if finalises:
            self.final = max(self.final, len(self.blocks) - 1 - self.finality)

    def apply(self, seats, transaction):
        term = seats.term
        match transaction:
            case Change(new, signatures) if new.previous == term.hash:
                if all(m in seats.hosts and signer(new.hash, signatures[m]) == m for m in new.members):
                    return replace(seats, term=new)
            case Draw(_, _, evicted, signatures) if evicted in seats.hosts and evicted not in term.members:
                digest = draw_digest(term.hash, seats.draws, evicted)
                if all(signer(digest, signatures.get(m, b"")) == m for m in term.members):
                    hosts = tuple(host for host in seats.hosts if host != evicted)
                    return replace(seats, hosts=hosts, draws=seats.draws + 1)
            case (str(), *terms):
                return self.opened(*terms)
        return seats

    def reorganise(self):
        """Drop some blocks that are not final. Their transactions may be lost."""
        keep = self.rng.choice([self.final, self.rng.randint(self.final, len(self.blocks) - 1)]) + 1
        dropped, self.blocks = self.blocks[keep:], self.blocks[:keep]
        if self.rng.random() < 0.5:
            self.pool += [transaction for block in dropped for transaction in block.transactions]
