"""A scaler with a simulated queue, fleet and clock."""

from types import SimpleNamespace

from noria.cluster.jobqueue.commands import BatchSystemSilent
from noria.cluster.jobqueue.dialects import QueueEntry
from noria.cluster.jobqueue.scaler import ANSWER_SECONDS, Scaler
from noria.cluster.messages import Offer
from noria.cluster.miner.snapshot import WaitingWork
from noria.cluster.tickets import TicketStore, read_ticket


class World:
    def __init__(self, folder):
        self.folder = folder
        self.now = 1e9
        self.tickets = TicketStore(folder, lambda: self.now)
        self.tickets.publish(["/ip4/127.0.0.1/tcp/1/p2p/a"])
        self.queue = {}
        self.folders = {}
        self.submitted = []
        self.agents = {}
        self.waiting = {}
        self.dropped = []
        self.refused = set()
        self.failure = None
        self.polls = 0
        self.names = {}
        self.reason = ""
        self.hidden = set()
        self.broken = {}
        self.accepts = False
        self.clusters = set()

    def start(self, *profiles):
        self.scaler = Scaler(
            profiles,
            self,
            self.tickets,
            self.folder / "batch",
            queue=self,
            clock=lambda: self.now,
        )
        self.scaler.end_removed_profiles()

    def run(self, seconds):
        for _ in range(seconds):
            self.now += 1
            self.scaler.step()
        return "\n".join(self.scaler.status)

    def join(self, job, units=1, seconds_left=None):
        self.queue[job] = "running"
        ticket = read_ticket(self.folders[job] / "ticket").id
        offer = Offer(name="node", cores=4, memory_bytes=8 << 30)
        self.agents[job] = SimpleNamespace(
            ticket=ticket, units=units, busy=1, offer=offer, seconds_left=seconds_left
        )
        self.run(1)
        return ticket

    def snapshot(self):
        waiting = [WaitingWork(need, count, 0) for need, count in self.waiting.items()]
        return SimpleNamespace(agents=list(self.agents.values()), waiting=waiting, dropped=self.dropped)

    def refuse_waiting(self, reason, needs):
        self.refused |= needs

    def submit(self, profile, folder, commands, name):
        self.submitted.append(profile.name)
        job = str(len(self.submitted))
        self.folders[job] = folder
        self.names[job] = name
        if not self.accepts:
            self.answer("submit")
        self.queue[job] = "waiting"
        self.answer("submit")
        return job

    def listing(self, system, clusters):
        self.polls += 1
        self.clusters.add(clusters)
        self.answer("listing")
        shown = {job: state for job, state in self.queue.items() if job not in self.hidden}
        return [QueueEntry(job, self.names[job], state, self.reason) for job, state in shown.items()]

    def cancel(self, system, jobs):
        self.answer("cancel")
        for job in jobs:
            self.queue.pop(job, None)
            self.agents.pop(job, None)

    def answer(self, command):
        if failure := self.failure or self.broken.get(command):
            if isinstance(failure, BatchSystemSilent):
                self.now += ANSWER_SECONDS
            raise failure

    def until(self, is_done, seconds):
        deadline = self.now + seconds
        while not is_done():
            assert self.now < deadline, self.scaler.status
            self.run(1)
        return "\n".join(self.scaler.status)
