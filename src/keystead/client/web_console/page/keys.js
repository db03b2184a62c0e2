// The key list view. Its search, order and number of rows are in the URL, so they outlast a visit to a key.

import {
    buildViewUrl,
    button,
    chip,
    code,
    errorNotice,
    fetchTime,
    field,
    h,
    heading,
    input,
    link,
    mutedParagraph,
    notice,
    relativeTime,
    select,
    setContent,
    stateBadge,
} from "./elements.js";
import {
    formatCount,
    formatEnumName,
    formatKeySpec,
    formatNumber,
    KEY_STATE_TONES,
    KEY_USAGE_LABELS,
} from "./format.js";
import { KeySearch } from "./key-search.js";
import { showCreateKeyDialog } from "./new-key.js";
import { sleep } from "./service.js";
import { SortedTable, sortItems } from "./table.js";

const PAGE_SIZE = 50;
const MAX_SORTED_KEYS = 5_000;
const SEARCH_DEBOUNCE_MS = 200; // the search starts after this long without a keystroke
const MAX_VISIBLE_TAGS = 3;
const COLUMNS = [
    { name: "Key", sortBy: (key) => key.names[0] ?? key.KeyId, render: renderName },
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
let lastListUrl = buildViewUrl(["keys"]);

/** Return a link to the list as the user has left it. */
export function keyListLink() {
    return h("a", { href: lastListUrl }, "Keys");
}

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
    const [list, remark, problem] = [new SortedTable("Keys", COLUMNS, sortBy), h("div", {}), h("div", {})];
    const results = h("div", {}, remark, list.element);
    list.element.hidden = true;
    const [status, fetched, next] = [h("span", { role: "status" }), h("span", {}), h("span", {})];
    const sorted = COLUMNS.find((column) => column.sortBy && column.name === query.get("sort"));
    let order = { column: sorted?.name, isDescending: query.get("order") === "descending" };
    let rows = Math.max(Number.parseInt(query.get("rows"), 10) || 0, PAGE_SIZE);
    let search = new KeySearch(text.value, state.value);
    let searchedText = text.value;
    let loadController = new AbortController();

    /** Load as many keys as the rows and their order need. After a failure, the rows stay as they are. */
    async function load(wantedRows = rows, delay = 0) {
        loadController.abort();
        loadController = new AbortController();
        const loadSignal = AbortSignal.any([signal, loadController.signal]);
        results.setAttribute("aria-busy", "true");
        setContent(problem);
        setContent(status, "Searching…");
        let hasFailed = false;
        try {
            await sleep(delay, loadSignal);
            saveUrl();
            while (needsMoreKeys(search, order, wantedRows)) {
                const isFirst = !search.keys.length;
                await search.loadPage(loadSignal);
                if (isFirst && search.keys.length && !order.column) drawRows();
                setContent(status, `Searching… ${formatCount(search.keys.length, "key")} so far`);
            }
            rows = wantedRows;
            saveUrl();
        } catch (error) {
            if (loadSignal.aborted) return;
            setContent(problem, errorNotice(error));
            hasFailed = true;
        }
        draw(hasFailed);
        results.removeAttribute("aria-busy");
    }

    function saveUrl() {
        lastListUrl = buildViewUrl(["keys"], {
            text: text.value,
            state: state.value,
            sort: order.column,
            order: order.isDescending && "descending",
            rows: rows > PAGE_SIZE && rows,
        });
        history.replaceState(null, "", lastListUrl);
    }

    function sortBy(newOrder) {
        order = newOrder;
        load();
    }

    function drawRows() {
        const shown = sortItems(COLUMNS, search.listBestFirst(), order).slice(0, rows);
        const emptyText =
            text.value || state.value ? "No matching keys." : "This account has no keys in this region yet.";
        setContent(remark, search.isComplete && !shown.length && mutedParagraph(emptyText));
        list.show(shown, order);
        list.element.hidden = !shown.length;
    }

    function draw(hasFailed) {
        const found = search.keys.length;
        drawRows();
        if (found) setContent(remark, renderPartialOrderNotice(search, order, hasFailed));
        setContent(status, search.hasAnswered && describeRows(Math.min(rows, found), search));
        setContent(fetched, search.hasAnswered && fetchTime(search.startTime));
        const hasMore = found > rows || (found > 0 && !search.isComplete);
        setContent(next, hasMore && button("Show more", () => load(rows + PAGE_SIZE)));
    }

    function searchAnew(delay) {
        if (text.value !== searchedText) order = {}; // so that the best match comes first
        searchedText = text.value;
        search = new KeySearch(text.value, state.value);
        rows = PAGE_SIZE;
        load(rows, delay);
    }

    const submit = (event) => {
        event.preventDefault();
        searchAnew(0);
    };
    const form = h(
        "form",
        { class: "filters", role: "search", input: () => searchAnew(SEARCH_DEBOUNCE_MS), submit },
        field("Search", text),
        field("State", state),
    );
    load();
    return [
        heading(
            "Keys",
            `Account ${caller.Account} in ${caller.Region}`,
            button("Create key", () => showCreateKeyDialog(caller), { class: "primary" }),
        ),
        h("div", { class: "card" }, form, results, problem, h("div", { class: "card-foot" }, status, fetched, next)),
    ];
}

