// The form fields that choose a period. Dates are entered in the time zone in which the page shows them.

import { field, h, input, select } from "./elements.js";
import { formatTime } from "./format.js";

const CHOSEN_DATES = "dates";
const PERIOD_LABELS = new Map([
    ["1h", "Last hour"],
    ["24h", "Last 24 hours"],
    ["today", "Today"],
    ["yesterday", "Since yesterday"],
    ["7d", "Last 7 days"],
    ["30d", "Last 30 days"],
    ["3650d", "Any time"],
    [CHOSEN_DATES, "Chosen dates"],
]);
const DAYS_AGO_BY_NAME = new Map([
    ["today", 0],
    ["yesterday", 1],
]);
const DATE_PATTERN = /^\d{4}-\d\d-\d\d/;

/** The fields for the parameters `since` and `until`, each of which is an age, a named day or a date. */
export class PeriodFields {
    #period;
    #since;
    #until;

    constructor({ since, until }) {
        const chosen = DATE_PATTERN.test(since) ? CHOSEN_DATES : since;
        const labels = new Map([["", "Default"], [chosen, `Since ${chosen}`], ...PERIOD_LABELS]);
        this.#period = select(undefined, labels, chosen);
        this.#since = datePicker(chosen === CHOSEN_DATES ? since : "");
        this.#until = datePicker(until);
        this.#period.addEventListener("change", () => this.#clearUnusedDates());
        this.#since.addEventListener("input", () => {
            this.#period.value = this.#since.value ? CHOSEN_DATES : "";
        });
    }

    render() {
        const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
        return [
            field("Period", this.#period),
            field("Since", this.#since),
            field("Until", this.#until),
            h("button", { class: "primary" }, "Look up"),
            h("p", { class: "hint" }, `Dates are entered and shown in the time zone ${zone}.`),
        ];
    }

    /** Name the period that applies if none is chosen. */
    showDefault(since) {
        this.#period.options[0].text = `${PERIOD_LABELS.get(since) ?? "Any time"} (default)`;
    }

    /** Return the parameters. Dates are in UTC there, so that a URL means the same on every computer. */
    read() {
        const since = this.#period.value === CHOSEN_DATES ? resolveTime(this.#since.value) : this.#period.value;
        return { since, until: resolveTime(this.#until.value) };
    }

    #clearUnusedDates() {
        if (this.#period.value === CHOSEN_DATES) return;
        this.#since.value = "";
        this.#until.value = "";
    }
}

/** Return a date or a named day of this computer's time zone in UTC, as the commands take it. An age stays as it is. */
export function resolveTime(text) {
    return parseDate(text)?.toISOString().replace(".000", "") ?? text;
}

function parseDate(text) {
    if (DAYS_AGO_BY_NAME.has(text)) {
        const now = new Date();
        return new Date(now.getFullYear(), now.getMonth(), now.getDate() - DAYS_AGO_BY_NAME.get(text));
    }
    if (!DATE_PATTERN.test(text)) return undefined;
    const date = new Date(/[T ]/.test(text) ? text : `${text}T00:00`); // a date alone would be read as UTC
    return Number.isNaN(date.getTime()) ? undefined : date;
}

function datePicker(text) {
    const date = parseDate(text);
    const value = date && formatTime(date / 1000).slice(0, 16);
    return input(undefined, { type: "datetime-local", value: value?.replace(" ", "T"), max: "9999-12-31T23:59" });
}
