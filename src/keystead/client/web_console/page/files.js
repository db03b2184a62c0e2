// Saves files that the page has put together.

import { announce, escapeInvisible, h } from "./elements.js";

const OBJECT_URL_LIFETIME_MS = 60_000;
const BYTE_ORDER_MARK = "\ufeff"; // without it, spreadsheets guess the encoding
// Where the separator is a semicolon or a tab, a spreadsheet begins a new cell there, despite the quotes.
const EMBEDDED_FORMULA_PATTERN = /[;\t\n](?=[\s"]*[=+\-@])/g;

export function saveFile(fileName, type, content) {
    const url = URL.createObjectURL(new Blob([content], { type }));
    h("a", { href: url, download: fileName }).click();
    setTimeout(() => URL.revokeObjectURL(url), OBJECT_URL_LIFETIME_MS);
    announce(`Downloading ${fileName}.`);
}

/** Save rows as CSV (RFC 4180). A cell is a number, a Date or text. */
export function saveCsv(fileName, rows) {
    const lines = rows.map((cells) => `${cells.map(formatCell).join(",")}\r\n`);
    saveFile(fileName, "text/csv", BYTE_ORDER_MARK + lines.join(""));
}

/** An apostrophe stops a spreadsheet from running a caller's text as a formula, or from reading it as a number. */
function formatCell(value = "") {
    if (typeof value === "number") return String(value);
    if (value instanceof Date) return value.toISOString().replace(".000", "");
    const text = escapeInvisible(value).replace(EMBEDDED_FORMULA_PATTERN, "$&'");
    return `"${/^[^\p{L}{]/u.test(text) ? "'" : ""}${text.replaceAll('"', '""')}"`;
}
