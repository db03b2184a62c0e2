// The events view: who used which key. The service returns no totals, so counts cover only the events loaded so far.

import { SECONDS_PER_HOUR, countByHour, renderChart, renderHourTable, renderLegend, setRelativeSize } from "./chart.js";
import { showDialog } from "./dialog.js";
import {
    badge,
    buildViewUrl,
    button,
    card,
    code,
    errorNotice,
    field,
    formatErrorTitle,
    h,
    heading,
    input,
    jsonBlock,
    link,
    mutedParagraph,
    notice,
    select,
    setContent,
    table,
} from "./elements.js";
import { formatCount, formatNumber, formatTime, isAlias } from "./format.js";
import { keyLink } from "./key-names.js";
import { call, sleep } from "./service.js";

const MAX_PAGES_PER_READ = 20; // each page has up to 50 events; the user can request more
const PAGE_INTERVAL_MS = 500; // matches the account's request quota
const INITIAL_ROWS = 25;
const RANKING_SIZE = 5;
const TIME_RANGES = new Map([
    ["6", "Last 6 hours"],
    ["24", "Last 24 hours"],
    ["168", "Last 7 days"],
]);
const REQUEST_KINDS = new Map([
    ["", "Uses and changes"],
    ["changes", "Changes"],
    ["failures", "Failures"],
    ["all", "All, including read-only"],
]);
const READ_ONLY_OPERATION_PATTERN = /^(Keystead\.)?(Check|Describe|Get|List|Lookup|Search)/;

export function renderEventsView({ query, signal }) {
    const hours = TIME_RANGES.has(query.get("hours")) ? query.get("hours") : "24";
    const filter = {
        key: query.get("key") ?? "",
        caller: query.get("caller") ?? "",
        kind: query.get("kind") ?? "",
        hours,
    };
    const results = h("div", { class: "stack" });
    let lookupController = new AbortController();

    function lookUp(newFilter) {
        lookupController.abort();
        lookupController = new AbortController();
        history.replaceState(null, "", buildViewUrl(["events"], newFilter));
        setContent(results, renderResults(newFilter, AbortSignal.any([signal, lookupController.signal])));
    }

    function submit(event) {
        event.preventDefault();
        lookUp(Object.fromEntries([...new FormData(event.target)].map(([name, value]) => [name, value.trim()])));
    }

    const filters = [
        field("Key", input("key", { value: filter.key, placeholder: "Key ID, ARN or alias/name" })),
        field("Caller", input("caller", { value: filter.caller, placeholder: "Name of a user, role or session" })),
        field("Requests", select("kind", REQUEST_KINDS, filter.kind)),
        field("Time", select("hours", TIME_RANGES, hours)),
        h("button", { class: "primary" }, "Look up"),
    ];
    const change = ({ target }) => target.matches("select") && target.form.requestSubmit();
    lookUp(filter);
    return [
        heading("Events", "Who used the keys of this account, from the audit trails of the security modules"),
        h("form", { class: "card filters", role: "search", submit, change }, filters),
        results,
    ];
}

/** Return the result section for one lookup, which updates as each page of events arrives. */
function renderResults(filter, signal) {
    const hours = Number(filter.hours);
    const start = new Date().setMinutes(0, 0, 0) / 1000 - (hours - 1) * SECONDS_PER_HOUR;
    const [gaps, legendRow, chartArea, hourTableArea, rankings, list] = ["stack", "row", "", "", "thirds", ""].map(
        (name) => h("div", { class: name }),
    );
    const [status, loadMore] = [h("span", { role: "status" }), h("span", {})];
    const container = h(
        "div",
        { class: "stack" },
        gaps,
        card(
            "By hour",
            [
                chartArea,
                h("details", {}, h("summary", {}, "As a table"), hourTableArea),
                h("div", { class: "card-foot" }, status, loadMore),
            ],
            legendRow,
        ),
        rankings,
        card("Newest first", list),
    );
    const events = [];
    let nextToken,
        firstPage,
        rows = INITIAL_ROWS;

    async function readPages() {
        container.setAttribute("aria-busy", "true");
        setContent(loadMore);
        setContent(status, "Loading…");
        try {
            const request = { StartTime: start, LookupAttributes: await buildLookupAttributes(filter, signal) };
            for (let pages = 0; pages === 0 || (nextToken && pages < MAX_PAGES_PER_READ); pages++) {
                const interval = sleep(PAGE_INTERVAL_MS);
                const page = await call("Keystead.LookupEvents", { ...request, NextToken: nextToken }, signal);
                events.push(...page.Events.map(parseEvent));
                [nextToken, firstPage] = [page.NextToken, firstPage ?? page];
                draw();
                if (nextToken) await interval;
            }
            const total = formatCount(events.filter((event) => matchesFilter(event, filter)).length, "event");
            setContent(
                status,
                nextToken ? `${total} since ${formatTime(getCompleteSince())}. Older events are available.` : total,
            );
            setContent(loadMore, nextToken && button("Load older events", readPages));
        } catch (error) {
            setContent(
                container,
                error.code === "UnsupportedOperationException" ? renderNoReaderNotice() : errorNotice(error),
            );
        }
        container.removeAttribute("aria-busy");
    }

    function getCompleteSince() {
        return Math.max(nextToken ? (events.at(-1)?.time ?? Date.now() / 1000) : 0, firstPage.CompleteSince ?? 0);
    }

    function draw() {
        const matching = events.filter((event) => matchesFilter(event, filter));
        const hourly = countByHour(matching, start, hours, getCompleteSince());
        setContent(gaps, renderGapWarnings(firstPage, start));
        setContent(legendRow, renderLegend(hourly));
        setContent(chartArea, renderChart(hourly));
        setContent(hourTableArea, renderHourTable(hourly));
        setContent(
            rankings,
            renderRanking(
                "Callers",
                matching.map((event) => event.caller),
                (name) =>
                    callerLink(
                        matching.find((event) => event.caller === name),
                        filter,
                    ),
            ),
            renderRanking(
                "Keys",
                matching.flatMap((event) => event.keys),
                keyLink,
            ),
            renderRanking(
                "Operations",
                matching.map((event) => event.name),
                (name) => name,
            ),
        );
        const more = () => {
            rows += 2 * INITIAL_ROWS;
            draw();
        };
        const eventTable = table(
            "Events",
            ["Time", "Operation", "Caller", "Key", "Result", "Event"],
            matching.slice(0, rows).map((event) => renderRow(event, filter)),
        );
        setContent(
            list,
            matching.length ? eventTable : mutedParagraph("No matching events."),
            matching.length > rows &&
                h(
                    "div",
                    { class: "card-foot" },
                    `${formatNumber(rows)} of ${formatNumber(matching.length)}`,
                    button("Show more", more),
                ),
        );
    }

    readPages();
    return container;
}

