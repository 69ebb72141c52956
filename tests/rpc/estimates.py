"""What the gas estimates of every kind of node must foresee."""

from noria.execution.system_contracts import BEACON_ROOTS, BLOCK_HASHES

NUMBER, TIME = "43", "42"
STORED_GAS = 53_000 + 22_100
"""A creation that fills a storage slot needs more gas than this, and one that stores zero needs less."""


def exceeds(opcode, value):
    return f"67{value:016x}{opcode}11"


def requires(condition):
    return condition + "586008" + "0157" + "5f5ffd" + "5b"


def stores(word):
    return word + "5f55"


def reads(contract, word):
    return f"{word}5f52" + f"6020602060205f73{contract.hex()}5afa50" + "602051"


async def assert_estimates_look_ahead(rpc, head):
    async def estimate(code):
        return int(await rpc("eth_estimateGas", {"data": f"0x{code}"}), 16)

    is_new = requires(exceeds(NUMBER, head.number))
    number = f"67{head.number:016x}"
    for found in (number + "40", reads(BLOCK_HASHES, number)):
        assert await estimate(is_new + requires(f"{found}7f{head.hash.hex()}14")) < STORED_GAS
    has_root = requires(f"425f525f5f60205f73{BEACON_ROOTS.hex()}5afa")
    assert await estimate(is_new + has_root) < STORED_GAS
    assert await estimate(stores(exceeds(NUMBER, head.number + 1))) > STORED_GAS
    assert await estimate(stores(exceeds(TIME, head.timestamp + 50))) > STORED_GAS
