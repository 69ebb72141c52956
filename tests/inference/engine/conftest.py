"""Models in the sandbox."""

import shutil
import struct
from dataclasses import dataclass, replace

import pytest

from noria._core import ModelContext, Program, Sandbox, blake3
from noria.inference.engine.answer import Answer
from noria.inference.engine.formats import RECORD, Kind, encode_input
from noria.inference.engine.language_model import LanguageModel
from noria.inference.engine.program import model_program
from noria.inference.engine.units import AnswerUnit, CheckUnit
from noria.inference.models.store import InstalledModel
from noria.work.attachments import attachments
from noria.work.units.ids import blob_id, program_id
from tests.inference.engine.vocabularies import blob_of


@dataclass
class Miner:
    installed: InstalledModel
    model: LanguageModel
    program: Program

    def request(self, prompt=(40, 50, 60), **options):
        return self.model.request(prompt, **{"max_tokens": 12, "ignore_end": True} | options)

    def run(self, unit):
        return self.program.run(unit.input, unit.fuel_limit)

    def finish(self, answer):
        unit = AnswerUnit(answer)
        outcome = self.run(unit)
        unit.finish(outcome.status, outcome.output, outcome.fuel)
        return outcome

    def answer(self, request):
        answer = Answer(self.model, request)
        return answer, self.finish(answer)

    def received(self, request, output):
        answer = Answer(self.model, request)
        AnswerUnit(answer).feed(output)
        return answer

    def confirms(self, answer):
        check = CheckUnit(answer)
        outcome = self.run(check)
        return check.agrees(outcome.status, outcome.output)

    def reference(self, request, tokens):
        """Return each position's best pairs and the records for any tokens, computed without the guest."""
        scores = ModelContext(self.installed.model_path).step([*request.prompt, *tokens[:-1]], len(tokens))
        positions = [scores[at : at + 2048] for at in range(0, len(scores), 2048)]
        running, records = blake3(encode_input(Kind.ANSWER, request, [])[16:]), b""
        for token, best in zip(tokens, positions, strict=True):
            running = blake3(running + best)
            records += RECORD.pack(token, running)
        return [list(struct.iter_unpack("<Ii", best)) for best in positions], records


@pytest.fixture(scope="module")
def load(tmp_path_factory):
    cache = tmp_path_factory.mktemp("compiled")

    def load(installed, engine="wasmtime", guided=False):
        weights, tokeniser = attachments(installed.module())
        module = model_program(weights.id, weights.size, tokeniser.id, tokeniser.size, guided=guided)
        program = Sandbox(cache, engine).load(module, blobs=installed.folder)
        return Miner(installed, LanguageModel.open(installed), program)

    return load


@pytest.fixture
def respell(load, tiny_model, tmp_path):
    """Load the tiny model with other texts for its tokens."""

    def respell(*texts, guided=False):
        blob = blob_of(tokens=(texts * 512)[:512], merges=[], control=[])
        model = replace(tiny_model, folder=tmp_path, tokeniser_id=blob_id(blob))
        shutil.copy(tiny_model.model_path, model.model_path)
        model.tokeniser_path.write_bytes(blob)
        module = model_program(model.model_id, model.model_path.stat().st_size, blob_id(blob), len(blob))
        model.program_path.write_bytes(module)
        return load(replace(model, program_id=program_id(module)), guided=guided)

    return respell
