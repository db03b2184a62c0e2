// The key list view. Searches run on the server; the page loads only the keys that it shows.

import {
    buildViewUrl,
    button,
    chip,
    code,
    errorNotice,
    field,
    h,
    heading,
    input,
    link,
    mutedParagraph,
    relativeTime,
    select,
    setContent,
    stateBadge,
    table,
} from "./elements.js";
import { KEY_STATE_TONES, KEY_USAGE_LABELS, formatCount, formatEnumName, formatKeySpec } from "./format.js";
import { showCreateKeyDialog } from "./new-key.js";
import { call, sleep } from "./service.js";

const PAGE_SIZE = 50;
const SEARCH_DEBOUNCE_MS = 200; // the search starts after this long without a keystroke
const MAX_VISIBLE_TAGS = 3;
const COLUMNS = ["Key", "State", "Type", "Tags", "Created", "Last used"];

export function renderKeysView({ query, signal, caller }) {
    const text = input("text", {
        type: "search",
        maxlength: 256,
        value: query.get("text") ?? "",
        placeholder: "Alias, key ID or tag=value",
    });
    const state = select(
        "state",
        [["", "Any"], ...[...KEY_STATE_TONES.keys()].map((keyState) => [keyState, formatEnumName(keyState)])],
        query.get("state"),
    );
    const [results, status, next] = [h("div", {}), h("span", { role: "status" }), h("span", {})];
    let searchController = new AbortController();

    async function search(delay, previous = { keys: [] }) {
        searchController.abort();
        searchController = new AbortController();
        const searchSignal = AbortSignal.any([signal, searchController.signal]);
        results.setAttribute("aria-busy", "true");
        setContent(status, "Searching…");
        try {
            await sleep(delay, searchSignal);
            history.replaceState(null, "", buildViewUrl(["keys"], { text: text.value, state: state.value }));
            const criteria = { Text: text.value || undefined, KeyState: state.value || undefined };
            showResult(await fetchNextPage(criteria, previous, showKeys, searchSignal));
        } catch (error) {
            if (searchSignal.aborted) return;
            [status, next].forEach((element) => setContent(element));
            setContent(results, errorNotice(error));
        }
        results.removeAttribute("aria-busy");
    }

    function showKeys(keys) {
        const emptyText =
            text.value || state.value ? "No matching keys." : "This account has no keys in this region yet.";
        setContent(results, keys.length ? table("Keys", COLUMNS, keys.map(renderRow)) : mutedParagraph(emptyText));
    }

    function showResult(result) {
        showKeys(result.keys);
        setContent(status, `${result.marker ? "The first " : ""}${formatCount(result.keys.length, "key")}`);
        setContent(next, result.marker && button("Show more", () => search(0, result)));
    }

    const submit = (event) => {
        event.preventDefault();
        search(0);
    };
    const form = h(
        "form",
        { class: "filters", role: "search", input: () => search(SEARCH_DEBOUNCE_MS), submit },
        field("Search", text),
        field("State", state),
    );
    search(0);
    return [
        heading(
            "Keys",
            `Account ${caller.Account} in ${caller.Region}`,
            button("Create key", () => showCreateKeyDialog(caller), { class: "primary" }),
        ),
        h("div", { class: "card" }, form, results, h("div", { class: "card-foot" }, status, next)),
    ];
}

/** Each request scans a limited number of keys, so a page can take several. `onProgress` gets the keys so far. */
async function fetchNextPage(criteria, previous, onProgress, signal) {
    const keys = [];
    let { marker } = previous;
    do {
        const page = await call(
            "Keystead.SearchKeys",
            { ...criteria, Limit: PAGE_SIZE - keys.length, Marker: marker },
            signal,
        );
        keys.push(...page.Keys);
        marker = page.NextMarker;
        if (page.Keys.length) onProgress([...previous.keys, ...keys]);
    } while (marker && keys.length < PAGE_SIZE);
    return { keys: [...previous.keys, ...keys], marker };
}

function renderRow({ KeyMetadata: key, Aliases, Tags, LastUsedDate }) {
    const name = Aliases[0]?.replace("alias/", "");
    const hiddenTags = Tags.length - MAX_VISIBLE_TAGS;
    return [
        h(
            "div",
            { class: "name-cell" },
            link(["keys", key.KeyId], {}, name ?? code(key.KeyId)),
            h("small", {}, key.Description || (name && code(key.KeyId))),
        ),
        stateBadge(key.KeyState),
        h("div", { class: "nowrap" }, formatKeySpec(key.KeySpec), h("small", {}, KEY_USAGE_LABELS.get(key.KeyUsage))),
        h(
            "div",
            { class: "row chips" },
            Tags.slice(0, MAX_VISIBLE_TAGS).map((tag) => chip(`${tag.TagKey}=${tag.TagValue}`)),
            hiddenTags > 0 && chip(`${hiddenTags} more`),
        ),
        relativeTime(key.CreationDate),
        LastUsedDate ? relativeTime(LastUsedDate) : h("span", { class: "muted" }, "never"),
    ];
}
