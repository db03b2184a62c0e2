// The events view: who used which key. The service counts the events, and the page loads only those that it lists.

import { formatHour, renderChart, renderHourTable, renderLegend, SECONDS_PER_HOUR, setRelativeSize } from "./chart.js";
import {
    asyncContent,
    breakableName,
    buildViewUrl,
    button,
    card,
    code,
    command,
    errorNotice,
    fetchTime,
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
import { downloadButton } from "./event-download.js";
import { renderEventList } from "./event-list.js";
import { expandKeyName, formatCount, formatNumber, formatTime, isAlias, parseCaller } from "./format.js";
import { clearAliasCache, keyLink } from "./key-names.js";
import { PeriodFields, resolveTime } from "./period.js";
import { call, fetchReport } from "./service.js";
import { table } from "./table.js";

const RANKING_SIZE = 5;
const MAX_EXACT_NAME_COUNT = 1_000; // the service counts no more names for each module
const OTHER_ACCOUNT_PREFIX = "account:";
const CALLER_ACCOUNT_PATTERN = /^(?:arn:[^:]*:[^:]*::|account[: ])(\d{12})\b/;
const ACCESS_KEY_PATTERN = /^A[KS]IA[A-Z0-9]{16}$/;
const DEFAULT_SINCE = "24h";
const MAX_CHARTED_HOURS = 8 * 24;
const OPERATION_NAMES = [
    ...["Decrypt", "Encrypt", "ReEncrypt", "ReKey", "GenerateDataKey", "GenerateDataKeyWithoutPlaintext"],
    ...["GenerateDataKeyPair", "GenerateDataKeyPairWithoutPlaintext", "Sign", "Verify", "GenerateMac", "VerifyMac"],
    ...["DeriveSharedSecret", "Encapsulate", "Decapsulate", "GetKmipObject"],
];
const REPEATS_REMARK = "These are sums over several hosts: a request that was repeated on another host counts twice.";
const NAMESAKES_REMARK = "Until all services are upgraded, a user and a role of the same name count together.";
const FILTER_NAMES = ["key", "caller", "accessKey", "kind", "operation", "since", "until"];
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

export function renderEventsView({ query, signal, caller }) {
    const filter = { ...Object.fromEntries(FILTER_NAMES.map((name) => [name, ""])), ...Object.fromEntries(query) };
    const results = h("div", {});
    const period = new PeriodFields(filter);
    const operations = [...new Set(["", ...OPERATION_NAMES, filter.operation])].map((name) => [name, name || "Any"]);
    let lookupController = new AbortController();

    function lookUp(newFilter, isNew = false) {
        lookupController.abort();
        lookupController = new AbortController();
        clearAliasCache();
        period.showDefault(getDefaultSince(newFilter));
        // The value may be the secret, which must reach neither the browser's history nor the service.
        if (newFilter.accessKey && !ACCESS_KEY_PATTERN.test(newFilter.accessKey)) {
            const advice = "Enter the 20 capital letters and digits that begin with AKIA or ASIA.";
            setContent(results, notice("warning", "This is not the ID of an access key", advice));
            return;
        }
        const url = buildViewUrl(["events"], newFilter);
        if (isNew && url !== location.hash) history.pushState(null, "", url); // so Back returns to the previous lookup
        const lookupSignal = AbortSignal.any([signal, lookupController.signal]);
        setContent(results, asyncContent(loadResults(newFilter, caller, lookupSignal)));
    }

    function submit(event) {
        event.preventDefault();
        const entries = [...new FormData(event.target)].map(([name, value]) => [name, value.trim()]);
        lookUp({ ...Object.fromEntries(entries), ...period.read() }, true);
    }

    const filters = [
        field("Key", input("key", { value: filter.key, placeholder: "Name, ID or ARN" })),
        field("Caller", input("caller", { value: filter.caller, placeholder: "Name, user/NAME or ARN" })),
        field("Access key", input("accessKey", { value: filter.accessKey, placeholder: "AKIA… or ASIA…" })),
        field("Requests", select("kind", REQUEST_KINDS, filter.kind)),
        field("Operation", select("operation", operations, filter.operation)),
        period.render(),
    ];
    const change = ({ target }) => target.matches("select") && target.form.requestSubmit();
    lookUp(filter);
    return [
        heading("Events", "Who used the keys of this account, from the audit trails of the security modules"),
        h("form", { class: "card filters", role: "search", submit, change }, filters),
        results,
    ];
}

/** Nobody knows when a credential leaked, so the default for an access key is any time. */
function getDefaultSince({ accessKey }) {
    return accessKey ? "1970-01-01T00:00Z" : DEFAULT_SINCE;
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

async function loadResults(typed, { Account: ownAccount, Region: region }, signal) {
    const unknown = Object.keys(typed).find((name) => !FILTER_NAMES.includes(name));
    if (unknown || !REQUEST_KINDS.has(typed.kind)) {
        const name = unknown ?? "kind";
        return notice("warning", `The address has the unknown filter ${name}=${typed[name]}`, "Use the form instead.");
    }
    const account = CALLER_ACCOUNT_PATTERN.exec(typed.caller)?.[1] ?? ownAccount;
    if (account !== ownAccount) return renderOtherAccountNotice(account);
    const { keyId, isUnknown } = typed.key ? await resolveKey(typed.key, signal) : { keyId: "" };
    if (isUnknown && !keyId)
        return notice("warning", `No key has the name ${typed.key}`, "For a deleted or shredded key, enter its ID.");
    const query = {
        key: keyId,
        since: resolveTime(typed.since || getDefaultSince(typed)),
        until: resolveTime(typed.until) || undefined,
        operations: typed.operation ? [typed.operation] : [],
    };
    const { start, end, operations } = await fetchReport("period", query, signal);
    const { accessKey, kind } = typed;
    const filter = { typed, keyId, caller: parseCaller(typed.caller), accessKey, kind, operations };
    const times = { StartTime: start, EndTime: end ? end - 1 : undefined };
    // The service counts neither by operation nor by access key, and only whole periods.
    const hours = ((end ?? Date.now() / 1000) - start) / SECONDS_PER_HOUR;
    const isCharted =
        !accessKey && !operations.length && hours <= MAX_CHARTED_HOURS && (!end || Number.isInteger(hours));
    const period = `From ${start ? formatTime(start) : "the first event"} until ${end ? formatTime(end) : "now"}`;
    const download = downloadButton(filter, times, describeFilter(filter, ownAccount, region));
    return h(
        "div",
        { class: "stack" },
        h("p", { class: "row" }, h("span", {}, `${period}, in this computer’s time zone.`), fetchTime(), download),
        isUnknown &&
            notice(
                "plain",
                `There is no key ${typed.key}`,
                "If it was shredded or deleted, its events are still listed.",
            ),
        await (isCharted ? loadChart(filter, times, signal) : loadList(filter, times, query, signal)),
    );
}

/** Return the filter as pairs of a name and a value. */
function describeFilter({ keyId, caller, accessKey, kind, operations }, account, region) {
    return [
        ["Events of", `Account ${account} in ${region}`],
        ["Key", keyId || "Any"],
        ["Caller", caller || "Any"],
        ["Access key", accessKey || "Any"],
        ["Requests", REQUEST_KINDS.get(kind)],
        ["Operations", operations.join(" ") || "Any"],
    ];
}

async function loadChart(filter, times, signal) {
    const { keyId, caller, kind } = filter;
    const criteria = { ResourceName: keyId || undefined, Username: caller || undefined };
    const counts = await call(
        "Keystead.CountEvents",
        { ...times, ...criteria, ...COUNT_FILTERS_BY_KIND.get(kind) },
        signal,
    ).catch((error) => error);
    if (counts.message?.includes("No event reader")) return renderNoReaderNotice();
    if (counts.code === "AccessDeniedException") throw counts;
    // Until an upgrade is finished, the service may be unable to count these events, but it can list them.
    const canCount = !(counts instanceof Error);
    const list = h("div", {});
    let listController = new AbortController();

    function showEvents(hour) {
        listController.abort();
        listController = new AbortController();
        const chosen = hour ? { StartTime: hour.startTime, EndTime: hour.startTime + SECONDS_PER_HOUR - 1 } : times;
        const events = renderEventList(filter, chosen, AbortSignal.any([signal, listController.signal]));
        const back = hour && button("Show all hours", () => showEvents(), { class: "small" });
        setContent(list, card(hour ? `Events in the hour from ${formatHour(hour)}` : "Latest events", events, back));
        if (hour) back.focus();
    }

    showEvents();
    return [
        canCount && caller && !counts.Callers.length && renderUnknownCallerNotice(caller),
        canCount ? renderCounts(counts, filter.typed, showEvents) : errorNotice(counts),
        list,
    ];
}

/** List the events without a chart. For a key, also list its callers as `keystead key who` does. */
async function loadList(filter, times, query, signal) {
    const { accessKey, keyId, typed } = filter;
    const LookupAttributes = accessKey ? [{ AttributeKey: "AccessKeyId", AttributeValue: accessKey }] : undefined;
    const request = { ...times, LookupAttributes, MaxResults: 1 };
    const gaps = await call("Keystead.LookupEvents", request, signal).catch((error) => error);
    if (gaps.message?.includes("No event reader")) return renderNoReaderNotice();
    if (gaps instanceof Error) throw gaps;
    const title = typed.operation ? `All callers of ${typed.operation}` : "All who used this key";
    return [
        renderGapWarnings(gaps, times.StartTime),
        accessKey
            ? renderAccessKeyRemark(accessKey, gaps)
            : keyId !== "" && card(title, asyncContent(loadCallers(query, signal))),
        card(accessKey ? "Events of this access key" : "Latest events", renderEventList(filter, times, signal)),
    ];
}

async function loadCallers(query, signal) {
    const report = await fetchReport("callers", query, signal);
    const { callers, gaps, other_uses: otherUses, may_include_repeats: mayIncludeRepeats } = report;
    const others = Object.keys(otherUses).join(", ");
    const rows = callers.map(({ kind, name, succeeded, failed }) => [
        ["user", "role"].includes(kind) ? `${kind}/${name}` : name,
        formatNumber(succeeded),
        formatNumber(failed),
    ]);
    return [
        gaps.length > 0 && notice("warning", "Callers may be missing", gaps.join("; ")),
        rows.length ? table("Callers", ["Caller", "Succeeded", "Failed"], rows) : mutedParagraph("None were found."),
        mayIncludeRepeats && mutedParagraph(REPEATS_REMARK),
        callers.some(({ kind }) => !kind) && mutedParagraph(NAMESAKES_REMARK),
        others !== "" && mutedParagraph(`The key was also used with ${others}.`),
    ];
}

function renderAccessKeyRemark(accessKey, { CompleteSince }) {
    const since = CompleteSince ? formatTime(CompleteSince) : "the start of this period";
    return h(
        "p",
        {},
        `Events can be found by access key since ${since}. `,
        "Operators also see its sessions, its IAM requests and attempts after its deactivation: ",
        command(`keystead audit show --access-key ${accessKey}`),
    );
}

function renderCounts(counts, typed, showEvents) {
    const hours = counts.Periods.map(({ StartTime, Succeeded, Failed }) => ({
        startTime: StartTime,
        succeeded: Succeeded,
        failed: Failed,
        total: Succeeded + Failed,
        isPartial: isHourPartial(StartTime, counts),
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
            : link(["events"], { ...typed, caller: name }, name);
    const keysRemark = counts.KeysCompleteSince && `since ${formatTime(counts.KeysCompleteSince)}`;
    return [
        renderGapWarnings(counts, hours[0].startTime),
        counts.MayIncludeRepeats && mutedParagraph(REPEATS_REMARK),
        !counts.Principals && mutedParagraph(NAMESAKES_REMARK),
        card("By hour", chart, renderLegend(hours)),
        h(
            "div",
            { class: "thirds" },
            renderRanking("caller", counts.Principals ?? counts.Callers, counts.CallerCount, renderCaller),
            renderRanking("key", counts.Keys, counts.KeyCount, keyLink, keysRemark),
            renderRanking("operation", counts.Operations, counts.OperationCount, breakableName),
        ),
    ];
}

function isHourPartial(start, { CompleteSince = 0, ModulesAway }) {
    const end = start + SECONDS_PER_HOUR;
    return start < CompleteSince || ModulesAway.some(({ CompleteUntil = 0 }) => CompleteUntil < end);
}

/** `total` is the number of different names, which a front end of version 0.12 does not tell. Ends with 0.14. */
function renderRanking(noun, ranked, total, renderName, remark = undefined) {
    const renderEntry = ({ Name, Count }) =>
        h(
            "li",
            {},
            h("span", {}, renderName(Name)),
            h("b", {}, formatNumber(Count)),
            setRelativeSize(h("i", {}), "width", Count / ranked[0].Count),
        );
    const entries = ranked.slice(0, RANKING_SIZE).map(renderEntry);
    const omitted = (total ?? ranked.length) - entries.length;
    const bound = total < MAX_EXACT_NAME_COUNT ? "" : "at least ";
    const omission =
        omitted > 0 && h("div", { class: "card-foot" }, `And ${bound}${formatCount(omitted, `more ${noun}`)}`);
    return card(
        `Top ${noun}s`,
        entries.length ? [h("ol", { class: "ranking" }, entries), omission] : mutedParagraph("None."),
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

function renderOtherAccountNotice(account) {
    return notice(
        "warning",
        "Callers of another account cannot be selected",
        `Their names are not shown here. Clear the field and enter a key: they appear as “account ${account}”.`,
    );
}

function renderNoReaderNotice() {
    return notice(
        "warning",
        "This service does not let accounts look up events",
        "Its operators can start an event reader: ",
        command("keystead up --events"),
    );
}
