"""What must hold after any story. All is read from the chains, so dropped blocks do not count."""

import json
from collections import Counter

from eth_abi.abi import decode

from noria.bindings.market.calls import call_data
from noria.bindings.portal import calls, views
from noria.bindings.portal.events import Arrived, Asked, Closed, Delivered, Forwarded, Relayed, Written
from noria.bindings.portal.letters import MAIN, Letter
from noria.childchain.hub import events as hub
from noria.execution.system_contracts import BURNED, PORTAL
from noria.portal.tracking import locate
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import parse_data
from tests.contracts.hostile import HOSTILE
from tests.portal.farm import ALICE
from tests.simulation.portal.stage import CHILD, Stage


async def honest_letters(stage: Stage) -> list[Letter]:
    """Return Alice's letters. One of the neighbour counts once the neighbour's relayer has forwarded it."""
    forwarded = {each.hash for each, _ in await stage.events(Forwarded)}
    sent = {message.chain.to_bytes(32) for message in stage.neighbour.sent} & forwarded
    written = [each.letter for chain in stage.chains for each, _ in await stage.events(Written, chain)]
    return [each for each in stage.invented if each.hash in sent] + [
        each
        for each in written
        if each.sender == ALICE.address and each.target in stage.chains and not each.answer
    ]


async def unserved(stage: Stage) -> list:
    """Return the honest letters and requests that are not done, and the relays that are not repaid."""
    done = [
        each for chain in stage.chains for each, _ in await stage.events(Delivered, chain) if each.success
    ]
    answers = {each.hash for each, _ in await stage.events(Written) if each.letter.answer}
    answered = {each.id for each in done if each.hash in answers}
    requests = [each for each in await stage.requests() if each.requester == stage.child.client]
    delivered = {each.hash for each in done}
    closed = {each.id for each, _ in await stage.events(Closed, CHILD)}
    return [
        *(each for each in await honest_letters(stage) if each.hash not in delivered),
        *(each for each in requests if each.id not in answered),
        *(
            each
            for each, _ in await stage.events(Relayed)
            if each.courier == stage.relayer and each.id not in closed
        ),
    ]


async def check_callbacks(stage: Stage) -> None:
    """Only the false child's own messages may say anything else than Alice and the panel have said."""
    letters = await honest_letters(stage)
    for number, chain in stage.chains.items():
        types = ["bytes32", "address", "bytes", "bytes", "uint256"]
        called = [decode(types, log.data) for log in await chain.callbacks()]
        seen = Counter(each[0] for each in called if int.from_bytes(each[0]) != stage.liar.number)
        due = [each.source.to_bytes(32) for each in letters if each.target == number and not each.tokens]
        due += [each.id for each, _ in await stage.events(Asked, number) if each.requester == chain.client]
        stage.world.require(seen == Counter(due), "each honest callback runs once", (seen, due))


async def check_commands(stage: Stage) -> None:
    chains = {number: chain.access for number, chain in stage.chains.items()}
    for letter in await honest_letters(stage):
        status = await locate(letter.id, chains, is_quick=True)
        holds = status.letter == letter and status.is_proven and status.is_done
        stage.world.require(holds, "an id leads to its honest letter", status)


async def check_holdings(stage: Stage) -> None:
    main, child = stage.farm.access, stage.child.access
    require = stage.world.require
    answers = {each.id: each.hash for each, _ in await stage.events(Written) if each.letter.answer}
    waiting = [(each.child, each.hash) for each, _ in await stage.events(Arrived)]
    waiting += [(MAIN, each) for each in answers.values()]
    rewards = [(await views.read_status(main, *each)).reward for each in waiting]
    rewards += [reward for id, reward in (await _rewards(stage)).items() if id not in answers]
    budgets = [
        found.budget for each in await stage.requests() if (found := await views.read_request(child, each.id))
    ]
    for number, due in ((MAIN, sum(rewards)), (CHILD, sum(budgets))):
        access = stage.chains[number].access
        due += sum([await views.read_owed(access, who) for who in (BURNED, HOSTILE, stage.traps[number])])
        held = await access.balance(PORTAL)
        require(held == due, "Portal holds what it owes", f"{held} instead of {due} on chain {number}")
    for token in stage.tokens:
        locked = [await views.read_locked(main, each, token) for each in (CHILD, stage.liar.number)]
        held = int.from_bytes(await main.call(token, call_data("balanceOf(address)", PORTAL)))
        require(held >= sum(locked), "Portal holds what it owes", f"{held} tokens instead of {locked}")


async def check_relayers_money(stage: Stage) -> None:
    """The bounds of "What it can lose" in docs/operate/child-operating.md."""
    engine, require = stage.dev.engine, stage.world.require
    budgets = {each.id: each.budget for each in await stage.requests()}
    own = {each.id for each, _ in await stage.events(Relayed) if each.courier == stage.relayer}
    answers = {each.id: each.letter.answer for each, _ in await stage.events(Written) if each.letter.answer}
    rewards = await _rewards(stage)
    for number in range(stage.first_block + 1, stage.dev.head.number + 1):
        for sent in engine.transactions(engine.canonical_hash(number)):
            data = parse_data(json.loads(sent.to_json())["input"])
            if sent.sender != stage.relayer or not data:
                continue  # A cancellation costs 21,000 gas.
            result = await stage.farm.access.result(sent.hash)
            step, subject, income = await _income(stage, data, budgets, own, rewards)
            entries = [
                each.fee for each in map(hub.decode_event, result.logs) if isinstance(each, hub.Queued)
            ]
            cost = result.fee + sum(entries)
            details = f"{step} in block {number} costs {cost:,} wei, and can earn {income:,}"
            require(cost <= income * 1.02, "no step costs the relayer more than it can earn", details)
            if step == "relay" and result.ok and subject in answers:
                advance, repaid = rewards[subject] + result.fee, answers[subject].cost
                require(repaid >= advance, "an answer charges what its relayer advanced", (repaid, advance))


async def _income(stage: Stage, data: bytes, budgets, own, rewards) -> tuple[str, bytes, int]:
    """Return the name of a transaction of the relayer, the id or hash that it concerns, and its reward."""
    for request in await stage.requests():
        if data == calls.relay_call(CHILD, request):
            return "relay", request.id, request.budget
        if data == calls.expire_call(request.id):
            return "expire", request.id, request.budget if request.id in own else calls.forward_reward(0)
    messages = {each.chain.to_bytes(32): each for each in stage.child.node.replica.messages(sender=PORTAL)}
    for letter in await stage.letters():
        repaid = min(letter.answer.cost, budgets[letter.id]) if letter.answer and letter.id in own else 0
        if data == calls.resend_call(letter):
            return "resend", letter.id, repaid
        if data in (calls.deliver_call(letter), calls.deliver_call(letter, first_only=True)):
            return (
                "deliver",
                letter.id,
                rewards[letter.id] + repaid if letter.answer else messages[letter.hash].value,
            )
    for hash, message in messages.items():
        if hash in data:
            return "claim", hash, message.value
    # It concerns an answer that a reorganisation has replaced, and so it reverts.
    return "an outdated step", keccak256(data), max(budgets.values()) + max(rewards.values(), default=0)


async def _rewards(stage: Stage) -> dict[bytes, int]:
    """Return the reward that each relay has advanced, by the request's id."""
    relays = await stage.events(Relayed)
    access = stage.farm.access
    return {
        each.id: calls.forward_reward((await access.block(log.block_number)).base_fee) for each, log in relays
    }
