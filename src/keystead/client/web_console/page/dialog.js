// Modal dialogs. The browser traps the focus inside them, closes them on Escape, and restores the focus afterwards.

import { button, createId, failureNotice, h, mutedParagraph, notice, reloadView, setContent } from "./elements.js";

/** Show content in a dialog with a Close button, and return the dialog. */
export function showDialog(title, content) {
    const dialog = openDialog(
        title,
        content,
        h(
            "div",
            { class: "buttons" },
            button("Close", () => dialog.close()),
        ),
    );
    dialog.classList.add("wide");
    return dialog;
}

/**
 * Explain a change, and make it if the user confirms. `submit` receives the form's values and its FormData, and returns a callback to
 * run after the dialog has closed. If it throws, the dialog stays open and shows the error. If the explanation is
 * still loading, the user cannot confirm until the promise `ready` has settled.
 */
export function showConfirmDialog({ title, explanation, fields, label, isDangerous, ready, submit }) {
    const problem = h("div", { role: "alert" });
    // An accidental second keystroke or click must not confirm. So Cancel has the focus, Enter in a field does not
    // confirm a dangerous change, and neither does the rest of the double click that opened the dialog.
    const cancel = button("Cancel", () => dialog.close(), { autofocus: isDangerous || !fields });
    const confirmButton = isDangerous
        ? button(label, (event) => event.detail <= 1 && form.reportValidity() && makeChange(), { class: "danger" })
        : h("button", { class: "primary", click: (event) => event.detail > 1 && event.preventDefault() }, label);
    if (ready) {
        confirmButton.disabled = true;
        Promise.allSettled([ready]).then(() => confirmButton.removeAttribute("disabled"));
    }
    const description = h("div", { class: "explanation", id: createId() }, explanation);
    const form = h(
        "form",
        { submit: handleSubmit },
        description,
        fields,
        problem,
        h("div", { class: "buttons" }, cancel, confirmButton),
    );
    const dialog = openDialog(title, form);
    dialog.setAttribute("aria-describedby", description.id);
    dialog.addEventListener("cancel", (event) => form.ariaBusy && event.preventDefault());

    function handleSubmit(event) {
        event.preventDefault();
        if (!isDangerous) makeChange();
    }

    async function makeChange() {
        if (form.hasAttribute("aria-busy")) return;
        setUnderWay(true);
        setContent(problem, mutedParagraph("The change is under way, and can no longer be cancelled."));
        try {
            const formData = new FormData(form);
            const afterClose = await submit(Object.fromEntries(formData), formData);
            dialog.close();
            afterClose();
        } catch (error) {
            if (error.mayHaveChanged) showOpenOutcome(error);
            else if (dialog.open) setContent(problem, failureNotice(error));
            else showDialog(title, failureNotice(error)); // leaving the view did not cancel the request
        } finally {
            setUnderWay(false);
        }
    }

    /** The form goes, because a second rotation or key must not be one click away. */
    function showOpenOutcome(error) {
        dialog.close();
        const advice = "Close this to see the present state, and check it before you try again.";
        const warning = notice("warning", "The change may have happened", advice);
        const content = h("div", { class: "explanation outcome", role: "alert" }, warning, failureNotice(error));
        showDialog(title, content).addEventListener("close", reloadView);
    }

    /** Closing the dialog would not stop a request that has been sent. */
    function setUnderWay(isUnderWay) {
        form.ariaBusy = isUnderWay ? "true" : null;
        cancel.disabled = isUnderWay;
        dialog.setAttribute("closedby", isUnderWay ? "none" : "closerequest");
    }
}

export function closeDialogs() {
    for (const dialog of document.querySelectorAll("dialog")) dialog.close();
}

function openDialog(title, ...content) {
    const name = h("h2", { id: createId() }, title);
    const dialog = h("dialog", { "aria-labelledby": name.id, close: () => dialog.remove() }, name, content);
    document.body.append(dialog);
    dialog.showModal();
    return dialog;
}
