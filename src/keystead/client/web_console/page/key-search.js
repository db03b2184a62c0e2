// One search for keys, whose pages are loaded as they are needed.

import { getDisplayState } from "./format.js";
import { call } from "./service.js";

const KEYS_PER_REQUEST = 100;
const MIN_ID_PART_LENGTH = 4; // shorter words occur in most IDs by chance

/**
 * Each request scans a limited number of keys, so a page can be empty although more follow. Searching descriptions is
 * slow, so it is a second pass: matches in aliases and tags appear first, and at once.
 */
export class KeySearch {
    keys = [];
    startTime = Date.now() / 1000;
    hasAnswered = false;
    #ids = new Set();
    #position = {};
    #text;
    #words;
    #state;

    constructor(text, state) {
        this.#text = text
            .trim()
            .replace(/(^|\s)alias\//g, "$1")
            .replace(/\s+=\s+/g, "=");
        this.#words = this.#text.split(/\s+/).filter(Boolean);
        this.#state = state;
    }

    get isComplete() {
        return !this.#position;
    }

    /**
     * Whether a key that is not loaded yet may have exactly a name or tag that was asked for. With several words, even
     * the second pass may find one, because another word may be only in its description.
     */
    get mayLackExactMatches() {
        return !this.isComplete && this.#words.length > (this.#position.IncludeDescriptions ? 1 : 0);
    }

    async loadPage(signal) {
        const [text, state] = [this.#text, this.#state];
        const criteria = {
            Text: text || undefined,
            KeyState: (state === "Suspended" ? "Disabled" : state) || undefined,
        };
        const request = { ...criteria, ...this.#position, Limit: KEYS_PER_REQUEST };
        const page = await call("Keystead.SearchKeys", request, signal);
        for (const key of page.Keys.map(parseKey)) {
            if (this.#ids.has(key.KeyId) || (state && key.state !== state)) continue;
            this.#ids.add(key.KeyId);
            this.keys.push(rankLabels(key, [text, ...this.#words].filter(Boolean)));
        }
        this.hasAnswered = true;
        if (page.NextMarker) this.#position = { ...this.#position, Marker: page.NextMarker };
        else this.#position = text && !this.#position.IncludeDescriptions ? { IncludeDescriptions: true } : undefined;
    }

    /** Return the keys, beginning with those whose names or tags equal the most words: tenant=12 before tenant=120. */
    listBestFirst() {
        return this.keys.toSorted((first, second) => second.score - first.score);
    }
}

/** Return a key with a score for its exact matches, and with its names and tags in the order of how well they match. */
function rankLabels(key, words) {
    const rank = (items, getLabels) => {
        const ranked = items.map((item) => ({ item, score: scoreMatches(getLabels(item), words) }));
        return ranked.sort((first, second) => second.score - first.score);
    };
    const getTagLabels = (tag) => [`${tag.TagKey}=${tag.TagValue}`, tag.TagValue];
    const names = key.Aliases.map((alias) => alias.replace("alias/", ""));
    const [rankedNames, rankedTags] = [rank(names, (name) => [name]), rank(key.Tags, getTagLabels)];
    const labels = [...names, ...key.Tags.flatMap(getTagLabels)];
    const matches = ({ score }) => score > 0;
    return {
        ...key,
        names: rankedNames.map(({ item }) => item),
        Tags: rankedTags.map(({ item }) => item),
        matchingNames: rankedNames.filter(matches).length,
        matchingTags: rankedTags.filter(matches).length,
        isIdMatch: words.some((word) => word.length >= MIN_ID_PART_LENGTH && key.KeyId.includes(word.toLowerCase())),
        score: words.reduce((score, word) => score + scoreExactMatch(labels, word), 0),
    };
}

function scoreMatches(labels, words) {
    const isPart = (word) => labels.some((label) => label.toLowerCase().includes(word.toLowerCase()));
    return words.reduce((score, word) => score + isPart(word) + scoreExactMatch(labels, word), 0);
}

/** The search ignores case, but a key that agrees in case too is the better match. */
function scoreExactMatch(labels, word) {
    return labels.includes(word) + labels.some((label) => label.toLowerCase() === word.toLowerCase());
}

function parseKey({ KeyMetadata, IsSuspended, IsRolledBack, ...details }) {
    const state = IsRolledBack ? "RolledBack" : getDisplayState(KeyMetadata.KeyState, IsSuspended);
    return { ...KeyMetadata, ...details, state };
}
