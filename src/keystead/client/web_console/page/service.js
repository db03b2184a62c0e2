// Sends requests to the `keystead console` process, which signs them. The page has a session token, not credentials.

import { getToken, setToken } from "./session.js";

const MAX_ATTEMPTS = 6;
const RETRY_DELAY_MS = 500; // the lowest quota is two requests per second
const TRANSIENT_ERROR_CODE_PATTERN = /^(NoAnswer|HTTP 5..|(DependencyTimeout|KMSInternal|Throttling)Exception)$/;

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
}

/** Exchange the secret of a link for a session. */
export async function openSession(secret) {
    setToken((await post("/session", secret)).Token);
}

/** Return the principal that signs the requests, and their region and endpoint. */
export function fetchCallerIdentity(token = getToken()) {
    return post("/caller", token);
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

/** Return a report, which the console process computes with the code of the commands. */
export function fetchReport(name, query, signal = undefined) {
    return post(`/reports/${name}`, getToken(), query, signal);
}

/** Create a key with a name, as `keystead key create` does, and return its ID. */
export async function createNamedKey(options) {
    return (await post("/named-keys", getToken(), options)).id;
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
    const response = await fetch(path, { method: "POST", headers, body: JSON.stringify(parameters), signal }).catch(
        () => {
            signal?.throwIfAborted();
            throw new ServiceError("ConsoleStopped", "keystead console is no longer running. Start it again.");
        },
    );
    const body = await response.text();
    signal?.throwIfAborted();
    const result = parseResponse(body || "{}");
    if (!response.ok)
        throw new ServiceError(result.__type ?? `HTTP ${response.status}`, result.message ?? result.Message);
    return result;
}

function parseResponse(body) {
    try {
        return JSON.parse(body);
    } catch {
        throw new ServiceError("UnexpectedResponse", "The response does not look like it came from Keystead.");
    }
}
