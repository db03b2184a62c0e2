// Event counts by hour, as a bar chart and as a table.

import { h, quiet, table } from "./elements.js";
import { count, moment, number } from "./format.js";

export const HOUR = 3_600;
const LABELS = 6;

/** Count events in `hours` hourly buckets from `start`. Buckets that begin before `knownSince` may be incomplete. */
export function byHour(events, start, hours, knownSince) {
    const found = Array.from({ length: hours }, (_, place) => ({
        begins: start + place * HOUR,
        succeeded: 0,
        failed: 0,
    }));
    for (const event of events) {
        const hour = found[Math.min(Math.floor((event.time - start) / HOUR), hours - 1)];
        if (hour) hour[event.error ? "failed" : "succeeded"]++;
    }
    return found.map((hour) => ({ ...hour, total: hour.succeeded + hour.failed, isPartial: hour.begins < knownSince }));
}

export function chart(hours) {
    const busiest = hours.reduce((most, hour) => (hour.total > most.total ? hour : most));
    const top = roundedUp(busiest.total);
    const summary = busiest.total
        ? `Events by hour. The busiest hour started at ${hourName(busiest)}, with ${number(busiest.total)}.`
        : "No events in any hour.";
    const labelled = hours.filter((_, place) => place % Math.ceil(hours.length / LABELS) === 0);
    const label = (hour) =>
        sized(
            h("span", {}, hourName(hour).slice(hours.length > 24 ? 5 : 11)),
            "width",
            Math.ceil(hours.length / LABELS) / hours.length,
        );
    return h(
        "div",
        { class: "chart", role: "img", "aria-label": summary },
        h(
            "div",
            { class: "scale" },
            [top, top / 2, 0].map((value) => h("span", {}, number(value))),
        ),
        h(
            "div",
            { class: hours.length > 24 ? "bars narrow" : "bars" },
            hours.map((hour) => bar(hour, top)),
        ),
        h("div", { class: "hours" }, labelled.map(label)),
    );
}

export function legend(hours) {
    const entry = (kind, text) => h("span", { class: "legend" }, h("i", { class: kind }), text);
    return [
        entry("succeeded", "Succeeded"),
        entry("failed", "Failed"),
        hours.some((hour) => hour.isPartial) && entry("partial", "Incomplete"),
    ];
}

export function hourTable(hours) {
    const rows = hours
        .filter((hour) => hour.total)
        .map((hour) => [hourName(hour), number(hour.succeeded), number(hour.failed), hour.isPartial ? "no" : "yes"]);
    return rows.length
        ? table("Events by hour", ["Hour", "Succeeded", "Failed", "Complete"], rows.reverse())
        : quiet("No events.");
}

/** Set a width or height through the style property, because the content security policy forbids style attributes. */
export function sized(element, side, share) {
    element.style[side] = `${100 * share}%`;
    return element;
}

function bar(hour, top) {
    const title = `${hourName(hour)}: ${hour.isPartial ? "at least " : ""}${count(hour.total, "event")}, ${number(hour.failed)} failed`;
    const parts = ["failed", "succeeded"]
        .filter((kind) => hour[kind])
        .map((kind) => sized(h("i", { class: kind }), "height", hour[kind] / top));
    return h("div", { class: hour.isPartial && "partial", title }, parts);
}

function hourName(hour) {
    return moment(hour.begins).slice(0, 16);
}

/** Return the top of the vertical axis: a round, even number, so that the middle label is an integer. */
function roundedUp(most) {
    const power = 10 ** Math.floor(Math.log10(Math.max(most, 1)));
    return [2, 4, 6, 8, 10].map((step) => step * power).find((top) => top >= most);
}
