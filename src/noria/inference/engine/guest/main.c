// Answers a prompt, checks an answer, or checks the start of an answer and continues it.
// formats.py writes the input. fuel.py mirrors every call of model_step.
// With GUIDED, it also takes requests with penalties and a grammar. Without, its bytes must never change.

#include "host.h"
#include "sampler.h"
#include "stops.h"

enum { TOKENS_MAX = 1 << 17, ENDS_MAX = 16, CHECK_BATCH = 512 };
enum { ANSWER, CHECK };
static const uint64_t MAGIC = 0x316d6c6169726f6e;  // "norialm1"

#ifdef GUIDED
#include "guidance.h"
#define IF_GUIDED(value, otherwise) (unit.magic == MAGIC + (1ull << 56) ? value : otherwise)  // "norialm2"
#else
#define IF_GUIDED(value, otherwise) (otherwise)
#endif
#define WHEN_GUIDED(action) IF_GUIDED(action, (void)0)
#define BATCH IF_GUIDED(GUIDED_BATCH, CHECK_BATCH)

typedef struct { uint64_t magic; uint32_t kind, known; } Unit;

// The end tokens, the prompt, the stop strings and any guidance follow this header.
typedef struct {
    uint8_t salt[16];
    Sampling sampling;
    uint32_t max_tokens, ends, prompt, stop_bytes;
    uint32_t tokens[];
} Request;

typedef struct { uint32_t token; Hash running; } Record;
typedef struct { uint32_t valid; Hash records; } Verdict;

static Unit unit;
static Request *request;
static uint32_t *tokens;  // the prompt, then the answer
static uint32_t fed;      // the number of tokens in the model's context
static uint32_t chosen;   // the number of tokens in the answer
static Hash running;
static bool finished;

static void read_input(void) {
    Request head;
    REQUIRE(read_at(INPUT, 0, &unit, sizeof unit) && IF_GUIDED(true, unit.magic == MAGIC) && unit.kind <= CHECK &&
                read_at(INPUT, sizeof unit, &head, sizeof head),
            "the input is not a request for a language model: use `noria serve-model`");
    REQUIRE(head.prompt && head.prompt <= TOKENS_MAX && head.max_tokens && head.max_tokens <= TOKENS_MAX &&
                unit.known <= head.max_tokens && (unit.known || unit.kind == ANSWER) &&
                head.ends <= ENDS_MAX && head.stop_bytes <= STOPS_MAX * (1 + STOP_BYTES_MAX) &&
                head.sampling.temperature <= 2000 && head.sampling.top_p <= 1000,
            "a number in the request is out of range");

    size_t plain = sizeof head + 4 * (head.ends + head.prompt) + head.stop_bytes;
    size_t size = IF_GUIDED(plain + read_guidance(sizeof unit + plain, head.ends), plain);
    request = allocate(size);
    tokens = allocate(4 * (head.prompt + head.max_tokens));
    uint8_t excess;
    REQUIRE(read_at(INPUT, sizeof unit, request, size) &&
                read_at(INPUT, sizeof unit + size, tokens + head.prompt, 4 * unit.known) &&
                !read_at(INPUT, sizeof unit + size + 4 * unit.known, &excess, 1),
            "the input's length does not match its header");
    __builtin_memcpy(tokens, request->tokens + head.ends, 4 * head.prompt);
    prepare_stops((uint8_t *)request + plain - head.stop_bytes, head.stop_bytes);
    WHEN_GUIDED(prepare_guidance((uint8_t *)request + plain, request->tokens, head.ends, head.prompt, unit.known));
    // The salt enters every hash. Otherwise an output's id would confirm a guess of the prompt.
    blake3(request, size, &running);
}

// Scores the next `count` positions of the answer. The tokens of all but the last must be known.
static void score(uint32_t count, Best *best) {
    uint32_t length = request->prompt + chosen + count - 1;
    REQUIRE(IF_GUIDED(model_scores(tokens + fed, length - fed, count, scores),
                      model_step(tokens + fed, length - fed, count, best)) >= 0,
            "the model's context is full");
    fed = length;
}

static Record choose(const Best *best) {
    struct { Hash previous; Best best; } link = {running, *best};
    blake3(&link, sizeof link, &running);
    uint32_t token = sample(&request->sampling, best, request->prompt + chosen);
    WHEN_GUIDED(note(token));
    finished = ++chosen == request->max_tokens || completes_stop(token);
    for (uint32_t i = 0; i < request->ends; i++) finished |= token == request->tokens[i];
    return (Record){token, running};
}

// Returns the number of known tokens before the first that an answer would not have.
static uint32_t replay(Record *records) {
    Best *best = allocate(sizeof(Best) * CHECK_BATCH);
    for (uint32_t i = 0; i < unit.known; i++) {
        if (finished) return i;
        if (i % BATCH == 0) score(unit.known - i < BATCH ? unit.known - i : BATCH, best);
        WHEN_GUIDED(rank(i % BATCH, &best[i % BATCH]));
        records[i] = choose(&best[i % BATCH]);
        if (records[i].token != tokens[request->prompt + i]) return i;
    }
    return unit.known;
}

static bool check(void) {
    Record *records = allocate(sizeof(Record) * unit.known);
    Verdict verdict = {.valid = replay(records)};
    blake3(records, sizeof(Record) * verdict.valid, &verdict.records);
    write_to(OUTPUT, &verdict, sizeof verdict);
    return verdict.valid == unit.known;
}

__attribute__((export_name("_start"))) void run(void) {
    read_input();
    prepare_sampler();
    if (unit.known && !check()) return;
    while (unit.kind == ANSWER && !finished) {
        Best best;
        score(1, &best);
        WHEN_GUIDED(rank(0, &best));
        Record record = choose(&best);
        tokens[fed] = record.token;
        write_to(OUTPUT, &record, sizeof record);
    }
}
