// Opens the session, and shows the view that the URL fragment selects. Opening a URL never changes anything.

import { closeDialogs } from "./dialog.js";
import { renderDomainView } from "./domain.js";
import { command, errorNotice, h, heading, link, mutedParagraph, setContent } from "./elements.js";
import { renderEventsView } from "./events.js";
import { renderKeyView } from "./key.js";
import { renderKeysView } from "./keys.js";
import { fetchCallerIdentity, openSession, requireSession, sleep } from "./service.js";
import { joinSession } from "./session.js";

const LOGIN_LINK_PREFIX = "#link=";
const OTHER_TABS_TIMEOUT_MS = 1_000;
const RETRY_INTERVAL_MS = 3_000;
const SLOW_VIEW_MS = 2_000; // until then, the previous view stays
const LOADING_POLL_INTERVAL_MS = 50;
const VIEWS = new Map([
    ["keys", renderKeysView],
    ["events", renderEventsView],
    ["domain", renderDomainView],
]);
const main = document.querySelector("main");
const positionsByUrl = new Map();
let viewController = new AbortController();
let currentCaller;

async function ensureSession() {
    if (location.hash.startsWith(LOGIN_LINK_PREFIX)) {
        const secret = location.hash.slice(LOGIN_LINK_PREFIX.length);
        history.replaceState(null, "", "#/keys");
        await openSession(secret);
        currentCaller = undefined;
    }
    if (currentCaller) return;
    currentCaller = await fetchCallerIdentity().catch(askOtherTabs);
    showCaller(currentCaller);
}

/** Return the caller of another tab's session. If that tab responds after the timeout, the view is shown then. */
async function askOtherTabs(error) {
    if (error.code !== "NoSession") throw error;
    const joined = joinSession(requireSession).then(() => true);
    if (await Promise.race([joined, sleep(OTHER_TABS_TIMEOUT_MS)])) return fetchCallerIdentity();
    joined.then(() => route());
    throw error;
}

function showCaller({ Arn, Account, Region, Endpoint }) {
    const details = [
        ["Signed in as", Arn.split(":").at(-1)],
        ["Account", Account],
        ["Region", Region],
        ["Endpoint", Endpoint],
    ];
    const pairs = details.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)));
    setContent(document.getElementById("caller"), h("dl", {}, pairs));
    document.querySelector("nav").hidden = false;
}

async function route(event) {
    if (event?.oldURL && !main.ariaBusy) positionsByUrl.set(event.oldURL, scrollY);
    viewController.abort();
    viewController = new AbortController();
    const { signal } = viewController;
    closeDialogs();
    main.setAttribute("aria-busy", "true");
    const slow = setTimeout(() => signal.aborted || setContent(main, renderWaiting()), SLOW_VIEW_MS);
    const content = await ensureSession()
        .then(() => renderView(signal))
        .catch((error) => renderUnavailable(error, signal));
    clearTimeout(slow);
    if (signal.aborted) return;
    setContent(main, content);
    main.removeAttribute("aria-busy");
    if (event) focusContent();
    if (event?.oldURL) restorePosition(signal);
}

/** Return to where the user has left a list, once its rows are there. */
async function restorePosition(signal) {
    const position = !location.hash.startsWith("#/keys/") && positionsByUrl.get(location.href);
    if (!position) return;
    while (main.querySelector("[aria-busy]") && !signal.aborted) await sleep(LOADING_POLL_INTERVAL_MS);
    if (!signal.aborted && !scrollY) scrollTo(0, position);
}

function renderView(signal) {
    const [path, query] = location.hash.split("?");
    const [, name = "keys", id] = path.split("/").map(decodeURIComponent);
    for (const entry of document.querySelectorAll("nav a"))
        entry.ariaCurrent = entry.hash === `#/${name}` ? "page" : null;
    const render = name === "keys" && id ? renderKeyView : VIEWS.get(name);
    if (!render) return [heading("Page not found"), link(["keys"], {}, "Show the keys")];
    return render({ id, query: new URLSearchParams(query), signal, caller: currentCaller });
}

function renderWaiting() {
    return heading("Waiting for an answer", [
        "If none comes, ",
        command("keystead status"),
        " on the host names the cause.",
    ]);
}

function renderUnavailable(error, signal) {
    if (error.isTransient) setTimeout(() => signal.aborted || route(), RETRY_INTERVAL_MS);
    if (error.code !== "NoSession") return [heading("This page cannot be shown"), errorNotice(error)];
    const advice = mutedParagraph(
        "Each link works once. ",
        command("keystead console"),
        " has printed a new one in its terminal.",
    );
    return [heading("Open the link in your terminal", error.message), h("div", { class: "card" }, advice)];
}

function focusContent() {
    scrollTo(0, 0);
    main.querySelector("h1")?.focus();
}

history.scrollRestoration = "manual"; // the browser would try before the rows have arrived
document.getElementById("skip").addEventListener("click", focusContent);
addEventListener("hashchange", route);
route();
