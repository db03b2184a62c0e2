// The events view: who used which key. The service counts the events, and the page loads only those that it lists.

import { formatHour, renderChart, renderHourTable, renderLegend, SECONDS_PER_HOUR, setRelativeSize } from "./chart.js";
import {
    asyncContent,
    breakableName,
    buildViewUrl,
    button,
    card,
    code,
    errorNotice,
    field,
    h,
    heading,
    input,
    link,
    mutedParagraph,
    notice,
    select,
    setContent,
} from "./elements.js";
import { renderEventList } from "./event-list.js";
import { expandKeyName, formatCount, formatNumber, formatTime, getCallerName, isAlias } from "./format.js";
import { keyLink } from "./key-names.js";
import { call, fetchReport } from "./service.js";
import { table } from "./table.js";

const RANKING_SIZE = 5;
const OTHER_ACCOUNT_PREFIX = "account:";
const ACCESS_KEY_PATTERN = /^A[KS]IA[A-Z0-9]{16}$/;
const TIME_RANGES = new Map([
    ["6", "Last 6 hours"],
    ["24", "Last 24 hours"],
    ["168", "Last 7 days"],
    ["yesterday", "Yesterday"],
    ["720", "Last 30 days"],
    ["all", "As long as events last"],
]);
const CHARTED_RANGES = ["6", "24", "168"];
const OPERATION_NAMES = [
    ...["Decrypt", "Encrypt", "ReEncrypt", "ReKey", "GenerateDataKey", "GenerateDataKeyWithoutPlaintext"],
    ...["GenerateDataKeyPair", "GenerateDataKeyPairWithoutPlaintext", "Sign", "Verify", "GenerateMac", "VerifyMac"],
    ...["DeriveSharedSecret", "Encapsulate", "Decapsulate", "GetKmipObject"],
];
const OPERATIONS = new Map([["", "Any"], ...OPERATION_NAMES.map((name) => [name, name])]);
const REQUEST_KINDS = new Map([
    ["", "Uses and changes"],
    ["changes", "Changes"],
    ["failures", "Failures"],
    ["all", "All, including read-only"],
]);
const COUNT_FILTERS_BY_KIND = new Map([
    ["", { Effects: ["USE", "CHANGE"] }],
    ["changes", { Effects: ["CHANGE"] }],
    ["failures", { HasError: true }],
]);

