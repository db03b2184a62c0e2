// The events view: who used which key. The service returns no totals, so counts cover only the events loaded so far.

import { HOUR, byHour, chart, hourTable, legend, sized } from "./chart.js";
import { show } from "./dialog.js";
import {
    address,
    badge,
    button,
    card,
    code,
    errorTitle,
    failure,
    field,
    fill,
    h,
    heading,
    input,
    json,
    link,
    notice,
    quiet,
    select,
    table,
} from "./elements.js";
import { count, isAlias, moment, number } from "./format.js";
import { keyLink } from "./key-names.js";
import { call, pause } from "./service.js";

const PAGES = 20; // each page has up to 50 events; the user can request more
const PACE = 500; // matches the account's request quota
const ROWS = 25;
const TOP = 5;
const SPANS = new Map([
    ["6", "Last 6 hours"],
    ["24", "Last 24 hours"],
    ["168", "Last 7 days"],
]);
const KINDS = new Map([
    ["", "Uses and changes"],
    ["changes", "Changes"],
    ["failures", "Failures"],
    ["all", "All, including read-only"],
]);
const READING = /^(Keystead\.)?(Check|Describe|Get|List|Lookup|Search)/;

export function eventsView({ query, signal }) {
    const hours = SPANS.has(query.get("hours")) ? query.get("hours") : "24";
    const wanted = {
        key: query.get("key") ?? "",
        caller: query.get("caller") ?? "",
        kind: query.get("kind") ?? "",
        hours,
    };
    const results = h("div", { class: "stack" });
    let reading = new AbortController();

    function look(chosen) {
        reading.abort();
        reading = new AbortController();
        history.replaceState(null, "", address(["events"], chosen));
        fill(results, report(chosen, AbortSignal.any([signal, reading.signal])));
    }

    function submit(event) {
        event.preventDefault();
        look(Object.fromEntries([...new FormData(event.target)].map(([name, value]) => [name, value.trim()])));
    }

    const filters = [
        field("Key", input("key", { value: wanted.key, placeholder: "Key ID, ARN or alias/name" })),
        field("Caller", input("caller", { value: wanted.caller, placeholder: "Name of a user, role or session" })),
        field("Requests", select("kind", KINDS, wanted.kind)),
        field("Time", select("hours", SPANS, hours)),
        h("button", { class: "primary" }, "Look up"),
    ];
    const change = ({ target }) => target.matches("select") && target.form.requestSubmit();
    look(wanted);
    return [
        heading("Events", "Who used the keys of this account, from the audit trails of the security modules"),
        h("form", { class: "card filters", role: "search", submit, change }, filters),
        results,
    ];
}

/** Return the result section for one lookup, which updates as each page of events arrives. */
function report(wanted, signal) {
    const hours = Number(wanted.hours);
    const start = new Date().setMinutes(0, 0, 0) / 1000 - (hours - 1) * HOUR;
    const [gaps, colours, bars, numbers, rankings, list] = ["stack", "row", "", "", "thirds", ""].map((name) =>
        h("div", { class: name }),
    );
    const [status, older] = [h("span", { role: "status" }), h("span", {})];
    const everything = h(
        "div",
        { class: "stack" },
        gaps,
        card(
            "By hour",
            [
                bars,
                h("details", {}, h("summary", {}, "As a table"), numbers),
                h("div", { class: "card-foot" }, status, older),
            ],
            colours,
        ),
        rankings,
        card("Newest first", list),
    );
    const events = [];
    let token,
        first,
        rows = ROWS;

    async function read() {
        everything.setAttribute("aria-busy", "true");
        fill(older);
        fill(status, "Loading…");
        try {
            const members = { StartTime: start, LookupAttributes: await attributes(wanted, signal) };
            for (let pages = 0; pages === 0 || (token && pages < PAGES); pages++) {
                const paced = pause(PACE);
                const page = await call("Keystead.LookupEvents", { ...members, NextToken: token }, signal);
                events.push(...page.Events.map(eventOf));
                [token, first] = [page.NextToken, first ?? page];
                draw();
                if (token) await paced;
            }
            const found = count(events.filter((event) => matches(event, wanted)).length, "event");
            fill(status, token ? `${found} since ${moment(knownSince())}. Older events are available.` : found);
            fill(older, token && button("Load older events", read));
        } catch (error) {
            fill(everything, error.code === "UnsupportedOperationException" ? withoutReader() : failure(error));
        }
        everything.removeAttribute("aria-busy");
    }

    function knownSince() {
        return Math.max(token ? (events.at(-1)?.time ?? Date.now() / 1000) : 0, first.CompleteSince ?? 0);
    }

    function draw() {
        const shown = events.filter((event) => matches(event, wanted));
        const hourly = byHour(shown, start, hours, knownSince());
        fill(gaps, missing(first, start));
        fill(colours, legend(hourly));
        fill(bars, chart(hourly));
        fill(numbers, hourTable(hourly));
        fill(
            rankings,
            ranking(
                "Callers",
                shown.map((event) => event.caller),
                (name) =>
                    callerLink(
                        shown.find((event) => event.caller === name),
                        wanted,
                    ),
            ),
            ranking(
                "Keys",
                shown.flatMap((event) => event.keys),
                keyLink,
            ),
            ranking(
                "Operations",
                shown.map((event) => event.name),
                (name) => name,
            ),
        );
        const more = () => {
            rows += 2 * ROWS;
            draw();
        };
        const listed = table(
            "Events",
            ["Time", "Operation", "Caller", "Key", "Result", "Event"],
            shown.slice(0, rows).map((event) => row(event, wanted)),
        );
        fill(
            list,
            shown.length ? listed : quiet("No matching events."),
            shown.length > rows &&
                h(
                    "div",
                    { class: "card-foot" },
                    `${number(rows)} of ${number(shown.length)}`,
                    button("Show more", more),
                ),
        );
    }

    read();
    return everything;
}

