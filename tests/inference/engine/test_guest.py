"""The guest in the sandbox, with real models: answers, checks, continuations and their fuel."""

import math
import random
from dataclasses import replace
from itertools import accumulate

import pytest

from noria._core import PromptCache, blake3
from noria.inference.engine.answer import Answer
from noria.inference.engine.build import build
from noria.inference.engine.errors import Disagreement, UnknownGuest
from noria.inference.engine.formats import RECORD, VERDICT, Kind, encode_input
from noria.inference.engine.fuel import CHECK_BATCH, step_fuel
from noria.inference.engine.language_model import LanguageModel
from noria.inference.engine.program import GUEST, GUIDED_GUEST
from noria.inference.engine.units import AnswerUnit, CheckUnit
from noria.inference.models.store import InstalledModel, ModelStore
from tests.cases import CASES
from tests.inference.tiny_model import install_tiny


@pytest.fixture(scope="module", params=[False, True], ids=["plain", "guided"])
def miner(load, tiny_model, request):
    return load(tiny_model, guided=request.param)


@pytest.fixture(scope="module")
def smaller(load, tmp_path_factory):
    store = ModelStore(tmp_path_factory.mktemp("models"))
    return load(install_tiny(store, num_hidden_layers=1, max_position_embeddings=2048))


@pytest.mark.long
@pytest.mark.parametrize("guest", [GUEST, GUIDED_GUEST], ids=["plain", "guided"])
def test_the_committed_module_is_built_from_its_source(tmp_path, guest):
    build(tmp_path / "guest.wasm", guided=guest == GUIDED_GUEST)
    assert (tmp_path / "guest.wasm").read_bytes() == guest.read_bytes()


def test_a_model_with_another_guest_is_refused(tiny_model, monkeypatch):
    changed = tiny_model.module().replace(b"out of range", b"OUT OF RANGE")
    monkeypatch.setattr(InstalledModel, "module", lambda _: changed)
    with pytest.raises(UnknownGuest, match="noria model import"):
        LanguageModel.open(tiny_model)


@pytest.mark.parametrize("options", [{"temperature": 0}, {"top_p": 0}])
def test_greedy_records_hold_the_best_tokens_and_the_running_hash(miner, options):
    answer, outcome = miner.answer(miner.request(**options))
    positions, records = miner.reference(answer.request, answer.tokens)
    assert answer.tokens == [best[0][0] for best in positions]
    assert (outcome.output, answer.finish_reason) == (records, "length")


@pytest.mark.long
@pytest.mark.parametrize(("temperature", "top_p"), [(0.3, 1), (1, 1), (2, 1), (1, 0.5)])
def test_the_sampler_follows_the_softmax(miner, temperature, top_p):
    answer, _ = miner.answer(miner.request(temperature=temperature, top_p=top_p, max_tokens=500))
    chance, quantiles = random.Random(0), []
    for token, best in zip(answer.tokens, miner.reference(answer.request, answer.tokens)[0], strict=True):
        sums = [0, *accumulate(math.exp((score - best[0][1]) / 4096 / temperature) for _, score in best)]
        rank = [candidate for candidate, _ in best].index(token)
        assert sums[rank] < 1.005 * top_p * sums[-1]
        kept = next(total for total in sums if total >= top_p * sums[-1])
        quantiles.append(chance.uniform(sums[rank], sums[rank + 1]) / kept)
    # The Kolmogorov-Smirnov distance from the uniform distribution. All seeds are fixed.
    assert max(abs(value - index / 500) for index, value in enumerate(sorted(quantiles))) < 0.08


def test_the_seed_decides_the_text_and_the_salt_only_the_hashes(miner):
    first, again, other = (miner.answer(miner.request(seed=seed))[0] for seed in (7, 7, 7 + 2**32))
    assert first.tokens == again.tokens != other.tokens
    assert first.verdict() != again.verdict()


