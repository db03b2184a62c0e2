// The buttons that change a key, and their dialogs, which ask and refuse where the commands do.

import { getAction, LIFECYCLE_CHANGES } from "./changes.js";
import { showConfirmDialog } from "./dialog.js";
import { absoluteTime, announce, asyncContent, button, command, h, notice } from "./elements.js";
import { capitalize } from "./format.js";
import { callToChange, fetchReport, ServiceError } from "./service.js";
import { readTags } from "./tag-fields.js";

const RECENT_USE_SECONDS = 90 * 86_400; // as for keystead key delete

export function changeButton(key, change) {
    return button(change.label, () => confirmChange(key, change), {
        class: change.isDangerous ? "small risky" : "small",
    });
}

export function removeButton(key, change, subject) {
    return button(change.label.split(" ")[0], () => confirmChange(key, change), {
        class: "small",
        "aria-label": `${change.label} ${subject}`,
    });
}

/** Return a `keystead` command for a key. The region is named, because the console's may not be the profile's. */
export function keyCommand(key, verb, ...options) {
    return command(["keystead key", verb, key.KeyId, ...options, "--region", key.Arn.split(":")[3]].join(" "));
}

/** Return the end of the denial message; its beginning only repeats the caller, action and key. */
export function formatDenialReason(decision) {
    return `${capitalize(decision.Reason.replace(/^.* on resource: \S+ (because |with )/, ""))}.`;
}

/** Return why the caller may not make a change, with the way out if there is one; undefined if it is allowed. */
export function renderDenial(key, { operation, restrictedAction }) {
    const decision = key.decisions.get(getAction(operation));
    if (decision?.IsAllowed !== false) return undefined;
    const advice = restrictedAction && [
        " kms:* does not include it. If you may change the key’s policy, run ",
        keyCommand(key, "allow", restrictedAction),
    ];
    return [formatDenialReason(decision), advice];
}

/** A denial does not block a change here: a policy condition on the request's own values may still allow it. */
function confirmChange(key, change) {
    const shownRisks = new Set();
    const warning = change.warnsOfRecentUse
        ? renderRecentUse(key)
        : change.labels && !change.fields && renderLockoutRisk(key, change.labels(), shownRisks);
    const names = change.warnsOfRecentUse && renderNames(key, change);
    const denial = renderDenial(key, change);
    showConfirmDialog({
        title: `${change.label}: ${key.name}`,
        explanation: [
            change.explanation.map((paragraph) => h("p", {}, paragraph)),
            names && h("div", { "aria-live": "polite" }, asyncContent(names)),
            key.MultiRegion &&
                LIFECYCLE_CHANGES.includes(change) &&
                notice(
                    "warning",
                    "This covers only one region",
                    "Related keys keep working, and decrypt the same data.",
                ),
            warning && h("div", { "aria-live": "polite" }, asyncContent(warning)),
            denial &&
                notice(
                    "warning",
                    "You are not allowed to do this",
                    h("p", {}, denial),
                    "The request will fail, unless a policy allows it for the specific values that you send.",
                ),
        ],
        fields: change.fields?.(key),
        label: denial ? `${change.label} anyway` : change.label,
        isDangerous: change.isDangerous,
        ready: warning && Promise.allSettled([warning, names]),
        async submit(typed, formData) {
            const values = { ...typed, tags: readTags(formData) };
            if (change.labels) await requireAcceptedRisk(key, change.labels(values), shownRisks);
            await callToChange(change.operation, { KeyId: key.Arn, ...(await change.parameters?.(values, key)) });
            return () => {
                announce((key.MultiRegion && change.multiRegionMessage) || change.successMessage);
                key.reload();
            };
        },
    });
}

/** Asks the service again, because the key may have got another alias since the page was loaded. */
async function renderNames(key, change) {
    try {
        const check = await key.callForKey("Keystead.CheckPermissions", { Actions: [getAction(change.operation)] });
        const aliases = check.Aliases ?? (await key.list("ListAliases", "Aliases")).map((alias) => alias.AliasName);
        const names = aliases.map((alias) => alias.replace("alias/", "")).sort();
        if (names.length > 1) return notice("warning", `This key has ${names.length} names`, names.join(", "));
        return h("p", {}, names.length ? `Its only name is ${names[0]}.` : "It has no name.");
    } catch (error) {
        return notice("warning", "This key may have other names", `They cannot be read: ${error.message}`);
    }
}

/** Asks the service again, because the page may have been open since before the last use. */
async function renderRecentUse(key) {
    try {
        const time = (await key.callForKey("GetKeyLastUsage")).KeyLastUsage?.Timestamp ?? 0;
        if (time < Date.now() / 1000 - RECENT_USE_SECONDS) return undefined;
        const callers = keyCommand(key, "who", "--since 90d");
        return notice("warning", "This key was used recently", "On ", absoluteTime(time), ". See by whom: ", callers);
    } catch (error) {
        return notice("warning", "This key may be in use", `Its last use cannot be checked: ${error.message}`);
    }
}

async function renderLockoutRisk(key, labels, shownRisks) {
    const risk = await fetchNewRisk(key, labels, shownRisks);
    return risk && notice("bad", "This may lock everybody out", risk);
}

/** Checks at the last moment, because an alias may have moved to another key since the page was loaded. */
async function requireAcceptedRisk(key, labels, shownRisks) {
    const risk = await fetchNewRisk(key, labels, shownRisks);
    if (risk) throw new ServiceError("PossibleLockout", `Nothing was changed. ${risk} To go on, submit it again.`);
}

/** Return the risk of a change of tags or aliases, unless the user has seen it; throws if the change is refused. */
async function fetchNewRisk(key, labels, shownRisks) {
    const { risk } = await fetchReport("lockout", { key: key.Arn, ...labels });
    const question = JSON.stringify([labels, risk]);
    if (!risk.length || shownRisks.has(question)) return undefined;
    shownRisks.add(question);
    return risk.map((sentence) => `${capitalize(sentence)}.`).join(" ");
}
