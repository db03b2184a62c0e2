// The list of individual events, which are loaded page by page.

import { showDialog } from "./dialog.js";
import {
    asyncContent,
    badge,
    breakableName,
    button,
    commandBlock,
    errorNotice,
    h,
    jsonBlock,
    link,
    mutedParagraph,
    notice,
    setContent,
} from "./elements.js";
import { EventSearch, PAGE_INTERVAL_MS } from "./event-search.js";
import { formatCount, formatErrorCode, formatTime } from "./format.js";
import { keyLink } from "./key-names.js";
import { fetchReport, sleep } from "./service.js";
import { SortedTable, sortItems } from "./table.js";

const ROWS_PER_LOAD = 25;
const MAX_PAGES_PER_LOAD = 10; // each page has up to 50 events; the user can request more

/** Return the events that match a filter, newest first. `times` has the StartTime and EndTime of the lookups. */
export function renderEventList(filter, times, signal) {
    const [results, problem] = [h("div", {}), h("div", {})];
    const [status, next] = [h("span", { role: "status" }), h("span", {})];
    const container = h("div", {}, results, problem, h("div", { class: "card-foot" }, status, next));
    const [columns, search] = [listColumns(filter.typed), new EventSearch(filter, times)];
    const list = new SortedTable("Events", columns, draw);
    let [rows, order] = [0, { column: "Time", isDescending: true }];

    async function loadMore() {
        if (container.hasAttribute("aria-busy")) return;
        container.setAttribute("aria-busy", "true");
        setContent(problem);
        setContent(status, "Loading…");
        rows = Math.min(rows, search.events.length) + ROWS_PER_LOAD;
        try {
            for (
                let pages = 0;
                !search.isComplete && search.events.length < rows && pages < MAX_PAGES_PER_LOAD;
                pages++
            ) {
                if (pages) await sleep(PAGE_INTERVAL_MS, signal);
                await search.loadPage(signal);
            }
        } catch (error) {
            setContent(problem, errorNotice(error));
        }
        if (Number.isFinite(search.searchedSince)) draw();
        else setContent(status);
        const hasMore = !search.isComplete || search.events.length > rows;
        setContent(next, hasMore && button("Show older events", loadMore));
        container.removeAttribute("aria-busy");
    }

    function draw(newOrder = order) {
        order = newOrder;
        const shown = search.events.slice(0, rows);
        const isComplete = search.isComplete && shown.length === search.events.length;
        const searched = !search.isComplete && shown.length < rows ? ` since ${formatTime(search.searchedSince)}` : "";
        const emptyText = searched
            ? `None${searched}. Older events have not been searched yet.`
            : "No matching events.";
        list.show(sortItems(columns, shown, order), order);
        if (!list.element.isConnected) setContent(results, shown.length ? list.element : mutedParagraph(emptyText));
        setContent(status, `${isComplete ? "" : "The newest "}${formatCount(shown.length, "event")}${searched}`);
    }

    loadMore();
    return container;
}

function renderSecondLine(content) {
    return h("div", {}, h("small", {}, content));
}

function renderAccessKey(accessKey) {
    return h("code", { class: "nowrap" }, link(["events"], { accessKey, kind: "all" }, accessKey));
}

function listColumns(filter) {
    const renderCaller = ({ exactCaller, caller, accessKey }) => [
        h("div", {}, exactCaller ? link(["events"], { ...filter, caller: exactCaller }, caller) : caller),
        accessKey && renderSecondLine(renderAccessKey(accessKey)),
    ];
    const renderOperation = ({ name, subject }) => [
        breakableName(name),
        subject && renderSecondLine(breakableName(subject)),
    ];
    return [
        {
            name: "Time",
            isTime: true,
            sortBy: (event) => event.time,
            render: (event) => h("span", { class: "nowrap" }, formatTime(event.time)),
        },
        { name: "Operation", sortBy: (event) => event.name, render: renderOperation },
        { name: "Caller", sortBy: (event) => event.caller, render: renderCaller },
        { name: "Key", render: (event) => event.keys.map((arn) => h("div", {}, keyLink(arn))) },
        { name: "Result", sortBy: (event) => event.error ?? "Succeeded", render: renderResult },
        { name: "Event", render: renderDetailsButton },
    ];
}

function renderResult({ error }) {
    const [prefix, code] = error?.split(":") ?? [];
    if (prefix === "MaybeStored") return badge("warning", "Not confirmed: may be stored");
    if (prefix === "NotStored") return badge("bad", `Not stored: ${formatErrorCode(code)}`);
    return error ? badge("bad", formatErrorCode(error)) : badge("good", "Succeeded");
}

function renderDetailsButton(event) {
    const title = `${event.name} at ${formatTime(event.time)}`;
    return button("Details", () => showDialog(title, [renderDenialAdvice(event), jsonBlock("Event", event.rawEvent)]), {
        class: "small",
        "aria-label": `Details of ${title}`,
    });
}

function renderDenialAdvice({ error, rawEvent }) {
    if (!error?.includes("AccessDenied")) return undefined; // a batch lists the errors of all its items
    const render = ({ commands, remark }) => notice("warning", "Access was denied", remark, commands.map(commandBlock));
    return asyncContent(fetchReport("denial", JSON.parse(rawEvent)).then(render));
}
