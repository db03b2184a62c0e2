// Tables. In a narrow container, each row of a wide table becomes a block of labelled values.

import { button, h, scrollRegion } from "./elements.js";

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
 * Return a table whose items are in `order`, which is `{ column, isDescending }`. Each column that has `sortBy`, a
 * function from an item to a number or text, has a button that passes a new order to `onSort`.
 */
export function sortedTable(name, columns, items, order, onSort) {
    function renderHeader(column) {
        const isSorted = order.column === column.name;
        const isDescending = isSorted ? !order.isDescending : Boolean(column.isTime);
        const sort = () => onSort({ column: column.name, isDescending });
        const direction = isSorted && (order.isDescending ? "descending" : "ascending");
        return h(
            "th",
            { scope: "col", "aria-sort": direction },
            column.sortBy ? button(column.name, sort) : column.name,
        );
    }

    const rows = items.map((item) => columns.map((column) => column.render(item)));
    const names = columns.map((column) => column.name);
    return renderTable(name, names, columns.map(renderHeader), rows);
}

export function sortItems(columns, items, order) {
    const getValue = columns.find((column) => column.name === order.column)?.sortBy;
    const sign = order.isDescending ? -1 : 1;
    return getValue ? items.toSorted((a, b) => sign * compare(getValue(a), getValue(b))) : items;
}

function compare(first, second) {
    return typeof first === "number" ? first - second : COLLATOR.compare(first, second);
}

function renderTable(name, columns, headers, rows) {
    const renderCell = (cell, index) => h("td", { "data-column": columns[index] }, cell);
    const body = rows.map((cells) => h("tr", {}, cells.map(renderCell)));
    return scrollRegion(name, h("table", {}, h("thead", {}, h("tr", {}, headers)), h("tbody", {}, body)));
}
