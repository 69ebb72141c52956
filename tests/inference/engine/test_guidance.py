"""The guided guest, compared with a transcription of its rules."""

import random
import struct
from dataclasses import replace
from fractions import Fraction

import pytest

from noria._core import FUEL_MAX, Sandbox, blake3
from noria.inference.engine.automaton import DEPTH_MAX, END, MARKER, RETURN, STATES_MAX, Automaton, Edge
from noria.inference.engine.errors import InvalidRequest
from noria.inference.engine.formats import RECORD, Guidance, Kind, decode_input, encode_input
from noria.inference.engine.fuel import GUIDED_BATCH, step_fuel
from noria.inference.engine.units import AnswerUnit, CheckUnit
from noria.inference.models.importer import import_model
from noria.inference.models.store import ModelStore
from tests.cases import CASES
from tests.inference.tiny_model import CONFIG, weights, write_folder, write_safetensors
from tests.work.model_modules import BEST, TOKENS, scores_command, steps, with_blobs

A, B, C = b"abc"
ANY_TEXT = Automaton((Edge(1, 0, 255, 1),))
LARGE = 20_000


@pytest.fixture(scope="module")
def miner(load, tiny_model):
    return load(tiny_model, guided=True)


@pytest.fixture(scope="module")
def rising(load, tmp_path_factory):
    """A large vocabulary whose scores rise with the token, which is the costliest order."""
    folder = tmp_path_factory.mktemp("rising")
    changes = {"vocab_size": LARGE, "hidden_size": 32, "num_attention_heads": 1, "num_hidden_layers": 1}
    tensors = weights(CONFIG | changes)
    tensors["model.embed_tokens.weight"] = [LARGE, 32], [100.0] * (32 * LARGE)
    tensors["lm_head.weight"] = [LARGE, 32], [index // 32 / LARGE for index in range(32 * LARGE)]
    write_safetensors(write_folder(folder, **changes) / "model.safetensors", tensors)
    return load(import_model(folder, ModelStore(folder / "models")), guided=True)


def guided(miner, guidance, **options):
    return replace(miner.request(**options), ends=(2, 3), guidance=guidance)


def greedy_records(miner, request, tokens, folder):
    """Return the best token and the running hash after each beginning of `tokens`."""
    texts, rules = miner.model.tokeniser.texts, request.guidance
    (folder := folder / "reference").mkdir(exist_ok=True)
    source = with_blobs(folder, scores_command(len(texts)), model=miner.installed.model_path.read_bytes())
    program, read = (
        Sandbox(folder / "cache").load(source.path.read_bytes(), blobs=folder),
        [*request.prompt, *tokens[:-1]],
    )
    output = program.run(steps(read, (TOKENS, len(read), len(tokens), BEST)), FUEL_MAX).output

    def symbols(token):
        return (
            [END]
            if token in request.ends
            else [*texts[token]] or [MARKER if token == rules.grammar.marker else 999]
        )

    running, records = blake3(encode_input(Kind.ANSWER, request, [])[16:]), b""
    for position, scores in enumerate(struct.iter_unpack(f"<{len(texts)}i", output)):
        before, allowed = tokens[:position], dict(enumerate(scores))
        for token in {*request.prompt, *before}:
            factor, count = Fraction(rules.repetition_thousandths, 1000), before.count(token)
            penalty = count and rules.presence_thousandths + count * rules.frequency_thousandths
            allowed[token] = int(scores[token] * factor ** (-1 if scores[token] > 0 else 1)) - int(
                Fraction(penalty * 4096, 1000)
            )
        if rules.grammar:
            start = [symbol for token in before for symbol in symbols(token)]
            allowed = {
                token: score
                for token, score in allowed.items()
                if rules.grammar.allows(start + symbols(token))
            }
        best = sorted(allowed.items(), key=lambda pair: -pair[1])[: rules.top_k] or [(2, scores[2])]
        best += [(best[0][0], -(2**31))] * (256 - len(best))
        running = blake3(running + b"".join(struct.pack("<Ii", *pair) for pair in best))
        records += RECORD.pack(best[0][0], running)
    return records


def random_grammar(chance):
    moves = [(RETURN, 0)] * 6 + [(target, resume) for target in (1, 2, 3) for resume in (0, 0, 1, 2, 3)]
    places = [(state, symbol) for state in (1, 2, 3) for symbol in (A, B, C, END, MARKER)]
    chosen = sorted(chance.sample(places, chance.choice([6, 12])))
    return Automaton(tuple(Edge(state, at, at, *chance.choice(moves)) for state, at in chosen), marker=0)


@pytest.mark.long
def test_the_ranking_follows_penalties_and_grammar(respell, tmp_path):
    chance = random.Random(0)
    words = ["".join(chance.choices("abc", k=chance.randint(1, 5))) for _ in range(99)]
    miner, lengths = respell("", *words, guided=True), set()
    for case in range(30 * CASES):
        penalties = (
            chance.randint(-2000, 2000),
            chance.randint(-2000, 2000),
            chance.choice([1, 700, 1000, 2000]),
        )
        guidance = Guidance(
            *penalties, chance.choice([1, 20, 256]), random_grammar(chance) if case % 5 else None
        )
        request = guided(miner, guidance, temperature=0, max_tokens=7)
        answer, outcome = miner.answer(request)
        assert outcome.output == greedy_records(miner, request, answer.tokens, tmp_path)
        assert decode_input(CheckUnit(answer).input) == (Kind.CHECK, request, tuple(answer.tokens))
        lengths.add(len(answer.tokens))
    assert {1, 7} <= lengths


@pytest.mark.long
@pytest.mark.parametrize("grammar", [None, ANY_TEXT], ids=["all", "the worst tokens"])
def test_a_large_vocabulary_is_ranked_within_the_fuel_bound(rising, grammar, tmp_path):
    request = guided(rising, Guidance(2000, grammar=grammar), temperature=0, max_tokens=3)
    answer, outcome = rising.answer(request)
    assert outcome.output == greedy_records(rising, request, answer.tokens, tmp_path)
    assert allowance_used(rising, request) < 0.8


def allowance_used(miner, request):
    answer, outcome = miner.answer(request)
    check, count = CheckUnit(answer), len(answer.tokens)
    bound, shares = miner.model.fuel_bound(request, 0, count, 0), []
    for fuel, limit, known in [(outcome.fuel, bound, 0), (miner.run(check).fuel, check.fuel_limit, count)]:
        exact = step_fuel(miner.model.price, len(request.prompt), known, count - known, GUIDED_BATCH)
        shares.append((fuel - exact) / (limit - exact))
    print(shares)
    return max(shares)


@pytest.mark.long
def test_the_fuel_bound_covers_the_costliest_requests(miner, respell):
    nesting = Automaton((Edge(1, A, A, 1, 1), Edge(1, B, B, RETURN)))
    states = Automaton(tuple(Edge(state, 0, MARKER, 1) for state in range(1, STATES_MAX + 1)))
    edges = Automaton(tuple(Edge(state, at, at, 1) for state in range(1, 100) for at in range(256)))
    for model, grammar, options in [
        (respell("ab" * 500, guided=True), nesting, {"max_tokens": 2}),
        (miner, states, {"max_tokens": 1}),
        (miner, edges, {"max_tokens": 1}),
        (miner, None, {"max_tokens": 1}),
        (miner, None, {"prompt": range(511)}),
        (miner, ANY_TEXT, {"prompt": range(400), "max_tokens": 100}),
    ]:
        assert allowance_used(model, guided(model, Guidance(1, 1, 1100, grammar=grammar), **options)) < 0.8


def test_sampling_never_leaves_the_grammar_and_a_full_stack_ends_the_answer(miner):
    grammar = Automaton((Edge(1, A, A, 1, 1),))
    answer, _ = miner.answer(guided(miner, Guidance(grammar=grammar), temperature=2, max_tokens=99))
    assert (answer.text, answer.finish_reason) == ("a" * DEPTH_MAX, "stop")
    assert (grammar.allows([A] * DEPTH_MAX), grammar.allows([A] * (DEPTH_MAX + 1))) == (True, False)


def test_a_guided_answer_is_checked_and_continued_across_batches(miner):
    request = guided(
        miner, Guidance(500, 500, grammar=ANY_TEXT), max_tokens=2 * GUIDED_BATCH + 2, stop="never"
    )
    whole, outcome = miner.answer(request)
    for count in (1, GUIDED_BATCH - 1, GUIDED_BATCH, GUIDED_BATCH + 1, 2 * GUIDED_BATCH + 1):
        answer = miner.received(request, outcome.output[: count * RECORD.size])
        assert miner.confirms(answer)
        input, output = AnswerUnit(answer).input, miner.finish(answer).output
        assert (answer.verdict(), miner.model.transcript(input, output)[1]) == (whole.verdict(), whole.text)


@pytest.mark.parametrize("engine", ["baseline", "pulley"])
def test_other_engines_give_the_same_result(miner, load, engine):
    request = guided(miner, Guidance(-300, 900, 1200, 40, ANY_TEXT))
    expected, found = (
        each.answer(request)[1] for each in (miner, load(miner.installed, engine, guided=True))
    )
    assert (found.output, found.fuel) == (expected.output, expected.fuel)


@pytest.mark.long
def test_a_damaged_input_is_refused_or_runs(miner):
    chance = random.Random(0)
    data = encode_input(
        Kind.ANSWER, guided(miner, Guidance(grammar=random_grammar(chance)), max_tokens=2), []
    )
    inputs = [data[:size] for size in range(len(data))]
    inputs += [
        data[:at] + bytes([byte]) + data[at + 1 :] for at in range(52, len(data)) for byte in (0, 4, 255)
    ]
    for input in inputs:
        outcome = miner.program.run(input, 10**10)
        assert outcome.status == 0 or outcome.output.startswith((b"the ", b"a number "))
        try:
            decoded = decode_input(input)
        except InvalidRequest:
            continue
        assert encode_input(*decoded) == input


def test_only_options_with_an_effect_need_the_guided_program(miner):
    assert miner.request(presence_penalty=0.0001, top_k=1000).guidance is None
    options = {"presence_penalty": -2, "frequency_penalty": 0.5, "repetition_penalty": 1.1, "top_k": 1}
    assert miner.request(**options).guidance == Guidance(-2000, 500, 1100, 1)
    for name in options:
        with pytest.raises(InvalidRequest, match=name):
            miner.request(**{name: -2.1})
    with pytest.raises(InvalidRequest, match="ignore_eos"):
        miner.request(grammar=ANY_TEXT)


@pytest.mark.parametrize(
    "edges",
    [
        [],
        [(1, A, B, 1), (1, B, C, 1)],
        [(1, B, A, 1)],
        [(1, A, 258, 1)],
        [(0, A, A, 1)],
        [(1, A, A, RETURN, 1)],
        [(1, A, A, STATES_MAX + 1)],
    ],
)
def test_an_invalid_automaton_is_refused(edges):
    with pytest.raises(ValueError, match="grammar"):
        Automaton(tuple(Edge(*edge) for edge in edges))
