// Tables. In a narrow container, each row of a wide table becomes a block of labelled values.

import { button, h, scrollRegion, setContent } from "./elements.js";

const COLLATOR = new Intl.Collator("en", { numeric: true });

export function table(name, columns, rows) {
    const headers = columns.map((column) => h("th", { scope: "col" }, column));
    const body = rows.map((cells) => renderRow(columns, cells));
    return renderTable(name, h("tr", {}, headers), h("tbody", {}, body));
}

/**
 * A table whose items are in an order, which is `{ column, isDescending }`. Each column that has `sortBy`, a function
 * from an item to a number or text, has a button that sorts by it, then in reverse, and then no longer.
 */
export class SortedTable {
    #columns;
    #onSort;
    #headers = h("tr", {});
    #body = h("tbody", {});
    #items = [];

    /** `onSort` receives the order that the user has chosen. */
    constructor(name, columns, onSort) {
        this.#columns = columns;
        this.#onSort = onSort;
        this.element = renderTable(name, this.#headers, this.#body);
    }

    /** Show these items. The rows before the first difference stay as they are, so more items cost only their rows. */
    show(items, order) {
        const difference = this.#items.findIndex((item, index) => item !== items[index]);
        const kept = difference < 0 ? this.#items.length : difference;
        for (const row of [...this.#body.children].slice(kept)) row.remove();
        for (const item of items.slice(kept)) this.#body.append(this.#renderItem(item));
        this.#items = items;
        setContent(
            this.#headers,
            this.#columns.map((column) => this.#renderHeader(column, order)),
        );
    }

    #renderItem(item) {
        const names = this.#columns.map((column) => column.name);
        const cells = this.#columns.map((column) => column.render(item));
        return renderRow(names, cells);
    }

    #renderHeader(column, order) {
        const direction = order.column === column.name && (order.isDescending ? "descending" : "ascending");
        const sort = () => this.#onSort(getNextOrder(column, order));
        const content = column.sortBy ? button(column.name, sort) : column.name;
        return h("th", { scope: "col", "aria-sort": direction }, content);
    }
}

function getNextOrder(column, order) {
    const startsDescending = Boolean(column.isTime);
    if (order.column !== column.name) return { column: column.name, isDescending: startsDescending };
    return order.isDescending === startsDescending ? { column: column.name, isDescending: !startsDescending } : {};
}

export function sortItems(columns, items, order) {
    const getValue = columns.find((column) => column.name === order.column)?.sortBy;
    const sign = order.isDescending ? -1 : 1;
    return getValue ? items.toSorted((a, b) => sign * compare(getValue(a), getValue(b))) : items;
}

function compare(first, second) {
    return typeof first === "number" ? first - second : COLLATOR.compare(first, second);
}

function renderRow(columns, cells) {
    const renderCell = (cell, index) => h("td", { "data-column": columns[index] }, cell);
    return h("tr", {}, cells.map(renderCell));
}

function renderTable(name, headers, body) {
    return scrollRegion(name, h("table", {}, h("thead", {}, headers), body));
}
