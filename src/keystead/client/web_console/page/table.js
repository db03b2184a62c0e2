// Tables. In a narrow container, each row of a wide table becomes a block of labelled values.

import { button, h, scrollRegion, setContent } from "./elements.js";

const COLLATOR = new Intl.Collator("en", { numeric: true });

export function table(name, columns, rows) {
    return renderTable(
        name,
        columns,
        columns.map((column) => h("th", { scope: "col" }, column)),
        rows,
    );
}

/**
 * Return a table that the user can sort by each column that has `sortBy`, a function from an item to a number or text.
 * `order` holds the choice as `{ column, isDescending }`, so that it outlasts this table when more rows are loaded.
 */
export function sortableTable(name, columns, items, order) {
    const container = h("div", {});

    function sortBy(column) {
        order.isDescending = order.column === column.name ? !order.isDescending : Boolean(column.isTime);
        order.column = column.name;
        draw();
    }

    function renderHeader(column) {
        const direction = order.column === column.name && (order.isDescending ? "descending" : "ascending");
        const label = column.sortBy ? button(column.name, () => sortBy(column)) : column.name;
        return h("th", { scope: "col", "aria-sort": direction }, label);
    }

    function draw() {
        const getValue = columns.find((column) => column.name === order.column)?.sortBy;
        const sign = order.isDescending ? -1 : 1;
        const sorted = getValue ? [...items].sort((a, b) => sign * compare(getValue(a), getValue(b))) : items;
        const rows = sorted.map((item) => columns.map((column) => column.render(item)));
        const names = columns.map((column) => column.name);
        setContent(container, renderTable(name, names, columns.map(renderHeader), rows));
    }

    draw();
    return container;
}

function compare(first, second) {
    return typeof first === "number" ? first - second : COLLATOR.compare(first, second);
}

function renderTable(name, columns, headers, rows) {
    const renderCell = (cell, index) => h("td", { "data-column": columns[index] }, cell);
    const body = rows.map((cells) => h("tr", {}, cells.map(renderCell)));
    return scrollRegion(name, h("table", {}, h("thead", {}, h("tr", {}, headers)), h("tbody", {}, body)));
}
