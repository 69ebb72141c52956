"""Sees every disk, and checks the safety of each signature as soon as it is stored.

A liar could sign anything, so a head or a change counts as complete once its honest members have signed it.
"""

from collections import defaultdict


class Unsafe(AssertionError):
    pass


class Split(Exception):
    """A liar is in two rival changes, and the third host has never seen the first.

    This is a documented limit, unless the application is wary.
    """


class Judge:
    def __init__(self, world):
        self.world, self.liars = world, set()
        self.heads, self.signers = {}, defaultdict(set)
        self.newest, self.confirmed, self.last_of, self.successors = None, set(), {}, defaultdict(set)
        self.seen, self.entered = defaultdict(set), defaultdict(dict)

    def shown(self, address, term):
        self.seen[address].add(term)

    def stored(self, host, record):
        address, term = host.address, record.term
        if record.is_active:
            self.check_entry(address, term)
            if not host.has(record.entry.head.roots):
                raise Unsafe("a host has signed a state that it has not stored")
        for entry in filter(None, (record.parent, record.entry)):
            self.heads[entry.head.hash] = entry.head
        if record.entry and address in record.entry.certificate.signatures:
            head = record.entry.head
            if self.completes(address, head) and head.hash not in self.confirmed:
                self.confirm(head)
        for change in record.changes:
            if self.completes(address, change.term):
                self.successors[change.term.previous].add(change.term)
                self.check_successors(change.term.previous)

    def completes(self, address, signed):
        self.signers[signed.hash].add(address)
        return self.signers[signed.hash] | self.liars >= set(signed.members)

    def check_entry(self, address, term):
        rivals = self.entered[term.lease, term.number]
        if address in term.members:
            rivals[term] = None
        for rival in rivals:
            is_unseen = all(each == term or each.number < term.number for each in self.seen[address])
            if rival != term and is_unseen and self.liars & set(rival.members) & set(term.members):
                raise Split

    def confirm(self, head):
        self.confirmed.add(head.hash)
        log = self.world.logs.get(head.roots.state)
        if log is None or len(set(log)) < len(log):
            raise Unsafe(f"a confirmed state is wrong, or has a write twice: {log}")
        newest = self.newest if self.newest and self.newest.lease == head.lease else head
        older, self.newest = sorted((newest, head), key=lambda each: each.counter)
        if not self.descends(self.newest, older):
            raise Unsafe(
                f"the confirmed heads {older.counter} and {self.newest.counter} are in two histories"
            )
        self.last_of[head.term] = max(head, self.last_of.get(head.term, head), key=lambda each: each.counter)
        self.check_successors(head.term)

    def check_successors(self, term):
        last = self.last_of.get(term)
        for successor in self.successors[term] if last else ():
            if not self.descends(self.heads[successor.first], last):
                raise Unsafe(f"a change to term {successor.number} drops the confirmed head {last.counter}")

    def descends(self, head, ancestor):
        while head.counter > ancestor.counter:
            head = self.heads[head.parent]
        return head.hash == ancestor.hash
