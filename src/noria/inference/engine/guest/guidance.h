// Ranks the whole vocabulary under penalties and a grammar. Only guided.wasm has this code.
#pragma once

#include "grammar.h"
#include "stops.h"

int IMPORT("noria", model_scores)(const uint32_t *tokens, size_t n, size_t last, int32_t *scores);

enum { GUIDED_BATCH = 64, KEYS_MAX = 8192, SCORE_ONE = 4096 };
// A token's entry in `uses` has two flags, and then the number of its uses in the answer.
enum { IS_END = 1, IS_SEEN = 2, ONE_USE = 4 };

// Penalties are in thousandths. The grammar's edges follow this header.
typedef struct {
    int32_t presence, frequency;
    uint32_t repetition, top_k, marker, states, edges;
} Guidance;

static Guidance guidance;
static uint32_t vocabulary, first_end;
static const uint8_t *blob;  // the tokeniser
static const uint32_t *offsets;
static uint32_t *uses;
static int32_t *scores;

// Returns the size of the guidance, with its edges.
static size_t read_guidance(size_t offset, uint32_t ends) {
    REQUIRE(read_at(INPUT, offset, &guidance, sizeof guidance) && guidance.presence + 2000u <= 4000 &&
                guidance.frequency + 2000u <= 4000 && guidance.repetition - 1 < 2000 && guidance.top_k - 1 < BEST &&
                guidance.states <= STATES_MAX && guidance.edges <= EDGES_MAX && (ends || !guidance.states),
            "the guidance is invalid");
    return sizeof guidance + sizeof(Edge) * guidance.edges;
}

// `tokens` has the end tokens and then the prompt.
static void prepare_guidance(const uint8_t *data, const uint32_t *tokens, uint32_t ends, uint32_t prompt,
                             uint32_t known) {
    uint32_t size;
    open_tokeniser();
    REQUIRE(read_at(tokeniser, COUNT_START, &vocabulary, 4) &&
                read_at(tokeniser, OFFSETS_START + 4 * vocabulary, &size, 4),
            "the tokeniser is invalid");
    uses = allocate(4 * vocabulary);
    scores = allocate(4 * vocabulary * (known < GUIDED_BATCH ? known + 1 : GUIDED_BATCH));
    for (uint32_t i = 0; i < ends + prompt; i++) {
        REQUIRE(tokens[i] < vocabulary, "the request has an unknown token");
        uses[tokens[i]] |= i < ends ? IS_END : IS_SEEN;
    }
    if (!guidance.states) return;
    first_end = tokens[0];
    blob = allocate(size);
    REQUIRE(read_at(tokeniser, 0, (void *)blob, size), "the tokeniser is invalid");
    offsets = (const uint32_t *)(blob + OFFSETS_START);
    prepare_grammar(data + sizeof guidance, guidance.states, guidance.edges);
}

__attribute__((always_inline)) static inline bool follow_token(Place *at, uint32_t token) {
    if (uses[token] & IS_END) return follow(at, END);
    const uint8_t *text = blob + offsets[token], *end = blob + offsets[token + 1];
    if (text == end) return token == guidance.marker && follow(at, MARKER);
    for (; text < end; text++)
        if (!follow(at, *text)) return false;
    return true;
}

static int32_t penalised(int64_t score, uint32_t use) {
    int64_t count = use / ONE_USE, repetition = guidance.repetition;
    score = score > 0 ? score * 1000 / repetition : score * repetition / 1000;
    if (count) score -= (guidance.presence + count * guidance.frequency) * SCORE_ONE / 1000;
    return score < INT32_MIN ? INT32_MIN : score > INT32_MAX ? INT32_MAX : score;
}

// Higher keys are better: a higher score, or the same score and a lower token.
static int64_t key_of(int32_t score, uint32_t token) { return (int64_t)score * (1ll << 32) + ~token; }

static void sift(int64_t *heap, uint32_t count, uint32_t at) {
    int64_t key = heap[at];
    for (uint32_t child; (child = 2 * at + 1) < count; at = child) {
        child += child + 1 < count && heap[child + 1] > heap[child];
        if (heap[child] < key) break;
        heap[at] = heap[child];
    }
    heap[at] = key;
}

// Keeps the best keys, in order, and returns their number. A heap bounds the fuel for any scores.
static uint32_t keep_best(int64_t *keys, uint32_t count) {
    int64_t best[BEST];
    uint32_t kept = 0;
    for (uint32_t at = count / 2; at--;) sift(keys, count, at);
    while (count && kept < guidance.top_k) {
        best[kept++] = keys[0];
        keys[0] = keys[--count];
        sift(keys, count, 0);
    }
    __builtin_memcpy(keys, best, sizeof *best * kept);
    return kept;
}

// Ranks the allowed tokens for a position of the latest step.
static void rank(uint32_t position, Best *best) {
    static int64_t keys[KEYS_MAX];
    const int32_t *row = scores + position * vocabulary;
    uint32_t count = 0;
    int64_t least = INT64_MIN;
    for (uint32_t token = 0; token < vocabulary; token++) {
        int64_t key = key_of(uses[token] & IS_SEEN ? penalised(row[token], uses[token]) : row[token], token);
        Place at = place;
        if (key < least || (moves && !follow_token(&at, token))) continue;
        keys[count++] = key;
        if (count == KEYS_MAX) {
            count = keep_best(keys, count);
            least = keys[count - 1];
        }
    }
    count = keep_best(keys, count);
    // A dead end finishes the answer. The client then finds it incomplete.
    if (count == 0) keys[count++] = key_of(row[first_end], first_end);
    for (uint32_t i = 0; i < BEST; i++)
        best->ranked[i] = i < count ? (Candidate){~keys[i], keys[i] >> 32} : (Candidate){~keys[0], INT32_MIN};
}

// Call this for each token of the answer.
static void note(uint32_t token) {
    Place at = place;
    if (moves && follow_token(&at, token)) move_to(at);
    uses[token] = (uses[token] | IS_SEEN) + ONE_USE;
}
