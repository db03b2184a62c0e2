// The list of individual events, which are loaded page by page.

import { showDialog } from "./dialog.js";
import {
    badge,
    breakableName,
    button,
    code,
    errorNotice,
    formatErrorTitle,
    h,
    jsonBlock,
    link,
    mutedParagraph,
    notice,
    setContent,
} from "./elements.js";
import { formatCount, formatTime, getCallerName } from "./format.js";
import { keyLink } from "./key-names.js";
import { call, sleep } from "./service.js";
import { sortableTable } from "./table.js";

const ROWS_PER_LOAD = 25;
const MAX_PAGES_PER_LOAD = 10; // each page has up to 50 events; the user can request more
const PAGE_INTERVAL_MS = 500; // matches the account's request quota
const SHELL_WORD_PATTERN = /^\w[\w+=,.@:/-]*$/;
const READING_OPERATION_PATTERN = /^(\w+\.)?(Check|Count|Describe|Get(?!KmipObject)|List|Lookup|Search)/;

/** Return the events that match a filter, newest first. `request` is the LookupEvents request that covers them. */
export function renderEventList(filter, request, signal) {
    const [results, status, next] = [h("div", {}), h("span", { role: "status" }), h("span", {})];
    const container = h("div", {}, results, h("div", { class: "card-foot" }, status, next));
    const [columns, order] = [listColumns(filter), { column: "Time", isDescending: true }];
    const matching = [];
    let [rows, hasMore, nextToken, oldestTime] = [0, true, undefined, undefined];

    async function fetchPages() {
        for (let pages = 0; hasMore && matching.length < rows && pages < MAX_PAGES_PER_LOAD; pages++) {
            if (pages) await sleep(PAGE_INTERVAL_MS, signal);
            const page = await call("Keystead.LookupEvents", { ...request, NextToken: nextToken }, signal);
            matching.push(...page.Events.map(parseEvent).filter((event) => matchesFilter(event, filter)));
            nextToken = page.NextToken;
            hasMore = Boolean(nextToken);
            oldestTime = page.Events.at(-1)?.EventTime ?? oldestTime;
        }
    }

    async function loadMore() {
        if (container.hasAttribute("aria-busy")) return;
        container.setAttribute("aria-busy", "true");
        setContent(status, "Loading…");
        rows = Math.min(rows, matching.length) + ROWS_PER_LOAD;
        try {
            await fetchPages();
            draw();
        } catch (error) {
            setContent(status, errorNotice(error));
        }
        container.removeAttribute("aria-busy");
    }

    function draw() {
        const shown = matching.slice(0, rows);
        const isComplete = !hasMore && shown.length === matching.length;
        const searched = hasMore && shown.length < rows && oldestTime ? ` since ${formatTime(oldestTime)}` : "";
        const empty = mutedParagraph(`No matching events${searched}.`);
        setContent(results, shown.length ? sortableTable("Events", columns, shown, order) : empty);
        setContent(status, `${isComplete ? "" : "The newest "}${formatCount(shown.length, "event")}${searched}`);
        setContent(next, !isComplete && button("Show older events", loadMore));
    }

    loadMore();
    return container;
}

/** The service accepts only one lookup attribute, so the other filters are applied here. */
function matchesFilter(event, { caller, kind, keyId, operation }) {
    if (operation && event.name.replace(/^Keystead\.|Batch$/g, "") !== operation) return false;
    if (caller && caller !== event.user && caller !== event.role) return false;
    if (keyId && !event.keys.some((arn) => arn === keyId || arn.endsWith(`/${keyId}`))) return false;
    if (kind === "changes") return event.isChange;
    if (kind === "failures") return Boolean(event.error);
    return kind === "all" || !READING_OPERATION_PATTERN.test(event.name);
}

function parseEvent({ AccessKeyId, EventName, EventTime, ReadOnly, Resources, Username, CloudTrailEvent }) {
    const { userIdentity: identity, errorCode, requestParameters, recipientAccountId } = JSON.parse(CloudTrailEvent);
    const role = identity.sessionContext?.sessionIssuer?.userName;
    // Also show the token's subject: it is verified, whereas callers choose their own session names.
    const [subject] = Object.values(identity.sessionContext?.webIdFederationData?.attributes ?? {});
    const displayName = [role, Username].filter(Boolean).join("/") + (subject ? ` (${subject})` : "");
    return {
        name: EventName,
        time: EventTime,
        isChange: ReadOnly === "false",
        keys: Resources.map((resource) => resource.ResourceName),
        accessKey: AccessKeyId,
        subject: describeChange(requestParameters ?? {}, recipientAccountId),
        user: Username,
        role,
        principal: identity.arn,
        caller: Username ? displayName : `account ${identity.accountId}`,
        error: errorCode,
        rawEvent: CloudTrailEvent,
    };
}

/** Name the alias or the grantee. A grantee of another account keeps its ARN, as that account chooses its names. */
function describeChange({ aliasName, granteePrincipal: grantee }, account) {
    if (!grantee) return aliasName;
    return `to ${(grantee.split(":")[4] === account && getCallerName(grantee)) || grantee}`;
}

function renderSecondLine(content) {
    return h("div", {}, h("small", {}, content));
}

function renderAccessKey(accessKey) {
    return h("code", { class: "nowrap" }, link(["events"], { accessKey, kind: "all" }, accessKey));
}

function listColumns({ keyId: _, ...filter }) {
    const renderCaller = ({ user, caller, accessKey }) => [
        h("div", {}, user ? link(["events"], { ...filter, caller: user }, caller) : caller),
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
    if (prefix === "NotStored") return badge("bad", `Not stored: ${formatErrorTitle({ code })}`);
    return error ? badge("bad", formatErrorTitle({ code: error })) : badge("good", "Succeeded");
}

function renderDetailsButton(event) {
    const title = `${event.name} at ${formatTime(event.time)}`;
    return button("Details", () => showDialog(title, [renderDenialAdvice(event), jsonBlock("Event", event.rawEvent)]), {
        class: "small",
        "aria-label": `Details of ${title}`,
    });
}

function renderDenialAdvice({ error, name, principal, keys }) {
    if (!error?.startsWith("AccessDenied")) return undefined;
    // These operations need permissions with other names, and the event does not say which of them was denied.
    const action = /^(Keystead\.|ReEncrypt|RetireGrant)/.test(name) ? undefined : `kms:${name}`;
    const options = [formatOption("principal", principal), formatOption("action", action)];
    if (keys.length) options.push(formatOption("key", keys.length === 1 ? keys[0] : undefined));
    const command = code(`keystead policy explain ${options.join(" ")}`);
    return notice("warning", "Access was denied", "Your administrator can see the reason on the host: ", command);
}

/** The command is pasted into a root shell, so a value that the shell would interpret becomes a placeholder. */
function formatOption(name, value = "") {
    return `--${name} ${SHELL_WORD_PATTERN.test(value) ? value : name.toUpperCase()}`;
}