@pytest.mark.parametrize("engine", ["baseline", "pulley"])
def test_other_engines_give_the_same_result(miner, load, engine):
    request = miner.request(stop=["never"])
    expected, found = (
        each.answer(request)[1] for each in (load(miner.installed), load(miner.installed, engine))
    )
    assert (found.output, found.fuel) == (expected.output, expected.fuel)


def test_an_end_token_ends_the_answer_and_invalidates_later_tokens(miner):
    whole, _ = miner.answer(miner.request())
    request = replace(whole.request, ends=(9999, whole.tokens[5]))
    count = whole.tokens.index(whole.tokens[5]) + 1
    answer, _ = miner.answer(request)
    assert (answer.tokens, answer.finish_reason) == (whole.tokens[:count], "stop")
    assert (
        miner.program.run(encode_input(Kind.CHECK, request, whole.tokens), 10**10).output == answer.verdict()
    )


@pytest.mark.long
def test_guest_and_client_stop_at_the_same_string(respell):
    miner, chance = respell("a", "b", "aa", "aab", "aba", ""), random.Random(0)
    for seed in range(50 * CASES):
        whole, _ = miner.answer(miner.request(seed=seed, max_tokens=30))
        prefixes = list(accumulate(miner.model.tokeniser.texts[token] for token in whole.tokens))
        stops = tuple(prefixes[-1][chance.randrange(20) :][: chance.randint(3, 12)] for _ in range(3))
        answer, _ = miner.answer(replace(whole.request, stops=stops))
        text = next(text for text in prefixes if any(stop in text for stop in stops))
        end = min(text.index(stop) for stop in stops if stop in text)
        assert (answer.text, answer.finish_reason) == (text[:end].decode(errors="replace"), "stop")
        assert miner.confirms(answer)


def test_every_start_of_an_answer_can_be_checked_and_continued(miner):
    unstopped, _ = miner.answer(miner.request())
    stop = b"".join(miner.model.tokeniser.texts[token] for token in unstopped.tokens[7:10])
    whole, outcome = miner.answer(replace(unstopped.request, stops=(stop,)))
    for count in range(1, len(whole.tokens)):
        answer = miner.received(whole.request, outcome.output[: count * RECORD.size + 5])
        assert miner.confirms(answer)
        input, output = AnswerUnit(answer).input, miner.finish(answer).output
        assert (answer.text, answer.verdict()) == (whole.text, whole.verdict())
        assert miner.model.transcript(input, output)[1] == whole.text


@pytest.mark.parametrize("offset", [0, 4], ids=["token", "hash"])
def test_a_change_in_any_record_is_found(miner, offset):
    whole, outcome = miner.answer(miner.request())
    for index in range(8):
        output = bytearray(outcome.output[: 8 * RECORD.size])
        output[index * RECORD.size + offset] ^= 1
        answer = miner.received(whole.request, bytes(output))
        assert not miner.confirms(answer)
        with pytest.raises(Disagreement):
            miner.finish(answer)


def test_a_smaller_model_is_found_even_with_the_right_models_hashes(miner, smaller):
    request = miner.request()
    cheap, outcome = smaller.answer(request)
    assert not miner.confirms(miner.received(request, outcome.output))
    assert not miner.confirms(miner.received(request, miner.reference(request, cheap.tokens)[1]))


def test_a_checker_cannot_agree_without_running_the_model(miner, smaller):
    answer, outcome = miner.answer(miner.request())
    earlier, _ = miner.answer(miner.request())
    check = CheckUnit(answer)
    assert not any(running in check.input for _, running in RECORD.iter_unpack(outcome.output))
    cheap = VERDICT.pack(12, blake3(smaller.reference(answer.request, answer.tokens)[1]))
    assert not any(check.agrees(0, guess) for guess in (earlier.verdict(), cheap, VERDICT.pack(12, b"")))
    assert miner.confirms(answer)


