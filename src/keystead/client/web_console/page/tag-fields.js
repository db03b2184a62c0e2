// Form fields for tags: a name and a value for each, so that no separator has to be typed or guessed.

import { button, field, h, input } from "./elements.js";
import { ServiceError } from "./service.js";

const MAX_TAGS = 50;

export function tagFields({ isRequired = false } = {}) {
    const name = input("tagName", { maxlength: 128, required: isRequired, pattern: isRequired && ".*\\S.*" });
    return [field("Tag name", name), field("Tag value", input("tagValue", { maxlength: 256 }))];
}

/** Return rows for any number of tags. Empty rows are ignored. */
export function tagRows() {
    const renderRow = () => h("div", { class: "pair" }, tagFields());
    const rows = h("div", { class: "stack tag-rows" }, renderRow());

    function addRow({ target }) {
        rows.append(renderRow());
        rows.lastChild.querySelector("input").focus();
        target.disabled = rows.children.length === MAX_TAGS;
    }

    return [rows, h("div", {}, button("Add another tag", addRow, { class: "small" }))];
}

/** Return a form's tags by name. Spaces around a name or value are dropped, because nobody would see them. */
export function readTags(formData) {
    const values = formData.getAll("tagValue").map((value) => value.trim());
    const names = formData.getAll("tagName").map((name) => name.trim());
    const tags = new Map();
    for (const [index, name] of names.entries()) {
        if (!name && values[index]) throw new ServiceError("InvalidTag", `The value ${values[index]} has no name.`);
        if (name.includes("=") && !values[index])
            throw new ServiceError(
                "InvalidTag",
                `The name ${name} has an equals sign. Put the value in its own field.`,
            );
        if (tags.has(name)) throw new ServiceError("InvalidTag", `Two tags have the name ${name}. Clear one of them.`);
        if (name) tags.set(name, values[index]);
    }
    return Object.fromEntries(tags);
}
