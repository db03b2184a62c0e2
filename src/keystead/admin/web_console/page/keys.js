// The key list view. Searches run on the server; the page loads only the keys that it shows.

import {
    address,
    button,
    chip,
    code,
    failure,
    field,
    fill,
    h,
    heading,
    input,
    link,
    quiet,
    select,
    stateBadge,
    table,
    when,
} from "./elements.js";
import { STATES, USAGES, count, specName, words } from "./format.js";
import { createKey } from "./new-key.js";
import { call, pause } from "./service.js";

const PAGE = 50;
const TYPING = 200; // the search starts after this long without a keystroke
const MOST_TAGS = 3;
const COLUMNS = ["Key", "State", "Type", "Tags", "Created", "Last used"];

export function keysView({ query, signal, me }) {
    const text = input("text", {
        type: "search",
        maxlength: 256,
        value: query.get("text") ?? "",
        placeholder: "Alias, key ID or tag=value",
    });
    const state = select(
        "state",
        [["", "Any"], ...[...STATES.keys()].map((one) => [one, words(one)])],
        query.get("state"),
    );
    const [results, status, next] = [h("div", {}), h("span", { role: "status" }), h("span", {})];
    let searching = new AbortController();

    async function search(delay, before = { keys: [] }) {
        searching.abort();
        searching = new AbortController();
        const ended = AbortSignal.any([signal, searching.signal]);
        results.setAttribute("aria-busy", "true");
        fill(status, "Searching…");
        try {
            await pause(delay, ended);
            history.replaceState(null, "", address(["keys"], { text: text.value, state: state.value }));
            const wanted = { Text: text.value || undefined, KeyState: state.value || undefined };
            show(await nextPage(wanted, before, list, ended));
        } catch (error) {
            if (ended.aborted) return;
            [status, next].forEach((element) => fill(element));
            fill(results, failure(error));
        }
        results.removeAttribute("aria-busy");
    }

    function list(keys) {
        const nothing = text.value || state.value ? "No matching keys." : "This account has no keys in this region yet.";
        fill(results, keys.length ? table("Keys", COLUMNS, keys.map(row)) : quiet(nothing));
    }

    function show(found) {
        list(found.keys);
        fill(status, `${found.marker ? "The first " : ""}${count(found.keys.length, "key")}`);
        fill(next, found.marker && button("Show more", () => search(0, found)));
    }

    const submit = (event) => {
        event.preventDefault();
        search(0);
    };
    const form = h(
        "form",
        { class: "filters", role: "search", input: () => search(TYPING), submit },
        field("Search", text),
        field("State", state),
    );
    search(0);
    return [
        heading(
            "Keys",
            `Account ${me.Account} in ${me.Region}`,
            button("Create key", () => createKey(me), { class: "primary" }),
        ),
        h("div", { class: "card" }, form, results, h("div", { class: "card-foot" }, status, next)),
    ];
}

/** Each request scans a limited number of keys, so a page can take several. `found` gets the keys so far. */
async function nextPage(wanted, before, found, signal) {
    const keys = [];
    let { marker } = before;
    do {
        const page = await call(
            "Keystead.SearchKeys",
            { ...wanted, Limit: PAGE - keys.length, Marker: marker },
            signal,
        );
        keys.push(...page.Keys);
        marker = page.NextMarker;
        if (page.Keys.length) found([...before.keys, ...keys]);
    } while (marker && keys.length < PAGE);
    return { keys: [...before.keys, ...keys], marker };
}

function row({ KeyMetadata: key, Aliases, Tags, LastUsedDate }) {
    const name = Aliases[0]?.replace("alias/", "");
    const further = Tags.length - MOST_TAGS;
    return [
        h(
            "div",
            { class: "name-cell" },
            link(["keys", key.KeyId], {}, name ?? code(key.KeyId)),
            h("small", {}, key.Description || (name && code(key.KeyId))),
        ),
        stateBadge(key.KeyState),
        h("div", { class: "nowrap" }, specName(key.KeySpec), h("small", {}, USAGES.get(key.KeyUsage))),
        h(
            "div",
            { class: "row chips" },
            Tags.slice(0, MOST_TAGS).map((tag) => chip(`${tag.TagKey}=${tag.TagValue}`)),
            further > 0 && chip(`${further} more`),
        ),
        when(key.CreationDate),
        LastUsedDate ? when(LastUsedDate) : h("span", { class: "muted" }, "never"),
    ];
}
