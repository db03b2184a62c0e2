// Builders for DOM elements, and the only way to add content to the page. Strings become text nodes, never markup.

import { formatEnumName, formatRelativeTime, formatTime, KEY_STATE_TONES } from "./format.js";

// Invisible and bidirectional control characters could make one name look like another. Many scripts need joiners.
const INVISIBLE_CHARACTERS = /(?![\n\t\u200c\u200d])[\p{Cc}\p{Cf}\u2028\u2029]/gu;
const ANNOUNCEMENT_DURATION_MS = 6_000;
const ERROR_TITLES = new Map([
    ["AccessDeniedException", "You are not allowed to do this"],
    ["AlreadyExistsException", "This name is taken"],
    ["ConsoleStopped", "keystead console is no longer running"],
    ["DisabledException", "The key is disabled"],
    ["InvalidAliasNameException", "This alias is not valid"],
    ["InvalidArnException", "This ARN is not valid"],
    ["InvalidTag", "A tag is not valid"],
    ["InvalidTimeRangeException", "This period is not valid"],
    ["KMSInvalidStateException", "The key’s state does not allow this"],
    ["LimitExceededException", "A quota is used up"],
    ["NoPublicKey", "This is not a public key"],
    ["NotFoundException", "This was not found"],
    ["PossibleLockout", "This needs a second confirmation"],
    ["Refused", "The request was refused"],
    ["ResponseLost", "The response was lost"],
    ["TagException", "A tag is not valid"],
    ["ThrottlingException", "Keystead gets too many requests"],
    ["UnsupportedOperationException", "Keystead cannot do this here"],
    ["ValidationException", "A value is not valid"],
]);
let lastId = 0;
let announcementTimer;

/** Create an element. Function attributes become event listeners; false and undefined values are omitted. */
export function h(tag, attributes, ...children) {
    const element = document.createElement(tag);
    for (const [name, value] of Object.entries(attributes)) {
        if (typeof value === "function") element.addEventListener(name, value);
        else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? "" : value);
    }
    element.append(...toNodes(children));
    return element;
}

function toNodes(children) {
    const present = children.flat(Infinity).filter((child) => child !== false && child !== undefined && child !== null);
    return present.map((child) => (child instanceof Node ? child : escapeInvisible(String(child))));
}

export function escapeInvisible(text) {
    return text.replace(INVISIBLE_CHARACTERS, (character) => `\\u{${character.codePointAt(0).toString(16)}}`);
}

/** Replace the content of an element, moving the keyboard focus to the equivalent new element if there is one. */
export function setContent(element, ...children) {
    const focused = element.contains(document.activeElement) ? document.activeElement : undefined;
    element.replaceChildren(...toNodes(children));
    if (!focused || focused.isConnected) return;
    const name = (candidate) => candidate.getAttribute("aria-label") ?? candidate.textContent;
    const replacement = [...element.querySelectorAll(focused.tagName)].find(
        (candidate) => name(candidate) === name(focused),
    );
    (replacement ?? document.querySelector("h1"))?.focus({ preventScroll: true });
}

export function createId() {
    return `id-${++lastId}`;
}

/** Show a temporary status message, which screen readers also announce. */
export function announce(text) {
    const region = document.getElementById("announcement");
    setContent(region, h("p", {}, text));
    clearTimeout(announcementTimer);
    announcementTimer = setTimeout(() => setContent(region), ANNOUNCEMENT_DURATION_MS);
}

export function heading(title, subtitle, ...actions) {
    document.title = `${escapeInvisible(title)} · Keystead`;
    const text = h("div", {}, h("h1", { tabindex: -1 }, title), subtitle && h("p", { class: "muted" }, subtitle));
    return h("div", { class: "heading" }, text, h("div", { class: "row" }, actions));
}

export function card(title, content, ...actions) {
    const head = h("div", { class: "card-head" }, h("h2", {}, title), h("div", { class: "row" }, actions));
    return h("section", { class: "card" }, head, content);
}

/** Return a placeholder that shows a promise's result when it resolves, or its error when it rejects. */
export function asyncContent(promise) {
    const container = h("div", { "aria-busy": "true" }, mutedParagraph("Loading…"));
    promise
        .then(
            (content) => setContent(container, content),
            (error) => setContent(container, errorNotice(error)),
        )
        .finally(() => container.removeAttribute("aria-busy"));
    return container;
}

export function errorNotice(error) {
    if (error.name === "AbortError") return undefined;
    if (error.code === "AccessDeniedException")
        return notice("warning", "You do not have permission to see this", error.message);
    const retry = error.isTransient && [" ", button("Try again", reloadView, { class: "small" })];
    return h("div", { role: "alert" }, failureNotice(error, retry));
}

/** Return what has failed, and the next step if the error's own message has none. */
export function failureNotice(error, ...actions) {
    const [title, ...advice] = explainError(error.code) ?? [ERROR_TITLES.get(error.code) ?? "The request has failed"];
    return notice("bad", title, error.message, advice.length > 0 && [" ", advice], actions);
}