/** The service accepts only one lookup attribute; `matchesFilter` applies the other filters in the browser. */
async function buildLookupAttributes({ key, caller, kind }, signal) {
    const id = isAlias(key) ? (await call("DescribeKey", { KeyId: key }, signal)).KeyMetadata.Arn : key;
    const candidates = [
        ["ResourceName", id],
        ["Username", caller],
        ["ReadOnly", kind === "changes" && "false"],
    ];
    return candidates
        .filter(([, value]) => value)
        .slice(0, 1)
        .map(([AttributeKey, AttributeValue]) => ({ AttributeKey, AttributeValue }));
}

function matchesFilter(event, { caller, kind }) {
    if (caller && caller !== event.user && caller !== event.role) return false;
    if (kind === "changes") return event.isChange;
    if (kind === "failures") return Boolean(event.error);
    return kind === "all" || !READ_ONLY_OPERATION_PATTERN.test(event.name);
}

function parseEvent({ EventName, EventTime, ReadOnly, Resources, Username, CloudTrailEvent }) {
    const { userIdentity: identity, errorCode } = JSON.parse(CloudTrailEvent);
    const role = identity.sessionContext?.sessionIssuer?.userName;
    // Also show the token's subject: it is verified, whereas callers choose their own session names.
    const [subject] = Object.values(identity.sessionContext?.webIdFederationData?.attributes ?? {});
    const displayName = [role, Username].filter(Boolean).join("/") + (subject ? ` (${subject})` : "");
    return {
        name: EventName,
        time: EventTime,
        isChange: ReadOnly === "false",
        keys: Resources.map((resource) => resource.ResourceName),
        user: Username,
        role,
        caller: Username ? displayName : `account ${identity.accountId}`,
        error: errorCode,
        rawEvent: CloudTrailEvent,
    };
}

function callerLink(event, filter) {
    return event.user ? link(["events"], { ...filter, caller: event.user }, event.caller) : event.caller;
}

function renderRow(event, filter) {
    const details = () => showDialog(`${event.name} at ${formatTime(event.time)}`, jsonBlock("Event", event.rawEvent));
    return [
        h("span", { class: "nowrap" }, formatTime(event.time)),
        event.name,
        callerLink(event, filter),
        event.keys.map((arn) => h("div", {}, keyLink(arn))),
        event.error ? badge("bad", formatErrorTitle({ code: event.error })) : badge("good", "Succeeded"),
        button("Details", details, {
            class: "small",
            "aria-label": `Details of ${event.name} at ${formatTime(event.time)}`,
        }),
    ];
}

function renderRanking(title, values, label) {
    const counts = new Map();
    for (const value of values) counts.set(value, (counts.get(value) ?? 0) + 1);
    const top = [...counts].sort((first, second) => second[1] - first[1]).slice(0, RANKING_SIZE);
    const entry = ([value, times]) =>
        h(
            "li",
            {},
            h("span", {}, label(value)),
            h("b", {}, formatNumber(times)),
            setRelativeSize(h("i", {}), "width", times / top[0][1]),
        );
    return card(
        title,
        top.length ? h("ol", { class: "ranking" }, top.map(entry)) : mutedParagraph("None."),
        counts.size > RANKING_SIZE && h("small", {}, `${RANKING_SIZE} of ${formatNumber(counts.size)}`),
    );
}

function renderGapWarnings({ ModulesAway, CompleteSince }, start) {
    const unavailable = ModulesAway.map((module) =>
        h(
            "div",
            {},
            "Module ",
            code(module.ModuleId),
            " does not respond",
            module.CompleteUntil && `: its events are complete only until ${formatTime(module.CompleteUntil)}`,
            ".",
        ),
    );
    return [
        unavailable.length > 0 && notice("warning", "Events may be missing", unavailable),
        CompleteSince > start &&
            notice(
                "warning",
                "Older events may be missing",
                `Events are complete only since ${formatTime(CompleteSince)}.`,
            ),
    ];
}

function renderNoReaderNotice() {
    return notice(
        "warning",
        "This service does not let accounts look up events",
        "Its operators can start an event reader: ",
        code("keystead up --events"),
    );
}