export function renderEventsView({ query, signal }) {
    const hours = TIME_RANGES.has(query.get("hours")) ? query.get("hours") : "24";
    const filter = {
        key: query.get("key") ?? "",
        caller: query.get("caller") ?? "",
        accessKey: query.get("accessKey") ?? "",
        kind: REQUEST_KINDS.has(query.get("kind")) ? query.get("kind") : "",
        operation: OPERATIONS.has(query.get("operation")) ? query.get("operation") : "",
        hours,
    };
    const results = h("div", {});
    const timeRange = select("hours", TIME_RANGES, hours);
    let lookupController = new AbortController();

    function lookUp(newFilter) {
        lookupController.abort();
        lookupController = new AbortController();
        timeRange.disabled = Boolean(newFilter.accessKey);
        // The value may be the secret, which must reach neither the browser's history nor the service.
        if (newFilter.accessKey && !ACCESS_KEY_PATTERN.test(newFilter.accessKey)) {
            const advice = "Enter the 20 capital letters and digits that begin with AKIA or ASIA.";
            setContent(results, notice("warning", "This is not the ID of an access key", advice));
            return;
        }
        history.replaceState(null, "", buildViewUrl(["events"], newFilter));
        setContent(results, asyncContent(loadResults(newFilter, AbortSignal.any([signal, lookupController.signal]))));
    }

    function submit(event) {
        event.preventDefault();
        const entries = [...new FormData(event.target)].map(([name, value]) => [name, value.trim()]);
        lookUp({ ...Object.fromEntries(entries), hours: timeRange.value });
    }

    const filters = [
        field("Key", input("key", { value: filter.key, placeholder: "Name, ID or ARN" })),
        field("Caller", input("caller", { value: filter.caller, placeholder: "User, role or session" })),
        field("Access key", input("accessKey", { value: filter.accessKey, placeholder: "AKIA… or ASIA…" })),
        field("Requests", select("kind", REQUEST_KINDS, filter.kind)),
        field("Operation", select("operation", OPERATIONS, filter.operation)),
        field("Time", timeRange),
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

/** Return the ID or ARN for the key filter, and whether such a key exists. A deleted key's events are found by ID. */
async function resolveKey(key, signal) {
    const reference = expandKeyName(key);
    try {
        const { KeyMetadata } = await call("DescribeKey", { KeyId: reference }, signal);
        return { keyId: KeyMetadata.Arn, isUnknown: false };
    } catch (error) {
        const isUnknown = ["NotFoundException", "ValidationException", "InvalidArnException"].includes(error.code);
        if (!isAlias(reference)) return { keyId: key, isUnknown };
        if (isUnknown) return { keyId: "", isUnknown };
        throw error;
    }
}

async function loadResults(typedFilter, signal) {
    const filter = { ...typedFilter, caller: getCallerName(typedFilter.caller) || typedFilter.caller };
    const { key, caller, kind, hours } = filter;
    const { keyId, isUnknown } = key ? await resolveKey(key, signal) : { keyId: "" };
    if (isUnknown && !keyId)
        return notice("warning", `No key has the name ${key}`, "For a deleted or shredded key, enter its ID.");
    if (filter.accessKey) return loadEventsOfAccessKey({ ...filter, keyId }, signal);
    if (filter.operation || !CHARTED_RANGES.includes(hours)) return loadPeriod({ ...filter, keyId }, signal);
    const thisHour = new Date().setMinutes(0, 0, 0) / 1000;
    const range = { StartTime: thisHour - (hours - 1) * SECONDS_PER_HOUR, EndTime: thisHour };
    const criteria = { ResourceName: keyId || undefined, Username: caller || undefined };
    const counts = await call(
        "Keystead.CountEvents",
        { ...range, ...criteria, ...COUNT_FILTERS_BY_KIND.get(kind) },
        signal,
    ).catch((error) => error);
    if (counts.message?.includes("No event reader")) return renderNoReaderNotice();
    if (counts.code === "AccessDeniedException") throw counts;
    // During an upgrade, the service cannot count events or find failures yet, but it can list events.
    const canCount = !(counts instanceof Error);
    const LookupAttributes = chooseLookupAttribute({ ...filter, keyId }, canCount);
    const list = h("div", {});
    let listController = new AbortController();

    function showEvents(hour) {
        listController.abort();
        listController = new AbortController();
        const times = hour
            ? { StartTime: hour.startTime, EndTime: hour.startTime + SECONDS_PER_HOUR - 1 }
            : { StartTime: range.StartTime };
        const listSignal = AbortSignal.any([signal, listController.signal]);
        const events = renderEventList({ ...filter, keyId }, { ...times, LookupAttributes }, listSignal);
        const back = hour && button("Show all hours", () => showEvents(), { class: "small" });
        setContent(list, card(hour ? `Events in the hour from ${formatHour(hour)}` : "Latest events", events, back));
        if (hour) back.focus();
    }

    showEvents();
    return h(
        "div",
        { class: "stack" },
        isUnknown && notice("warning", `There is no key ${key}`, "If it was deleted, its events are still listed."),
        canCount && caller && !counts.Callers.length && renderUnknownCallerNotice(caller),
        canCount ? renderCounts(counts, filter, showEvents) : errorNotice(counts),
        list,
    );
}

/** List a key's callers and the events, without a chart: the service cannot count an operation by the hour. */
async function loadPeriod(filter, signal) {
    const { start, end } = computePeriod(filter.hours);
    const request = {
        StartTime: start,
        EndTime: end && end - 1,
        LookupAttributes: chooseLookupAttribute(filter, true),
    };
    const gaps = await call("Keystead.LookupEvents", { ...request, MaxResults: 1 }, signal).catch((error) => error);
    if (gaps.code === "UnsupportedOperationException") return renderNoReaderNotice();
    if (gaps instanceof Error) throw gaps;
    const title = filter.operation ? `All callers of ${filter.operation}` : "All who used this key";
    return h(
        "div",
        { class: "stack" },
        renderGapWarnings(gaps, start),
        filter.keyId && card(title, asyncContent(loadCallers(filter, start, end, signal))),
        card("Latest events", renderEventList(filter, request, signal)),
    );
}

/** Return times in seconds. Yesterday is a day of the browser's time zone, like all times on the page. */
function computePeriod(hours) {
    if (hours === "all") return { start: 0 };
    if (hours !== "yesterday") return { start: new Date().setMinutes(0, 0, 0) / 1000 - (hours - 1) * SECONDS_PER_HOUR };
    return { start: new Date().setHours(-24, 0, 0, 0) / 1000, end: new Date().setHours(0, 0, 0, 0) / 1000 };
}

async function loadCallers({ keyId, operation }, start, end, signal) {
    const toText = (seconds) => new Date(seconds * 1000).toISOString();
    const query = {
        key: keyId,
        since: toText(start),
        until: end && toText(end),
        operations: operation ? [operation] : [],
    };
    const { callers, gaps, other_uses: otherUses } = await fetchReport("callers", query, signal);
    const others = Object.keys(otherUses).join(", ");
    const rows = callers.map(({ name, succeeded, failed }) => [name, formatNumber(succeeded), formatNumber(failed)]);
    return [
        gaps.length > 0 && notice("warning", "Callers may be missing", gaps.join("; ")),
        rows.length ? table("Callers", ["Caller", "Succeeded", "Failed"], rows) : mutedParagraph("None were found."),
        others && mutedParagraph(`The key was also used with ${others}.`),
    ];
}

/** List all retained events, because nobody knows when a credential leaked. The service has no counts for them. */
async function loadEventsOfAccessKey(filter, signal) {
    const request = { LookupAttributes: [{ AttributeKey: "AccessKeyId", AttributeValue: filter.accessKey }] };
    const gaps = await call("Keystead.LookupEvents", { ...request, MaxResults: 1 }, signal).catch((error) => error);
    if (gaps.message?.includes("No event reader")) return renderNoReaderNotice();
    if (gaps instanceof Error) throw gaps;
    const since = gaps.CompleteSince ? formatTime(gaps.CompleteSince) : "the first event of this account";
    return h(
        "div",
        { class: "stack" },
        renderGapWarnings(gaps, 0),
        h(
            "p",
            {},
            `Events can be found by access key since ${since}. `,
            "Operators also see its sessions, its IAM requests and attempts after its deactivation: ",
            code(`keystead audit show --access-key ${filter.accessKey}`),
        ),
        card("Events of this access key, at any time", renderEventList(filter, request, signal)),
    );
}

/** Return the one attribute that the service accepts. Failures are usually rarest, so they narrow the list most. */
function chooseLookupAttribute({ keyId, caller, kind }, canFindFailures) {
    const candidates = [
        ["HasError", kind === "failures" && canFindFailures && "true"],
        ["ReadOnly", kind === "changes" && "false"],
        ["ResourceName", keyId],
        ["Username", caller],
    ];
    return candidates
        .filter(([, value]) => value)
        .slice(0, 1)
        .map(([AttributeKey, AttributeValue]) => ({ AttributeKey, AttributeValue }));
}

function renderCounts(counts, filter, showEvents) {
    const hours = counts.Periods.map(({ StartTime, Succeeded, Failed }) => ({
        startTime: StartTime,
        succeeded: Succeeded,
        failed: Failed,
        total: Succeeded + Failed,
        isPartial: StartTime < (counts.CompleteSince ?? 0),
    }));
    const sum = (name) => hours.reduce((total, hour) => total + hour[name], 0);
    const chart = [
        renderChart(hours, showEvents),
        h("details", {}, h("summary", {}, "As a table"), renderHourTable(hours, showEvents)),
        h(
            "div",
            { class: "card-foot" },
            h(
                "span",
                { role: "status" },
                `${formatCount(sum("total"), "event")}, ${formatNumber(sum("failed"))} failed`,
            ),
            "Select an hour to list its events.",
        ),
    ];
    const renderCaller = (name) =>
        name.startsWith(OTHER_ACCOUNT_PREFIX)
            ? name.replace(":", " ")
            : link(["events"], { ...filter, caller: name }, name);
    const keysRemark = counts.KeysCompleteSince && `since ${formatTime(counts.KeysCompleteSince)}`;
    return [
        renderGapWarnings(counts, hours[0].startTime),
        card("By hour", chart, renderLegend(hours)),
        h(
            "div",
            { class: "thirds" },
            renderRanking("Top callers", counts.Callers, renderCaller),
            renderRanking("Top keys", counts.Keys, keyLink, keysRemark),
            renderRanking("Top operations", counts.Operations, breakableName),
        ),
    ];
}

function renderRanking(title, ranked, renderName, remark = undefined) {
    const renderEntry = ({ Name, Count }) =>
        h(
            "li",
            {},
            h("span", {}, renderName(Name)),
            h("b", {}, formatNumber(Count)),
            setRelativeSize(h("i", {}), "width", Count / ranked[0].Count),
        );
    const entries = ranked.slice(0, RANKING_SIZE).map(renderEntry);
    return card(
        title,
        entries.length ? h("ol", { class: "ranking" }, entries) : mutedParagraph("None."),
        remark && h("small", {}, remark),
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

function renderUnknownCallerNotice(caller) {
    return notice(
        "warning",
        `No user, role or session named ${caller} made such a request`,
        "Check the spelling, or clear the field to see the top callers.",
    );
}

function renderNoReaderNotice() {
    return notice(
        "warning",
        "This service does not let accounts look up events",
        "Its operators can start an event reader: ",
        code("keystead up --events"),
    );
}