/** The service accepts only one lookup attribute; `matches` applies the other filters in the browser. */
async function attributes({ key, caller, kind }, signal) {
    const id = isAlias(key) ? (await call("DescribeKey", { KeyId: key }, signal)).KeyMetadata.Arn : key;
    const known = [
        ["ResourceName", id],
        ["Username", caller],
        ["ReadOnly", kind === "changes" && "false"],
    ];
    return known
        .filter(([, value]) => value)
        .slice(0, 1)
        .map(([AttributeKey, AttributeValue]) => ({ AttributeKey, AttributeValue }));
}

function matches(event, { caller, kind }) {
    if (caller && caller !== event.user && caller !== event.role) return false;
    if (kind === "changes") return event.isChange;
    if (kind === "failures") return Boolean(event.error);
    return kind === "all" || !READING.test(event.name);
}

function eventOf({ EventName, EventTime, ReadOnly, Resources, Username, CloudTrailEvent }) {
    const { userIdentity: identity, errorCode } = JSON.parse(CloudTrailEvent);
    const role = identity.sessionContext?.sessionIssuer?.userName;
    // Also show the token's subject: it is verified, whereas callers choose their own session names.
    const [subject] = Object.values(identity.sessionContext?.webIdFederationData?.attributes ?? {});
    const named = [role, Username].filter(Boolean).join("/") + (subject ? ` (${subject})` : "");
    return {
        name: EventName,
        time: EventTime,
        isChange: ReadOnly === "false",
        keys: Resources.map((one) => one.ResourceName),
        user: Username,
        role,
        caller: Username ? named : `account ${identity.accountId}`,
        error: errorCode,
        whole: CloudTrailEvent,
    };
}

function callerLink(event, wanted) {
    return event.user ? link(["events"], { ...wanted, caller: event.user }, event.caller) : event.caller;
}

function row(event, wanted) {
    const details = () => show(`${event.name} at ${moment(event.time)}`, json("Event", event.whole));
    return [
        h("span", { class: "nowrap" }, moment(event.time)),
        event.name,
        callerLink(event, wanted),
        event.keys.map((arn) => h("div", {}, keyLink(arn))),
        event.error ? badge("bad", errorTitle({ code: event.error })) : badge("good", "Succeeded"),
        button("Details", details, {
            class: "small",
            "aria-label": `Details of ${event.name} at ${moment(event.time)}`,
        }),
    ];
}

function ranking(title, values, label) {
    const counts = new Map();
    for (const value of values) counts.set(value, (counts.get(value) ?? 0) + 1);
    const most = [...counts].sort((one, other) => other[1] - one[1]).slice(0, TOP);
    const entry = ([value, times]) =>
        h(
            "li",
            {},
            h("span", {}, label(value)),
            h("b", {}, number(times)),
            sized(h("i", {}), "width", times / most[0][1]),
        );
    return card(
        title,
        most.length ? h("ol", { class: "ranking" }, most.map(entry)) : quiet("None."),
        counts.size > TOP && h("small", {}, `${TOP} of ${number(counts.size)}`),
    );
}

function missing({ ModulesAway, CompleteSince }, start) {
    const away = ModulesAway.map((one) =>
        h(
            "div",
            {},
            "Module ",
            code(one.ModuleId),
            " does not respond",
            one.CompleteUntil && `: its events are complete only until ${moment(one.CompleteUntil)}`,
            ".",
        ),
    );
    return [
        away.length > 0 && notice("warning", "Events may be missing", away),
        CompleteSince > start &&
            notice("warning", "Older events may be missing", `Events are complete only since ${moment(CompleteSince)}.`),
    ];
}

function withoutReader() {
    return notice(
        "warning",
        "This service does not let accounts look up events",
        "Its operators can start an event reader: ",
        code("keystead up --events"),
    );
}
