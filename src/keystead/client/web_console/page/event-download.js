// The dialog that collects all events of a filter, and saves them, or their callers, as CSV.

import { showDialog } from "./dialog.js";
import { button, definitionList, failureNotice, h, notice, setContent } from "./elements.js";
import { EventSearch, PAGE_INTERVAL_MS } from "./event-search.js";
import { saveCsv } from "./files.js";
import { formatCount, formatTime } from "./format.js";
import { sleep } from "./service.js";

const MAX_EVENTS = 100_000; // they are kept in the tab's memory
const EVENT_COLUMNS = new Map([
    ["Time (UTC)", (event) => toDate(event.time)],
    ["Operation", (event) => event.name],
    ["Caller", (event) => event.principal],
    ["Session", (event) => event.session],
    ["Access key", (event) => event.accessKey],
    ["Keys", (event) => event.keys.join(" ")],
    ["Result", (event) => event.error ?? "Succeeded"],
    ["Event", (event) => event.rawEvent],
]);

/** `scope` has pairs of a name and a value that describe the filter. */
export function downloadButton(filter, times, scope) {
    return button("Download CSV", () => showDownloadDialog(filter, times, scope), { class: "small" });
}

async function showDownloadDialog(filter, times, scope) {
    const [controller, progress] = [new AbortController(), h("span", { role: "status" }, "Collecting…")];
    const stop = button("Stop here", () => controller.abort(), { class: "small" });
    const content = h("div", { class: "explanation download" }, h("p", { class: "row" }, progress, stop));
    showDialog("Download as CSV", content).addEventListener("close", () => controller.abort());
    const [search, end] = [new EventSearch(filter, times), times.EndTime ?? Math.floor(Date.now() / 1000)];
    const error = await collect(search, progress, controller.signal).catch((failure) => failure);
    const failure = error && !controller.signal.aborted && failureNotice(error);
    if (Number.isFinite(search.searchedSince)) setContent(content, failure, renderFiles(search, times, end, scope));
    else setContent(content, failure || "No events were collected.");
    (content.querySelector("button") ?? content.closest("dialog").querySelector("button")).focus();
}

async function collect(search, progress, signal) {
    while (!search.isComplete && search.count < MAX_EVENTS) {
        await Promise.all([search.loadPage(signal), search.count > 0 && sleep(PAGE_INTERVAL_MS, signal)]);
        const reached = Number.isFinite(search.searchedSince) ? `, back to ${formatTime(search.searchedSince)}` : "";
        setContent(progress, `Collecting… ${formatCount(search.count, "event")} so far${reached}`);
    }
}

function renderFiles(search, { StartTime }, end, scope) {
    const { events } = search;
    const gaps = listGaps(search, StartTime);
    // Now and then, an event is recorded between the click and the first response.
    const [from, until] = [StartTime, Math.max(end, events[0]?.time ?? 0)];
    const coverage = gaps.length ? `Incomplete. ${gaps.join(" ")}` : "All events that match the filter.";
    const statement = (formatDate) => [
        ...scope,
        ["From", from ? formatDate(from) : "The first event"],
        ["Until", formatDate(until)],
        ["Events", events.length],
        ["Coverage", coverage],
    ];
    const save = (name, rows) => saveCsv(`keystead-${name}.csv`, [...statement(toDate), [], ...rows]);
    return [
        gaps.length > 0 && notice("warning", "Events are missing from these files", gaps.join(" ")),
        definitionList(...statement(formatTime)),
        h("p", { class: "muted" }, "Each file begins with this statement, with the times in UTC."),
        h(
            "p",
            { class: "row" },
            button("Save the events", () => save("events", tabulateEvents(events)), { class: "primary" }),
            button("Save the callers", () => save("callers", tabulateCallers(events))),
        ),
    ];
}

function listGaps(search, start) {
    const formatUtc = (seconds) => toDate(seconds).toISOString().replace(".000", "");
    return [
        !search.isComplete &&
            `The download has stopped, and is complete only after ${formatUtc(search.searchedSince)}.`,
        search.completeSince > start && `The service has all events only since ${formatUtc(search.completeSince)}.`,
        ...[...search.modulesAway].map((module) => `Module ${module} did not respond.`),
    ].filter(Boolean);
}

function tabulateEvents(events) {
    const getters = [...EVENT_COLUMNS.values()];
    return [[...EVENT_COLUMNS.keys()], ...events.map((event) => getters.map((getValue) => getValue(event)))];
}

function tabulateCallers(events) {
    const byCaller = [...Map.groupBy(events, (event) => event.principal)].sort(([, a], [, b]) => b.length - a.length);
    const rows = byCaller.map(([caller, own]) => {
        const failed = own.filter((event) => event.error).length;
        const operations = [...new Set(own.map((event) => event.name))].sort().join(" ");
        return [caller, own.length - failed, failed, toDate(own.at(-1).time), toDate(own[0].time), operations];
    });
    return [["Caller", "Succeeded", "Failed", "First (UTC)", "Last (UTC)", "Operations"], ...rows];
}

function toDate(seconds) {
    return new Date(seconds * 1000);
}
