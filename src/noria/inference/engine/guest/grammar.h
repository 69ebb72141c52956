// A deterministic pushdown automaton over the bytes of an answer. automaton.py defines it.
#pragma once

#include "host.h"

enum { END = 256, MARKER, SYMBOLS, STATES_MAX = 1 << 15, EDGES_MAX = 1 << 17, DEPTH_MAX = 64, RETURN = 0xffff };

typedef struct { uint16_t target, resume; } Move;
typedef struct { uint16_t state, low, high; Move move; } Edge;
// The stack is `kept` entries of `resumes` and then `added` entries of `trial`, so a trial changes nothing.
typedef struct { uint32_t state, kept, added; } Place;

static Move (*moves)[SYMBOLS];
static uint16_t resumes[DEPTH_MAX], trial[DEPTH_MAX];
static Place place = {.state = 1};

static void prepare_grammar(const uint8_t *data, uint32_t states, uint32_t edges) {
    moves = allocate(sizeof *moves * (states + 1));
    for (uint32_t i = 0; i < edges; i++) {
        Edge edge;
        __builtin_memcpy(&edge, data + sizeof edge * i, sizeof edge);
        Move move = edge.move;
        REQUIRE(edge.state <= states && edge.high < SYMBOLS && move.resume <= states &&
                    (move.target == RETURN ? !move.resume : move.target <= states),
                "the grammar is invalid");
        for (uint32_t symbol = edge.low; symbol <= edge.high; symbol++) moves[edge.state][symbol] = move;
    }
}

// Returns whether the grammar allows the symbol.
static inline bool follow(Place *at, uint32_t symbol) {
    Move move = moves[at->state][symbol];
    at->state = move.target;
    if (move.resume) {
        if (at->kept + at->added == DEPTH_MAX) return false;
        trial[at->added++] = move.resume;
    } else if (move.target == RETURN) {
        at->state = at->added ? trial[--at->added] : at->kept ? resumes[--at->kept] : 0;
    }
    return at->state;
}

// Accepts the latest trial.
static void move_to(Place at) {
    for (uint32_t i = 0; i < at.added; i++) resumes[at.kept + i] = trial[i];
    place = (Place){at.state, at.kept + at.added, 0};
}
