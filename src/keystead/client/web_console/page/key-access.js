// Shows who can use a key. The console process decides that with the code of `keystead access who`.

import {
    absoluteTime,
    asyncContent,
    badge,
    breakableName,
    button,
    code,
    command,
    h,
    mutedParagraph,
    notice,
    setContent,
} from "./elements.js";
import { capitalize, formatCount, formatSentence } from "./format.js";
import { table } from "./table.js";

const ACCOUNT_PATTERN = /^(?:arn:aws:iam::)?(\d{12})(?::root)?$/;
const GRANT_ID_PATTERN = /(grant [0-9a-f]{16})[0-9a-f]{48}/; // shortened as in the list of grants
const IDENTITY_PATTERN = /^arn:aws:(?:iam|sts)::(\d{12}):(.+)$/;

/** `fetchAccess` takes whether the users and roles must be read again. */
export function renderAccess(fetchAccess) {
    const container = h("div", {});
    const render = (report) => renderReport(report, () => load(true));
    const load = (mustBeNew) => setContent(container, asyncContent(fetchAccess(mustBeNew).then(render)));
    load(false);
    return container;
}

function renderReport(report, readAgain) {
    const { principals, unread, related_keys: relatedKeys, reused_from: reusedFrom } = report;
    const gaps = unread.map(({ what, next_step: nextStep }) => h("li", {}, `${capitalize(what)}; ${nextStep}.`));
    const count = principals.length ? formatCount(principals.length, "principal") : "Nobody";
    return [
        reusedFrom &&
            mutedParagraph(
                ["Users and roles were read at ", absoluteTime(reusedFrom), ". Later changes to them are missing. "],
                button("Read again", readAgain, { class: "small" }),
            ),
        gaps.length > 0 &&
            notice("warning", "This list is incomplete", h("ul", {}, gaps), [
                "Principals and permissions may be missing. For the whole answer, run on the host: ",
                command(report.command),
            ]),
        relatedKeys.length > 0 &&
            notice(
                "warning",
                "Other regions have the same key material",
                "These keys have their own policies and grants:",
                relatedKeys.map((arn) => h("div", {}, code(arn))),
            ),
        principals.length
            ? table("Who can use it", ["Principal", "Operations"], principals.map(renderPrincipalRow))
            : mutedParagraph("Nobody was found."),
        h(
            "div",
            { class: "card-foot" },
            `${count} found. Not checked here: service control policies, and permissions boundaries that were set on the host. Both can only take access away.`,
        ),
    ];
}

function renderPrincipalRow({ arn, name, permissions, delegates_with: delegatesWith, assumed_by: assumedBy }) {
    const renderPermission = ({ operations, reasons }) =>
        h(
            "div",
            { class: "permission" },
            formatSentence(operations),
            reasons.map((reason) => h("small", {}, capitalize(reason.replace(GRANT_ID_PATTERN, "$1")))),
        );
    return [
        h(
            "div",
            { class: "principal" },
            h("b", { title: arn }, breakableName(name)),
            assumedBy.length > 0 && h("small", {}, `Can be assumed by ${assumedBy.join(", ")}`),
            delegatesWith !== "" && h("div", { title: delegatesWith }, badge("plain", "Can give access")),
        ),
        permissions.map(renderPermission),
    ];
}

export function principalName(principal, key) {
    return h("span", { title: principal }, breakableName(formatPrincipal(principal, key.AWSAccountId)));
}

function formatPrincipal(principal, ownAccount) {
    const wholeAccount = ACCOUNT_PATTERN.exec(principal)?.[1];
    if (wholeAccount) return wholeAccount === ownAccount ? "This account" : `Account ${wholeAccount}`;
    const [, account, name] = IDENTITY_PATTERN.exec(principal) ?? [];
    if (!name) return principal;
    return account === ownAccount ? name : `${name} of account ${account}`;
}
