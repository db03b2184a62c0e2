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
} from "./elements.js";
import {
    formatCount,
    formatEnumName,
    formatKeySpec,
    getDisplayState,
    KEY_STATE_TONES,
    KEY_USAGE_LABELS,
} from "./format.js";
import { showCreateKeyDialog } from "./new-key.js";
import { call, sleep } from "./service.js";
import { sortableTable } from "./table.js";

const PAGE_SIZE = 50;
const SEARCH_DEBOUNCE_MS = 200; // the search starts after this long without a keystroke
const MAX_VISIBLE_TAGS = 3;
const COLUMNS = [
    { name: "Key", sortBy: (key) => getAlias(key) ?? key.KeyId, render: renderName },
    { name: "State", sortBy: (key) => key.state, render: (key) => stateBadge(key.state) },
    { name: "Type", sortBy: (key) => key.KeySpec, render: renderType },
    { name: "Tags", render: renderTags },
    {
        name: "Created",
        isTime: true,
        sortBy: (key) => key.CreationDate,
        render: (key) => relativeTime(key.CreationDate),
    },
    { name: "Last used", isTime: true, sortBy: (key) => key.LastUsedDate ?? 0, render: renderLastUse },
];

export function renderKeysView({ query, signal, caller }) {
    const text = input("text", {
        type: "search",
        maxlength: 256,
        value: query.get("text") ?? "",
        placeholder: "Name, description, key ID or tag=value",
    });
    const state = select(
        "state",
        [["", "Any"], ...[...KEY_STATE_TONES.keys()].map((keyState) => [keyState, formatEnumName(keyState)])],
        query.get("state"),
    );
    const [results, status, next] = [h("div", {}), h("span", { role: "status" }), h("span", {})];
    const order = {};
    let searchController = new AbortController();

    async function search(delay, previous = { keys: [], position: {} }) {
        searchController.abort();
        searchController = new AbortController();
        const searchSignal = AbortSignal.any([signal, searchController.signal]);
        results.setAttribute("aria-busy", "true");
        setContent(status, "Searching…");
        try {
            await sleep(delay, searchSignal);
            history.replaceState(null, "", buildViewUrl(["keys"], { text: text.value, state: state.value }));
            const criteria = { text: text.value.trim().replace(/(^|\s)alias\//g, "$1"), state: state.value };
            showResult(await fetchNextPage(criteria, previous, showKeys, searchSignal));
        } catch (error) {
            if (searchSignal.aborted) return;
            for (const element of [status, next]) setContent(element);
            setContent(results, errorNotice(error));
        }
        results.removeAttribute("aria-busy");
    }

    function showKeys(keys) {
        const emptyText =
            text.value || state.value ? "No matching keys." : "This account has no keys in this region yet.";
        setContent(results, keys.length ? sortableTable("Keys", COLUMNS, keys, order) : mutedParagraph(emptyText));
    }

    function showResult(result) {
        showKeys(result.keys);
        setContent(status, `${result.position ? "The first " : ""}${formatCount(result.keys.length, "key")}`);
        setContent(next, result.position && button("Show more", () => search(0, result)));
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

/**
 * Return the keys so far, and the position from which to continue, if any. Each request scans a limited number of keys,
 * so a page can take several. `onProgress` gets the keys so far.
 *
 * Searching descriptions is slow, so it is a second pass: matches in aliases and tags appear first, and at once.
 */
async function fetchNextPage({ text, state }, previous, onProgress, signal) {
    const criteria = { Text: text || undefined, KeyState: (state === "Suspended" ? "Disabled" : state) || undefined };
    const keys = new Map(previous.keys.map((key) => [key.KeyId, key]));
    let { position } = previous;
    while (position && keys.size < previous.keys.length + PAGE_SIZE) {
        const page = await call("Keystead.SearchKeys", { ...criteria, ...position, Limit: PAGE_SIZE }, signal);
        const found = page.Keys.map(parseKey).filter((key) => !keys.has(key.KeyId) && (!state || key.state === state));
        for (const key of found) keys.set(key.KeyId, key);
        if (found.length) onProgress([...keys.values()]);
        if (page.NextMarker) position = { ...position, Marker: page.NextMarker };
        else position = text && !position.IncludeDescriptions ? { IncludeDescriptions: true } : undefined;
    }
    return { keys: [...keys.values()], position };
}

function parseKey({ KeyMetadata, IsSuspended, IsRolledBack, ...details }) {
    const state = IsRolledBack ? "RolledBack" : getDisplayState(KeyMetadata.KeyState, IsSuspended);
    return { ...KeyMetadata, ...details, state };
}

function getAlias(key) {
    return key.Aliases[0]?.replace("alias/", "");
}

function renderName(key) {
    const alias = getAlias(key);
    return h(
        "div",
        { class: "name-cell" },
        link(["keys", key.KeyId], {}, alias ?? code(key.KeyId)),
        h("small", {}, key.Description || (alias && code(key.KeyId))),
    );
}

function renderType(key) {
    if (key.KmipClient) return h("div", { class: "nowrap" }, "KMIP object", h("small", {}, `Client ${key.KmipClient}`));
    const usage = h("small", {}, KEY_USAGE_LABELS.get(key.KeyUsage));
    return h("div", { class: "nowrap" }, formatKeySpec(key.KeySpec), usage);
}

function renderTags({ Tags }) {
    const chips = Tags.slice(0, MAX_VISIBLE_TAGS).map((tag) => chip(`${tag.TagKey}=${tag.TagValue}`));
    const hidden = Tags.length - chips.length;
    return chips.length > 0 && h("div", { class: "row chips" }, chips, hidden > 0 && chip(`${hidden} more`));
}

function renderLastUse({ LastUsedDate }) {
    return LastUsedDate ? relativeTime(LastUsedDate) : h("span", { class: "muted" }, "not recorded");
}