/** The service returns keys by ID, so any other order needs all of them. */
function needsMoreKeys(search, order, rows) {
    const found = search.keys.length;
    if (search.isComplete) return false;
    if (found < rows || order.column === "Created") return true;
    return found < MAX_SORTED_KEYS && (Boolean(order.column) || search.mayLackExactMatches);
}

function describeRows(shown, { keys, isComplete }) {
    if (!isComplete) return `The first ${formatCount(shown, "key")}`;
    return `${shown < keys.length ? `The first ${formatNumber(shown)} of ` : ""}${formatCount(keys.length, "key")}`;
}

function renderPartialOrderNotice(search, order, hasFailed) {
    if (order.column ? search.isComplete : !search.mayLackExactMatches) return undefined;
    return notice(
        "warning",
        `This order covers only the first ${formatCount(search.keys.length, "key")}`,
        hasFailed
            ? "The others could not be loaded."
            : "There are more, and newer ones come later. Narrow the search to include them.",
    );
}

function renderName({ KeyId, Description, names, matchingNames, isIdMatch }) {
    const [name, ...otherMatches] = names.slice(0, Math.max(matchingNames, 1));
    return h(
        "div",
        { class: "name-cell" },
        link(["keys", KeyId], {}, name ?? code(KeyId)),
        otherMatches.length > 0 && h("small", {}, `Also named ${otherMatches.join(", ")}`),
        Description ? h("small", {}, Description) : undefined,
        name && (isIdMatch || !Description) && h("small", {}, code(KeyId)),
    );
}

function renderType(key) {
    if (key.KmipClient) return h("div", { class: "nowrap" }, "KMIP object", h("small", {}, `Client ${key.KmipClient}`));
    const usage = h("small", {}, KEY_USAGE_LABELS.get(key.KeyUsage));
    return h("div", { class: "nowrap" }, formatKeySpec(key.KeySpec), usage);
}

function renderTags({ Tags, matchingTags }) {
    const chips = Tags.slice(0, Math.max(matchingTags, MAX_VISIBLE_TAGS)).map((tag) =>
        chip(`${tag.TagKey}=${tag.TagValue}`),
    );
    const hidden = Tags.length - chips.length;
    return chips.length > 0 && h("div", { class: "row chips" }, chips, hidden > 0 && chip(`${hidden} more`));
}

function renderLastUse({ LastUsedDate }) {
    return LastUsedDate ? relativeTime(LastUsedDate) : h("span", { class: "muted" }, "not recorded");
}