def test_long_answers_are_checked_in_batches(smaller):
    whole, outcome = smaller.answer(smaller.request(max_tokens=2 * CHECK_BATCH + 2))
    for count in (CHECK_BATCH, CHECK_BATCH + 1, 2 * CHECK_BATCH + 1):
        answer = smaller.received(whole.request, outcome.output[: count * RECORD.size])
        smaller.finish(answer)
        assert answer.verdict() == whole.verdict()


@pytest.mark.parametrize("stop", [[], ["a" * 254 + "b"] * 16], ids=["plain", "stops"])
@pytest.mark.parametrize(("prompt", "new"), [(1, 1), (511, 1), (1, 511), (200, 20)])
def test_the_fuel_bound_holds_with_a_margin_and_is_close(miner, prompt, new, stop):
    request = miner.request([40] * prompt, max_tokens=new, temperature=2, stop=stop)
    answer = Answer(miner.model, replace(request, ends=tuple(range(1000, 1016))))
    unit = AnswerUnit(answer)
    outcome = miner.run(unit)
    unit.feed(outcome.output)
    check = CheckUnit(answer)
    for fuel, bound, known in [
        (outcome.fuel, unit.fuel_bound, 0),
        (miner.run(check).fuel, check.fuel_limit, new),
    ]:
        steps = step_fuel(miner.model.price, prompt, known, new - known)
        assert 0.2 < (fuel - steps) / (bound - steps) < 0.8


@pytest.mark.long
def test_the_fuel_bound_covers_the_costliest_stop_strings(respell):
    miner = respell(("a" * 254 + "c") * 4)
    answer, outcome = miner.answer(miner.request(stop=["a" * 255] * 16))
    assert outcome.fuel < 0.8 * AnswerUnit(Answer(miner.model, answer.request)).fuel_limit


def test_a_known_beginning_is_reused_for_its_requester_with_the_same_result(miner):
    cache, prompt, reused = PromptCache(1 << 20), list(range(100, 140)), []
    for requester in (b"a", b"a", b"b", b"a"):
        request, before = miner.request(prompt), cache.reused_tokens
        cached = replace(miner, program=miner.program.with_prompt_cache(cache, requester))
        (_, expected), (answer, found) = miner.answer(request), cached.answer(request)
        assert (found.output, found.fuel) == (expected.output, expected.fuel)
        reused.append(cache.reused_tokens - before)
        assert cached.confirms(answer)
        prompt += [*answer.tokens, 7, 8]
    assert reused == [0, 51, 0, 65]


def test_a_damaged_input_never_traps_the_guest(miner):
    data = encode_input(Kind.ANSWER, miner.request(stop=["ab", "c"], max_tokens=3), [7])
    inputs = [data[:size] for size in range(len(data))] + [data + b"\0"]
    for at in (0, 8, 12, 41, 45, 51, 52, 56, 59, 60, 63, 76, 79):
        inputs.append(data[:at] + b"\xff" + data[at + 1 :])
    inputs.append(encode_input(Kind.CHECK, miner.request(), []))
    for changes in ({"stops": (b"a",) * 17}, {"stops": (b"",)}, {"prompt": ()}, {"prompt": (5,) * 513}):
        inputs.append(encode_input(Kind.ANSWER, replace(miner.request(), **changes), []))
    for input in inputs:
        outcome = miner.program.run(input, 10**10)
        assert outcome.status == 1
        assert outcome.output.startswith((b"the ", b"a number "))


def test_smollm2_answers_and_its_check_is_cheaper(load, real_model):
    miner = load(real_model)
    prompt = miner.model.chat_prompt([("user", "What is the capital of France?")])
    assert "named SmolLM" in miner.model.tokeniser.decode(prompt)
    answer, outcome = miner.answer(miner.model.request(prompt, temperature=0, max_tokens=20, stop="."))
    assert (answer.text, answer.finish_reason) == ("The capital of France is Paris", "stop")
    assert miner.confirms(answer)
    assert CheckUnit(answer).fuel_limit < 0.8 * outcome.fuel
    bound = AnswerUnit(Answer(miner.model, answer.request)).fuel_bound_at(len(outcome.output))
    assert bound < 1.003 * outcome.fuel