function explainError(errorCode) {
    const status = [command("keystead status"), " on the host names the cause."];
    const newCredentials = [
        "Renew them, for example with ",
        command("keystead login"),
        ", and start the console again.",
    ];
    switch (errorCode) {
        case "NoAnswer":
            return ["Keystead’s front end does not answer", status];
        case "DependencyTimeoutException":
            return ["The front end gets no answer from a security module, the database or another service", status];
        case "KMSInternalException":
            return ["Keystead could not complete the request", status];
        case "ExpiredTokenException":
            return ["The credentials of this console have expired", newCredentials];
        case "UnrecognizedClientException":
        case "CredentialsRefused":
            return ["Keystead does not accept the credentials of this console", newCredentials];
        default:
            return undefined;
    }
}

export function reloadView() {
    dispatchEvent(new HashChangeEvent("hashchange"));
}

export function notice(tone, title, ...content) {
    return h("div", { class: `notice ${tone}` }, h("strong", {}, title), h("div", {}, content));
}

export function mutedParagraph(...content) {
    return h("p", { class: "muted-paragraph" }, content);
}

export function badge(tone, text) {
    return h("span", { class: `badge ${tone}` }, text);
}

export function stateBadge(state) {
    return badge(KEY_STATE_TONES.get(state) ?? "plain", formatEnumName(state));
}

export function chip(text) {
    return h("span", { class: "chip", title: escapeInvisible(text) }, text);
}

/** Let a long name wrap after its separators, so that it does not break in the middle of a word. */
export function breakableName(name) {
    if (typeof name !== "string") return name;
    return name.split(/(?<=[/:._@])(?=\w)/).map((part, index) => [index > 0 && h("wbr", {}), part]);
}

export function code(text) {
    return h("code", {}, breakableName(text));
}

export function button(text, click, attributes = {}) {
    return h("button", { type: "button", click, ...attributes }, text);
}

export function copyableCode(text, label) {
    return h("span", { class: "copyable" }, code(text), copyButton(text, label));
}

/** Return a command line within a sentence. */
export function command(text) {
    return h("span", { class: "command" }, code(text), " ", copyButton(text, "command"));
}

/** Return command lines as a block. */
export function commandBlock(text) {
    return h("div", { class: "copyable command-block" }, h("pre", {}, text), copyButton(text, "command"));
}

function copyButton(text, label) {
    const copy = async ({ target }) => {
        await navigator.clipboard.writeText(escapeInvisible(text));
        announce(`Copied the ${label}.`);
        setContent(target, "Copied"); // an open dialog hides the announcement
        setTimeout(() => setContent(target, "Copy"), ANNOUNCEMENT_DURATION_MS);
    };
    return button("Copy", copy, { class: "small", "aria-label": `Copy the ${label}` });
}

export function link(path, parameters, ...content) {
    return h("a", { href: buildViewUrl(path, parameters) }, content.map(breakableName));
}

/** Return the URL of a view. It is always a fragment of this page, whatever the arguments contain. */
export function buildViewUrl(path, parameters = {}) {
    const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
    return `#/${path.map(encodeURIComponent).join("/")}${query && `?${query}`}`;
}

export function relativeTime(seconds) {
    return h(
        "time",
        { datetime: new Date(seconds * 1000).toISOString(), title: formatTime(seconds) },
        formatRelativeTime(seconds),
    );
}

/** Say when a view's data was fetched, because a page that stays open goes out of date. */
export function fetchTime(seconds = Date.now() / 1000) {
    return h("span", { class: "muted" }, `Fetched at ${formatTime(seconds)}`);
}

export function absoluteTime(seconds) {
    return [formatTime(seconds), " ", h("span", { class: "muted" }, `(${formatRelativeTime(seconds)})`)];
}

/** Render name-value pairs, omitting those without a value. */
export function definitionList(...pairs) {
    const present = pairs.filter(([, value]) => value !== undefined && value !== false);
    return h(
        "dl",
        { class: "facts" },
        present.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
    );
}

/** Wrap content in a scrollable region that can be reached with the keyboard. */
export function scrollRegion(name, content) {
    return h("div", { class: "scroll-region", role: "group", "aria-label": name, tabindex: 0 }, content);
}

export function field(label, control, hint = undefined) {
    control.id = createId();
    const help = hint && h("span", { class: "hint", id: createId() }, hint);
    if (help) control.setAttribute("aria-describedby", help.id);
    return h("div", { class: "field" }, h("label", { for: control.id }, label), control, help);
}

export function input(name, attributes = {}) {
    return h("input", { name, autocomplete: "off", spellcheck: "false", ...attributes });
}

export function checkbox(label, attributes) {
    return h("label", { class: "checkbox" }, h("input", { type: "checkbox", ...attributes }), label);
}

export function select(name, choices, selected = undefined) {
    return h("select", { name }, options(choices, selected));
}

export function options(choices, selected = undefined) {
    return [...choices].map(([value, text]) => h("option", { value, selected: value === selected }, text));
}

export function jsonBlock(name, text) {
    return scrollRegion(name, h("pre", {}, JSON.stringify(JSON.parse(text), null, 2)));
}
