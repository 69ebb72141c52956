// Finds stop strings across tokens. Knuth-Morris-Pratt keeps the fuel linear in the text's length.
#pragma once

#include "host.h"

enum { STOPS_MAX = 16, STOP_BYTES_MAX = 255, TOKEN_BYTES_MAX = 1024, COUNT_START = 8, OFFSETS_START = 16 };

typedef struct {
    const uint8_t *text;
    uint32_t size, matched;
    uint8_t fallback[STOP_BYTES_MAX];
} Stop;

static Stop stops[STOPS_MAX];
static uint32_t stop_count;
static int tokeniser;

static uint32_t advance(const Stop *stop, uint32_t matched, uint8_t byte) {
    while (matched && stop->text[matched] != byte) matched = stop->fallback[matched - 1];
    return matched + (stop->text[matched] == byte);
}

static void open_tokeniser(void);

// In `data`, each string follows a byte with its length.
static void prepare_stops(const uint8_t *data, size_t size) {
    if (size == 0) return;
    for (size_t at = 0; at < size; at += 1 + data[at]) {
        REQUIRE(stop_count < STOPS_MAX && data[at] && data[at] < size - at, "the stop strings are invalid");
        Stop *stop = &stops[stop_count++];
        stop->text = data + at + 1;
        stop->size = data[at];
        for (uint32_t i = 1; i < stop->size; i++)
            stop->fallback[i] = advance(stop, stop->fallback[i - 1], stop->text[i]);
    }
    open_tokeniser();
}

static void open_tokeniser(void) {
    static const char path[] = "tokeniser";
    const uint64_t read_and_seek = 6;
    REQUIRE(path_open(ROOT, 0, path, sizeof path - 1, 0, read_and_seek, 0, 0, &tokeniser) == 0,
            "the program has no tokeniser");
}

// Call this once for each token of the answer, until it returns true.
static bool completes_stop(uint32_t token) {
    if (stop_count == 0) return false;
    uint32_t range[2];
    uint8_t text[TOKEN_BYTES_MAX];
    REQUIRE(read_at(tokeniser, OFFSETS_START + 4ull * token, range, sizeof range), "the tokeniser is invalid");
    uint32_t size = range[1] - range[0];
    REQUIRE(size <= sizeof text && read_at(tokeniser, range[0], text, size), "the tokeniser is invalid");
    for (Stop *stop = stops; stop < stops + stop_count; stop++) {
        for (uint32_t i = 0; i < size; i++) {
            stop->matched = advance(stop, stop->matched, text[i]);
            if (stop->matched == stop->size) return true;
        }
    }
    return false;
}
