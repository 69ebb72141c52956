"""What `test_decisions.py` shares with other tests."""

from noria.hosting.services.client.hosts import ServiceHosts

A, B, C, D, E = (bytes([number]) * 20 for number in range(1, 6))
PRICE = 10**6


def returning(value):
    async def answer(*_):
        return value

    return answer


class Scripted(ServiceHosts):
    """Gives or raises each miner's answers in turn."""

    def __init__(self, script):
        self.access = None
        self.script = script
        self.asked = []

    async def ask(self, host, body, kind, seconds=0):
        self.asked.append(body)
        if isinstance(answer := self.script[host].pop(0), Exception):
            raise answer
        return answer

    def warn_of_releases(self, miners, report):
        pass

    _jail = returning((A, bytes(16)))
