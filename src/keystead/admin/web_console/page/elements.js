// Builders for DOM elements, and the only way to add content to the page. Strings become text nodes, never markup.

import { STATES, moment, relative, words } from "./format.js";

// Invisible and bidirectional control characters could make one name look like another. Many scripts need joiners.
const INVISIBLE = /(?![\n\t\u200c\u200d])[\p{Cc}\p{Cf}\u2028\u2029]/gu;
const SHOWN = 6_000;
let lastId = 0;
let announced;

/** Create an element. Function attributes become event listeners; false and undefined values are omitted. */
export function h(tag, attributes, ...children) {
    const element = document.createElement(tag);
    for (const [name, value] of Object.entries(attributes)) {
        if (typeof value === "function") element.addEventListener(name, value);
        else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? "" : value);
    }
    element.append(...nodes(children));
    return element;
}

function nodes(children) {
    const present = children.flat(Infinity).filter((child) => child !== false && child !== undefined && child !== null);
    return present.map((child) => (child instanceof Node ? child : printable(String(child))));
}

export function printable(text) {
    return text.replace(INVISIBLE, (character) => `\\u{${character.codePointAt(0).toString(16)}}`);
}

/** Replace the content of an element, moving the keyboard focus to the equivalent new element if there is one. */
export function fill(element, ...children) {
    const focused = element.contains(document.activeElement) ? document.activeElement : undefined;
    element.replaceChildren(...nodes(children));
    if (!focused || focused.isConnected) return;
    const name = (one) => one.getAttribute("aria-label") ?? one.textContent;
    const same = [...element.querySelectorAll(focused.tagName)].find((one) => name(one) === name(focused));
    (same ?? document.querySelector("h1"))?.focus({ preventScroll: true });
}

export function newId() {
    return `id-${++lastId}`;
}

/** Show a temporary status message, which screen readers also announce. */
export function announce(text) {
    const region = document.getElementById("announcement");
    fill(region, h("p", {}, text));
    clearTimeout(announced);
    announced = setTimeout(() => fill(region), SHOWN);
}

export function heading(title, subtitle, ...beside) {
    document.title = `${printable(title)} · Keystead`;
    const text = h("div", {}, h("h1", { tabindex: -1 }, title), subtitle && h("p", { class: "muted" }, subtitle));
    return h("div", { class: "heading" }, text, h("div", { class: "row" }, beside));
}

export function card(title, content, ...beside) {
    const head = h("div", { class: "card-head" }, h("h2", {}, title), h("div", { class: "row" }, beside));
    return h("section", { class: "card" }, head, content);
}

/** Return a placeholder that shows a promise's result when it resolves, or its error when it rejects. */
export function later(promise) {
    const place = h("div", { "aria-busy": "true" }, quiet("Loading…"));
    promise
        .then(
            (content) => fill(place, content),
            (error) => fill(place, failure(error)),
        )
        .finally(() => place.removeAttribute("aria-busy"));
    return place;
}

export function failure(error) {
    if (error.name === "AbortError") return undefined;
    if (error.code === "AccessDeniedException") return notice("warning", "You do not have permission to see this", error.message);
    return h("div", { role: "alert" }, notice("bad", errorTitle(error), error.message));
}

export function errorTitle(error) {
    return words(String(error.code ?? "UnexpectedResponse").replace(/^KMS|Exception$/g, ""));
}

export function notice(tone, title, ...content) {
    return h("div", { class: `notice ${tone}` }, h("strong", {}, title), h("div", {}, content));
}

export function quiet(...content) {
    return h("p", { class: "muted-paragraph" }, content);
}

export function badge(tone, text) {
    return h("span", { class: `badge ${tone}` }, text);
}

export function stateBadge(state) {
    return badge(STATES.get(state) ?? "plain", words(state));
}

export function chip(text) {
    return h("span", { class: "chip" }, text);
}

export function code(text) {
    return h("code", {}, text);
}

export function button(text, click, attributes = {}) {
    return h("button", { type: "button", click, ...attributes }, text);
}

export function copyable(text, what) {
    const copy = () => navigator.clipboard.writeText(printable(text)).then(() => announce(`Copied the ${what}.`));
    return h(
        "span",
        { class: "copyable" },
        code(text),
        button("Copy", copy, { class: "small", "aria-label": `Copy the ${what}` }),
    );
}

export function link(path, parameters, ...content) {
    return h("a", { href: address(path, parameters) }, content);
}

/** Return the URL of a view. It is always a fragment of this page, whatever the arguments contain. */
export function address(path, parameters = {}) {
    const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
    return `#/${path.map(encodeURIComponent).join("/")}${query && `?${query}`}`;
}

export function when(seconds) {
    return h("time", { datetime: new Date(seconds * 1000).toISOString(), title: moment(seconds) }, relative(seconds));
}

export function exactly(seconds) {
    return [moment(seconds), " ", h("span", { class: "muted" }, `(${relative(seconds)})`)];
}

/** Render name-value pairs, omitting those without a value. */
export function facts(...pairs) {
    const known = pairs.filter(([, value]) => value !== undefined && value !== false);
    return h(
        "dl",
        { class: "facts" },
        known.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
    );
}

export function table(name, columns, rows) {
    const head = h(
        "tr",
        {},
        columns.map((column) => h("th", { scope: "col" }, column)),
    );
    const body = rows.map((cells) =>
        h(
            "tr",
            {},
            cells.map((cell) => h("td", {}, cell)),
        ),
    );
    return scrolling(name, h("table", {}, h("thead", {}, head), h("tbody", {}, body)));
}

/** Wrap content in a scrollable region that can be reached with the keyboard. */
export function scrolling(name, content) {
    return h("div", { class: "scroll-region", role: "group", "aria-label": name, tabindex: 0 }, content);
}

export function field(label, control, hint = undefined) {
    control.id = newId();
    const help = hint && h("span", { class: "hint", id: newId() }, hint);
    if (help) control.setAttribute("aria-describedby", help.id);
    return h("div", { class: "field" }, h("label", { for: control.id }, label), control, help);
}

export function input(name, attributes = {}) {
    return h("input", { name, autocomplete: "off", spellcheck: "false", ...attributes });
}

export function checkbox(label, attributes) {
    return h("label", { class: "checkbox" }, h("input", { type: "checkbox", ...attributes }), label);
}

export function select(name, choices, chosen = undefined) {
    return h("select", { name }, options(choices, chosen));
}

export function options(choices, chosen = undefined) {
    return [...choices].map(([value, text]) => h("option", { value, selected: value === chosen }, text));
}

export function json(name, text) {
    return scrolling(name, h("pre", {}, JSON.stringify(JSON.parse(text), null, 2)));
}
