// Shows whom a key's policy and grants name. Identity policies can be read only on the host.

import { getGrantee } from "./changes.js";
import { asyncContent, badge, breakableName, code, errorNotice, h, notice } from "./elements.js";
import { table } from "./table.js";

const ACCOUNT_PATTERN = /^(?:arn:aws:iam::)?(\d{12})(?::root)?$/;
const IDENTITY_PATTERN = /^arn:aws:(?:iam|sts)::(\d{12}):(.+)$/;

/** `policy` and `grants` are promises, either of which can be denied. */
export function renderAccess(key, policy, grants) {
    return [
        notice(
            "warning",
            "Identity policies are not shown",
            "Where an account is named, they decide which of its users and roles have access, as after ",
            code("keystead access grant"),
            ". To list each of them, run on the host: ",
            code(`keystead access who ${key.Arn}`),
        ),
        asyncContent(renderRules(key, policy, grants)),
    ];
}

export function principalName(principal, key) {
    return h("span", { title: principal }, breakableName(formatPrincipal(principal, key.AWSAccountId)));
}

function formatPrincipal(principal, ownAccount) {
    if (principal === "*") return "Everyone, in any account";
    const wholeAccount = ACCOUNT_PATTERN.exec(principal)?.[1];
    if (wholeAccount) return wholeAccount === ownAccount ? "This account" : `Account ${wholeAccount}`;
    const [, account, name] = IDENTITY_PATTERN.exec(principal) ?? [];
    if (!name) return principal;
    return account === ownAccount ? name : `${name} of account ${account}`;
}

async function renderRules(key, policy, grants) {
    const results = await Promise.allSettled([
        policy.then((text) =>
            toList(JSON.parse(text).Statement).map((entry, index) => statementRow(key, entry, index)),
        ),
        grants.then((list) => list.map((grant) => grantRow(key, grant))),
    ]);
    const rows = results.flatMap((result) => result.value ?? []);
    return [
        rows.length > 0 && table("Who can use it", ["Principal", "Effect", "Operations", "Source"], rows),
        results.map((result) => result.reason && errorNotice(result.reason)),
    ];
}

function statementRow(key, statement, index) {
    const element = statement.Principal ?? statement.NotPrincipal;
    const principals = element === "*" ? [element] : Object.values(element).flat();
    const actions = toList(statement.Action ?? statement.NotAction).join(", ");
    const coversKey = toList(statement.Resource).some((resource) => resource === "*" || resource === key.Arn);
    const resources = statement.NotResource
        ? { NotResource: statement.NotResource }
        : { Resource: toList(statement.Resource) };
    const limits = [statement.Condition, !coversKey && resources].filter(Boolean);
    return [
        h(
            "div",
            {},
            statement.NotPrincipal && "Everyone except",
            principals.map((principal) => h("div", {}, principalName(principal, key))),
        ),
        effectBadge(statement.Effect, limits),
        operationsCell(statement.NotAction ? `All except ${actions}` : actions, limits),
        `Statement ${index + 1}${statement.Sid ? `: ${statement.Sid}` : ""}`,
    ];
}

function grantRow(key, grant) {
    const limits = toList(grant.Constraints);
    return [
        principalName(getGrantee(grant), key),
        effectBadge("Allow", limits),
        operationsCell(grant.Operations.join(", "), limits),
        `Grant ${grant.Name || grant.GrantId.slice(0, 16)}`,
    ];
}

function effectBadge(effect, limits) {
    if (limits.length) return badge("warning", `${effect} if`);
    return badge(effect === "Allow" ? "good" : "bad", effect);
}

function operationsCell(operations, limits) {
    return [operations, limits.map((limit) => h("small", {}, code(JSON.stringify(limit))))];
}

function toList(value) {
    return [value ?? []].flat();
}
