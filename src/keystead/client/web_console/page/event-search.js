// One search for events, whose pages are loaded as they are needed.

import { formatPrincipalArn, getResourceId } from "./format.js";
import { call } from "./service.js";

export const PAGE_INTERVAL_MS = 500; // matches the account's request quota
const READING_OPERATION_PATTERN = /^(\w+\.)?(Check|Count|Describe|Get(?!KmipObject)|List|Lookup|Search)/;

/**
 * The service accepts one attribute in a lookup, and an operation can have several names, such as that of its batches.
 * So a search merges one lookup for each attribute, and applies the other filters itself.
 */
export class EventSearch {
    /** Events before this time may be missing. */
    completeSince = 0;
    modulesAway = new Set();
    #filter;
    #lookups;
    #events = new Map();

    /** `times` has the lookups' StartTime and EndTime. */
    constructor(filter, times) {
        this.#filter = filter;
        this.#lookups = chooseAttributes(filter).map((LookupAttributes) => ({
            request: { ...times, LookupAttributes },
            searchedSince: Number.POSITIVE_INFINITY,
        }));
    }

    get isComplete() {
        return !this.#lookups.length;
    }

    get count() {
        return this.#events.size;
    }

    /** The time back to which every lookup has got. */
    get searchedSince() {
        return Math.max(0, ...this.#lookups.map((lookup) => lookup.searchedSince));
    }

    /** The matching events since that time, newest first. */
    get events() {
        const since = this.searchedSince;
        return [...this.#events.values()].filter((event) => event.time >= since).sort((a, b) => b.time - a.time);
    }

    /** Load the next page of the lookup that is furthest behind. */
    async loadPage(signal) {
        const lookup = this.#lookups.find((candidate) => candidate.searchedSince === this.searchedSince);
        const page = await call("Keystead.LookupEvents", lookup.request, signal);
        // A request that was repeated at a second module has an event with the same ID in both audit trails.
        for (const event of page.Events.map(parseEvent))
            if (matchesFilter(event, this.#filter)) this.#events.set(`${event.id} ${event.error}`, event);
        this.completeSince = Math.max(this.completeSince, page.CompleteSince ?? 0);
        for (const { ModuleId } of page.ModulesAway) this.modulesAway.add(ModuleId);
        lookup.request.NextToken = page.NextToken;
        lookup.searchedSince = page.Events.at(-1)?.EventTime ?? lookup.searchedSince;
        if (!page.NextToken) this.#lookups = this.#lookups.filter((other) => other !== lookup);
    }
}

/** Return the LookupAttributes of each lookup, from the filter that is likely to be the rarest. */
function chooseAttributes({ accessKey, keyId, caller, kind, operations }) {
    const candidates = [
        ["AccessKeyId", [accessKey]],
        ["HasError", [kind === "failures" && "true"]],
        ["ResourceName", [keyId && operations.length > 0 && keyId]],
        ["EventName", operations],
        ["ReadOnly", [kind === "changes" && "false"]],
        ["ResourceName", [keyId]],
        ["Username", [getResourceId(caller)]],
    ];
    const [AttributeKey, values] = candidates.find(([, [value]]) => value) ?? [];
    return values?.map((AttributeValue) => [{ AttributeKey, AttributeValue }]) ?? [[]];
}

function matchesFilter(event, { caller, kind, keyId, operations }) {
    if (operations.length && !operations.includes(event.name)) return false;
    if (caller && !event.callerNames.includes(caller)) return false;
    if (keyId && !event.keys.some((arn) => arn === keyId || arn.endsWith(`/${keyId}`))) return false;
    if (kind === "changes") return event.isChange;
    if (kind === "failures") return Boolean(event.error);
    return kind === "all" || operations.length > 0 || !READING_OPERATION_PATTERN.test(event.name);
}

function parseEvent({ AccessKeyId, EventId, EventName, EventTime, ReadOnly, Resources, Username, CloudTrailEvent }) {
    const { userIdentity: identity, errorCode, requestParameters, recipientAccountId } = JSON.parse(CloudTrailEvent);
    const role = identity.sessionContext?.sessionIssuer?.userName;
    // Also show the token's subject: it is verified, whereas callers choose their own session names.
    const [subject] = Object.values(identity.sessionContext?.webIdFederationData?.attributes ?? {});
    const exactName = role ? `assumed-role/${role}/${Username}` : `user/${Username}`;
    const exactCaller = identity.type === "Root" ? Username : Username && exactName;
    const caller = exactCaller ? exactCaller + (subject ? ` (${subject})` : "") : `account ${identity.accountId}`;
    return {
        id: EventId,
        name: EventName,
        time: EventTime,
        isChange: ReadOnly === "false",
        keys: Resources.map((resource) => resource.ResourceName),
        accessKey: AccessKeyId,
        subject: describeChange(requestParameters ?? {}, recipientAccountId),
        exactCaller,
        callerNames: Username ? [Username, exactName, ...(role ? [role, `role/${role}`] : [])] : [],
        caller,
        principal: role ? `role/${role}` : caller,
        session: role && caller,
        error: errorCode,
        rawEvent: CloudTrailEvent,
    };
}

/** Name the alias or the grantee. A grantee of another account keeps its ARN, as that account chooses its names. */
function describeChange({ aliasName, granteePrincipal: grantee }, account) {
    if (!grantee) return aliasName;
    return `to ${(grantee.split(":")[4] === account && formatPrincipalArn(grantee)) || grantee}`;
}
