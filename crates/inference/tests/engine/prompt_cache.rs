//! A restored beginning gives the same bits, and only to its owner.

use noria_inference::{Context, Kernel, Model, Plan, PromptCache};

use crate::cases::{Random, scores, seeds, small_plan, step};

fn model() -> Model {
    Model::load(Random(0).blob(&Plan { context_max: 200, ..small_plan() })).unwrap()
}

/// Reads a text, and returns the number of tokens that came from the cache.
fn read(cache: &mut PromptCache, owner: &[u8], model: &Model, text: &[u32]) -> usize {
    let mut context = Context::new(model);
    let known = cache.restore(owner, &mut context, text);
    assert_eq!(cache.restore(owner, &mut context, text), 0);
    let rest = step(&mut context, &text[known..], text.len() - known);
    assert!(rest == scores(model, Kernel::best(), text)[known..], "{model:?}");
    cache.keep(owner, &context);
    known
}

#[test]
fn texts_that_branch_anywhere_get_the_scores_of_an_empty_cache() {
    for mut random in seeds(40).map(Random) {
        let (model, mut cache) = (Model::load(random.any_blob()).unwrap(), PromptCache::new(1 << 30));
        let mut text = Vec::new();
        for _ in 0..6 {
            let (shared, other) = (random.below(text.len() + 1), random.text(model.plan()));
            text.splice(shared.., other[shared..].iter().copied().take(random.below(other.len() + 1)));
            assert!(read(&mut cache, b"a", &model, &text) >= shared);
        }
    }
}

#[test]
fn owners_and_models_share_nothing() {
    let (first, second, mut cache) = (model(), model(), PromptCache::new(1 << 20));
    let turns = [(b"a", &first), (b"b", &first), (b"a", &second), (b"a", &first), (b"b", &first)];
    assert_eq!(turns.map(|(owner, model)| read(&mut cache, owner, model, &[7; 9])), [0, 0, 0, 9, 9]);
}

#[test]
fn the_oldest_text_makes_room_and_a_long_one_keeps_its_beginning() {
    let model = model();
    let room = 64 * model.plan().cache_bytes_per_token();
    let mut cache = PromptCache::new(room);
    let turns = [(1, 9), (2, 9), (1, 20), (3, 9), (1, 30), (2, 9), (4, 100), (4, 100)];
    let known = turns.map(|(token, length)| read(&mut cache, b"a", &model, &vec![token; length]));
    assert_eq!((known, cache.bytes()), ([0, 0, 9, 0, 20, 0, 0, 64], room));
    let mut none = PromptCache::new(0);
    assert_eq!([(); 2].map(|()| read(&mut none, b"a", &model, &[1])), [0, 0]);
}
