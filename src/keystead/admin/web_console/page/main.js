// Opens the session, and shows the view that the URL fragment selects. Opening a URL never changes anything.

import { closeDialogs } from "./dialog.js";
import { domainView } from "./domain.js";
import { code, failure, fill, h, heading, link, quiet } from "./elements.js";
import { eventsView } from "./events.js";
import { keyView } from "./key.js";
import { keysView } from "./keys.js";
import { caller, openSession } from "./service.js";

const LINK = "#link=";
const VIEWS = new Map([
    ["keys", keysView],
    ["events", eventsView],
    ["domain", domainView],
]);
const main = document.querySelector("main");
let shown = new AbortController();
let me;

async function start() {
    if (location.hash.startsWith(LINK)) {
        const secret = location.hash.slice(LINK.length);
        history.replaceState(null, "", "#/keys");
        await openSession(secret);
        me = undefined;
    }
    if (!me) showCaller((me = await caller()));
}

function showCaller({ Arn, Account, Region, Endpoint }) {
    const known = [
        ["Signed in as", Arn.split(":").at(-1)],
        ["Account", Account],
        ["Region", Region],
        ["Endpoint", Endpoint],
    ];
    const pairs = known.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)));
    fill(document.getElementById("caller"), h("dl", {}, pairs));
    document.querySelector("nav").hidden = false;
}

async function route(event) {
    shown.abort();
    const { signal } = (shown = new AbortController());
    closeDialogs();
    main.setAttribute("aria-busy", "true");
    const content = await start()
        .then(() => view(signal))
        .catch(unavailable);
    if (signal.aborted) return;
    fill(main, content);
    main.removeAttribute("aria-busy");
    if (event) focusContent();
}

function view(signal) {
    const [path, query] = location.hash.split("?");
    const [, name = "keys", id] = path.split("/").map(decodeURIComponent);
    for (const entry of document.querySelectorAll("nav a"))
        entry.ariaCurrent = entry.hash === `#/${name}` ? "page" : null;
    const make = name === "keys" && id ? keyView : VIEWS.get(name);
    if (!make) return [heading("Page not found"), link(["keys"], {}, "Show the keys")];
    return make({ id, query: new URLSearchParams(query), signal, me });
}

function unavailable(error) {
    if (error.code !== "NoSession") return [heading("This page cannot be shown"), failure(error)];
    const advice = quiet(
        "Each link works once. ",
        code("keystead console"),
        " has printed a new one in its terminal.",
    );
    return [heading("Open the link in your terminal", error.message), h("div", { class: "card" }, advice)];
}

function focusContent() {
    scrollTo(0, 0);
    main.querySelector("h1")?.focus();
}

document.getElementById("skip").addEventListener("click", focusContent);
addEventListener("hashchange", route);
route();
