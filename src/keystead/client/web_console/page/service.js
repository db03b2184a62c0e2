// Sends requests to the `keystead console` process, which signs them. The page has a session token, not credentials.

import { getToken, setToken } from "./session.js";

const MAX_ATTEMPTS = 6;
const RETRY_DELAY_MS = 500; // the lowest quota is two requests per second
const TRANSIENT_ERROR_CODE_PATTERN =
    /^(NoAnswer|ResponseLost|HTTP 5..|(DependencyTimeout|KMSInternal|Throttling)Exception)$/;
const PING_PATH = "/ping";

/** An error response from Keystead or from the console process, with its protocol error code. */
export class ServiceError extends Error {
    constructor(code, message) {
        super(message || code);
        this.code = code;
    }

    /** Whether the same request may succeed later. */
    get isTransient() {
        return TRANSIENT_ERROR_CODE_PATTERN.test(this.code);
    }

    /** Whether the request may have taken effect nevertheless. */
    get leavesOutcomeOpen() {
        if (this.code === "ThrottlingException") return false;
        return this.isTransient || ["ConsoleStopped", "UnexpectedResponse"].includes(this.code);
    }
}

/** Exchange the secret of a link for a session. */
export async function openSession(secret) {
    setToken((await post("/session", secret)).Token);
}

/** Return the principal that signs the requests, and their region and endpoint. */
export function fetchCallerIdentity() {
    return post("/caller", getToken());
}

/** Throw unless the console process accepts a token. It answers that by itself, also during an outage of Keystead. */
export function requireSession(token) {
    return post(PING_PATH, token);
}

/** Call an operation and return its response. Only throttled requests are retried, since they changed nothing. */
export async function call(operation, parameters = {}, signal = undefined) {
    for (let attempt = 1; ; attempt++) {
        try {
            return await post(`/operations/${operation}`, getToken(), parameters, signal);
        } catch (error) {
            if (error.code !== "ThrottlingException" || attempt === MAX_ATTEMPTS) throw error;
            await sleep(RETRY_DELAY_MS * attempt, signal);
        }
    }
}

/** Call an operation that changes something. If that fails, the error says whether it `mayHaveChanged` it. */
export function callToChange(operation, parameters) {
    return call(operation, parameters).catch(noteOpenOutcome);
}

function noteOpenOutcome(error) {
    throw Object.assign(error, { mayHaveChanged: error.leavesOutcomeOpen });
}

/** Return a report, which the console process computes with the code of the commands. */
export function fetchReport(name, query, signal = undefined) {
    return post(`/reports/${name}`, getToken(), query, signal);
}

/** Create a key with a name, as `keystead key create` does, and return its ID. */
export async function createNamedKey(options) {
    return (await post("/named-keys", getToken(), options).catch(noteOpenOutcome)).id;
}

/** Return the entries of all pages of a listing. */
export async function listAllPages(operation, parameters, resultKey, signal) {
    const items = [];
    let marker;
    do {
        const page = await call(operation, { ...parameters, Marker: marker }, signal);
        items.push(...page[resultKey]);
        marker = page.NextMarker;
    } while (marker);
    return items;
}

/** Wait for a number of milliseconds; throws if the signal has been aborted by then. */
export async function sleep(milliseconds, signal) {
    await new Promise((resolve) => setTimeout(resolve, milliseconds));
    signal?.throwIfAborted();
}

async function post(path, secret, parameters = {}, signal = undefined) {
    const headers = { Authorization: `Bearer ${encodeURIComponent(secret)}` };
    const explainLoss = async () => {
        signal?.throwIfAborted();
        if (path !== PING_PATH && (await isConsoleRunning()))
            throw new ServiceError("ResponseLost", "The connection to keystead console broke, but it still runs.");
        throw new ServiceError("ConsoleStopped", "Start it again, and open the link that it prints.");
    };
    const request = { method: "POST", headers, body: JSON.stringify(parameters), signal };
    const response = await fetch(path, request).catch(explainLoss);
    const body = await response.text().catch(explainLoss);
    signal?.throwIfAborted();
    const result = parseResponse(body || "{}");
    if (!response.ok)
        throw new ServiceError(result.__type ?? `HTTP ${response.status}`, result.message ?? result.Message);
    return result;
}

function isConsoleRunning() {
    return requireSession(getToken()).then(
        () => true,
        (error) => error.code !== "ConsoleStopped",
    );
}

function parseResponse(body) {
    try {
        return JSON.parse(body);
    } catch {
        throw new ServiceError("UnexpectedResponse", "The response does not look like it came from Keystead.");
    }
}
