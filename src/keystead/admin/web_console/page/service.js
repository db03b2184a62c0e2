// Sends requests to the `keystead console` process, which signs them. The page has a session token, not credentials.

const TOKEN = "token";
const ATTEMPTS = 6;
const PAUSE = 500; // the lowest quota is two requests per second

/** An error response from Keystead or from the console process, with its protocol error code. */
export class ServiceError extends Error {
    constructor(code, message) {
        super(message || code);
        this.code = code;
    }
}

/** Exchange the secret of a link for a session. */
export async function openSession(secret) {
    sessionStorage.setItem(TOKEN, (await post("/session", secret)).Token);
}

/** Return the principal that signs the requests, and their region and endpoint. */
export function caller() {
    return post("/caller", sessionStorage.getItem(TOKEN));
}

/** Call an operation and return its response. Only throttled requests are retried, since they changed nothing. */
export async function call(operation, members = {}, signal = undefined) {
    for (let attempt = 1; ; attempt++) {
        try {
            return await post(`/operations/${operation}`, sessionStorage.getItem(TOKEN), members, signal);
        } catch (error) {
            if (error.code !== "ThrottlingException" || attempt === ATTEMPTS) throw error;
            await pause(PAUSE * attempt, signal);
        }
    }
}

/** Return the entries of all pages of a listing. */
export async function everything(operation, members, entries, signal) {
    const found = [];
    let marker;
    do {
        const page = await call(operation, { ...members, Marker: marker }, signal);
        found.push(...page[entries]);
        marker = page.NextMarker;
    } while (marker);
    return found;
}

/** Wait for a number of milliseconds; throws if the signal has been aborted by then. */
export async function pause(milliseconds, signal) {
    await new Promise((resolve) => setTimeout(resolve, milliseconds));
    signal?.throwIfAborted();
}

async function post(path, secret, members = {}, signal = undefined) {
    const headers = { Authorization: `Bearer ${encodeURIComponent(secret)}` };
    const response = await fetch(path, { method: "POST", headers, body: JSON.stringify(members), signal }).catch(() => {
        signal?.throwIfAborted();
        throw new ServiceError("ConsoleStopped", "keystead console is no longer running. Start it again.");
    });
    const body = await response.text();
    signal?.throwIfAborted();
    const answer = parsed(body || "{}");
    if (!response.ok)
        throw new ServiceError(answer.__type ?? `HTTP ${response.status}`, answer.message ?? answer.Message);
    return answer;
}

function parsed(body) {
    try {
        return JSON.parse(body);
    } catch {
        throw new ServiceError("UnexpectedResponse", "The response does not look like it came from Keystead.");
    }
}
