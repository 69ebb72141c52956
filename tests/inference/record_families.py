"""Record the logits and prompts of `transformers`, so that the tests need neither it nor the makers' files.

Run ``python -m tests.inference.record_families TEMPLATES OUTPUT`` with torch and transformers; it does not
need Noria. TEMPLATES holds the makers' chat templates under the names that the package trl gives them in its
folder ``chat_templates``. OUTPUT receives the models as `save_pretrained` writes them.
"""

import json
import sys
import tempfile
from pathlib import Path

import torch
from transformers import AutoModelForCausalLM
from transformers.utils.chat_template_utils import render_jinja_template

from tests.inference.engine.conversations import CONVERSATIONS
from tests.inference.model_families import CONFIGS, tokens_of, write_family

TEMPLATES = ["llama3", "llama3_2", "qwen2_5", "qwen3", "qwen3_instruct_2507", "qwen3_thinking_2507"]


def record_model(family, output):
    with tempfile.TemporaryDirectory() as folder:
        path = write_family(Path(folder), family)
        model, faults = AutoModelForCausalLM.from_pretrained(path, output_loading_info=True)
        assert not any(faults.values()), faults
        model.save_pretrained(output)
    tokens, frequencies = tokens_of(family), model.model.rotary_emb.inv_freq
    result, stride = model(torch.tensor([tokens]), output_hidden_states=True), len(tokens) // 32
    assert family == "llama" or result.hidden_states[1].max() > 3000
    best = result.logits[0, stride - 1 :: stride].topk(6)
    return {
        "config": json.loads((output / "config.json").read_text()),
        "frequencies": frequencies.tolist() if family == "llama" else [],
        "tokens": best.indices.tolist(),
        "logits": best.values.double().round(decimals=3).tolist(),
    }


def record_prompts(name, template):
    for case, (messages, tools) in CONVERSATIONS.items():
        # Llama 3's template knows no tools, and its successors refuse two calls in one message.
        has_tools = tools or any("tool_calls" in message for message in messages)
        if (name == "llama3" and has_tools) or (name.startswith("llama") and case == "two calls"):
            continue
        (prompt,), _ = render_jinja_template(
            [messages],
            tools=[{"type": "function", "function": tool} for tool in tools] or None,
            chat_template=template,
            add_generation_prompt=True,
            bos_token="<|begin_of_text|>",
            date_string="26 Jul 2024",
            enable_thinking=case == "turns",
        )
        yield f"{name}/{case}", prompt


def save(name, entries):
    lines = ",\n".join(f"{json.dumps(key)}: {json.dumps(value)}" for key, value in entries)
    (Path(__file__).parent / name).write_text(f"{{\n{lines}\n}}\n")


if __name__ == "__main__":
    templates, output = map(Path, sys.argv[1:])
    with torch.no_grad():
        save("models/recorded_logits.json", [(name, record_model(name, output / name)) for name in CONFIGS])
    texts = {name: (templates / f"{name}.jinja").read_text() for name in TEMPLATES}
    save("engine/recorded_prompts.json", [entry for item in texts.items() for entry in record_prompts(*item)])
