// One search for keys, whose pages are loaded as they are needed.

import { getDisplayState } from "./format.js";
import { call } from "./service.js";

const KEYS_PER_REQUEST = 100;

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
    #state;

    constructor(text, state) {
        this.#text = text.trim().replace(/(^|\s)alias\//g, "$1");
        this.#state = state;
    }

    get isComplete() {
        return !this.#position;
    }

    /** Whether a key that is not loaded yet may have exactly the name or tag that was asked for. */
    get mayLackExactMatches() {
        return Boolean(this.#text) && !this.isComplete && !this.#position.IncludeDescriptions;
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
            this.keys.push(key);
        }
        this.hasAnswered = true;
        if (page.NextMarker) this.#position = { ...this.#position, Marker: page.NextMarker };
        else this.#position = this.mayLackExactMatches ? { IncludeDescriptions: true } : undefined;
    }

    /** Return the keys, beginning with those whose names or tags equal the most words: tenant=12 before tenant=120. */
    listBestFirst() {
        if (!this.#text) return this.keys;
        const words = [this.#text, ...this.#text.split(/\s+/)];
        const scores = new Map(this.keys.map((key) => [key, scoreExactMatches(key, words)]));
        return this.keys.toSorted((first, second) => scores.get(second) - scores.get(first));
    }
}

/** The search ignores case, but a key that agrees in case too is the better match. */
function scoreExactMatches({ Aliases, Tags }, words) {
    const labels = [
        ...Aliases.map((alias) => alias.replace("alias/", "")),
        ...Tags.flatMap((tag) => [`${tag.TagKey}=${tag.TagValue}`, tag.TagValue]),
    ];
    const lowerLabels = labels.map((label) => label.toLowerCase());
    return words.reduce((score, word) => score + labels.includes(word) + lowerLabels.includes(word.toLowerCase()), 0);
}

function parseKey({ KeyMetadata, IsSuspended, IsRolledBack, ...details }) {
    const state = IsRolledBack ? "RolledBack" : getDisplayState(KeyMetadata.KeyState, IsSuspended);
    return { ...KeyMetadata, ...details, state };
}
