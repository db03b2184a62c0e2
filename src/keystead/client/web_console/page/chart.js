// Event counts by hour, as a bar chart and as a table.

import { button, h, mutedParagraph } from "./elements.js";
import { formatCount, formatNumber, formatTime } from "./format.js";
import { table } from "./table.js";

export const SECONDS_PER_HOUR = 3_600;
const HOURS_PER_DAY = 24;
const MAX_AXIS_LABELS = 6;

/** `onSelect` receives the hour that the user clicks. With a keyboard, the table offers the same choice. */
export function renderChart(hours, onSelect) {
    const busiest = hours.reduce((busiestSoFar, hour) => (hour.total > busiestSoFar.total ? hour : busiestSoFar));
    const scaleMax = chooseScaleMax(busiest.total);
    const summary = busiest.total
        ? `Events by hour. The busiest hour started at ${formatHour(busiest)}, with ${formatNumber(busiest.total)}.`
        : "No events in any hour.";
    const showsDays = hours.length > 2 * HOURS_PER_DAY;
    const hoursPerLabel = showsDays ? HOURS_PER_DAY : Math.ceil(hours.length / MAX_AXIS_LABELS);
    const labelled = hours.filter((_, index) => index % hoursPerLabel === 0);
    const label = (hour) =>
        setRelativeSize(
            h("span", {}, formatHour(hour).slice(showsDays ? 5 : 11)),
            "width",
            hoursPerLabel / hours.length,
        );
    return h(
        "div",
        { class: "chart", role: "img", "aria-label": summary },
        h(
            "div",
            { class: "scale" },
            [scaleMax, scaleMax / 2, 0].map((value) => h("span", {}, formatNumber(value))),
        ),
        h(
            "div",
            { class: showsDays ? "bars narrow" : "bars" },
            hours.map((hour) => renderBar(hour, scaleMax, onSelect)),
        ),
        h("div", { class: "hours" }, labelled.map(label)),
    );
}

export function renderLegend(hours) {
    const entry = (kind, text) => h("span", { class: "legend" }, h("i", { class: kind }), text);
    return [
        entry("succeeded", "Succeeded"),
        entry("failed", "Failed"),
        hours.some((hour) => hour.isPartial) && entry("partial", "Incomplete"),
    ];
}

export function renderHourTable(hours, onSelect) {
    const rows = hours
        .filter((hour) => hour.total || hour.isPartial)
        .map((hour) => [
            button(formatHour(hour), () => onSelect(hour), { class: "small" }),
            formatNumber(hour.succeeded),
            formatNumber(hour.failed),
            describeCompleteness(hour),
        ]);
    return rows.length
        ? table("Events by hour", ["Hour", "Succeeded", "Failed", "Complete"], rows.reverse())
        : mutedParagraph("No events.");
}

function describeCompleteness({ isPartial, startTime }) {
    if (isPartial) return "no";
    return startTime + SECONDS_PER_HOUR > Date.now() / 1000 ? "so far" : "yes";
}

/** Set a width or height through the style property, because the content security policy forbids style attributes. */
export function setRelativeSize(element, dimension, fraction) {
    element.style[dimension] = `${100 * fraction}%`;
    return element;
}

function renderBar(hour, scaleMax, onSelect) {
    const title = `${formatHour(hour)}: ${hour.isPartial ? "at least " : ""}${formatCount(hour.total, "event")}, ${formatNumber(hour.failed)} failed`;
    const parts = ["failed", "succeeded"]
        .filter((kind) => hour[kind])
        .map((kind) => setRelativeSize(h("i", { class: kind }), "height", hour[kind] / scaleMax));
    return h("div", { class: hour.isPartial && "partial", title, click: () => onSelect(hour) }, parts);
}

export function formatHour(hour) {
    return formatTime(hour.startTime).slice(0, 16);
}

/** Return the top of the vertical axis: a round, even number, so that the middle label is an integer. */
function chooseScaleMax(maximum) {
    const power = 10 ** Math.floor(Math.log10(Math.max(maximum, 1)));
    return [2, 4, 6, 8, 10].map((step) => step * power).find((scaleMax) => scaleMax >= maximum);
}
