"""Carry the orders, polls and key of a verified job's assignment."""

from __future__ import annotations

from noria.market.requester.assignment.log_poller import LogPoller
from noria.market.requester.assignment.order_sender import OrderSender
from noria.market.requester.assignment.result_poller import ResultPoller
from noria.market.requester.assignment.session import MinerSession
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.confidential.key_sender import KeySender
from noria.primitives.concurrency.background import race


async def exchange_messages(assignment: AssignmentState, session: MinerSession) -> None:
    """Run the session until the assignment ends. Downloads and an unconfirmed key outlast a reconnection."""
    connection = session.connection
    assignment.check_relay = lambda: connection.is_relayed
    logs = LogPoller(assignment.channel, connection, assignment.ordered_units)
    poller = ResultPoller(assignment, connection, logs)
    loops = [OrderSender(assignment.orders, connection).run, poller.run, logs.run]
    if (custody := assignment.terms.custody) is not None:
        loops.append(KeySender(assignment, connection, custody).run)

    async def exchange() -> None:
        await race(*(loop() for loop in loops), assignment.channel.ended.wait())

    try:
        await session.run(exchange)
    finally:
        await poller.stop()
