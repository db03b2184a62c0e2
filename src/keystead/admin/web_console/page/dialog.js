// Modal dialogs. The browser traps the focus inside them, closes them on Escape, and restores the focus afterwards.

import { button, errorTitle, fill, h, newId, notice } from "./elements.js";

/** Show content in a dialog with a Close button. */
export function show(title, content) {
    const dialog = open(
        title,
        content,
        h(
            "div",
            { class: "buttons" },
            button("Close", () => dialog.close()),
        ),
    );
    dialog.classList.add("wide");
}

/**
 * Explain a change, and make it if the user confirms. `submit` receives the form's values, and returns a callback to
 * run after the dialog has closed. If it throws, the dialog stays open and shows the error.
 */
export function confirm({ title, meaning, fields, label, isDangerous, submit }) {
    const problem = h("div", { role: "alert" });
    const go = h("button", { class: isDangerous ? "danger" : "primary" }, label);
    // Focus Cancel, so that an accidental second keystroke does not confirm the change.
    const cancel = button("Cancel", () => dialog.close(), { autofocus: !fields });
    const explained = h("div", { class: "explanation", id: newId() }, meaning);
    const form = h(
        "form",
        { submit: submitted },
        explained,
        fields,
        problem,
        h("div", { class: "buttons" }, cancel, go),
    );
    const dialog = open(title, form);
    dialog.setAttribute("aria-describedby", explained.id);

    async function submitted(event) {
        event.preventDefault();
        if (form.hasAttribute("aria-busy")) return;
        form.setAttribute("aria-busy", "true");
        try {
            const next = await submit(Object.fromEntries(new FormData(form)));
            dialog.close();
            next();
        } catch (error) {
            if (dialog.open) fill(problem, notice("bad", errorTitle(error), error.message));
            else show(title, notice("bad", errorTitle(error), error.message)); // closing did not cancel the request
        } finally {
            form.removeAttribute("aria-busy");
        }
    }
}

export function closeDialogs() {
    for (const dialog of document.querySelectorAll("dialog")) dialog.close();
}

function open(title, ...content) {
    const name = h("h2", { id: newId() }, title);
    const dialog = h("dialog", { "aria-labelledby": name.id, close: () => dialog.remove() }, name, content);
    document.body.append(dialog);
    dialog.showModal();
    return dialog;
}
