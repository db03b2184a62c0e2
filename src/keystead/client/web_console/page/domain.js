// The read-only view of the domain's state. The front end judges it. Pending changes are shown by name only.

import {
    absoluteTime,
    badge,
    card,
    checkbox,
    code,
    command,
    commandBlock,
    definitionList,
    errorNotice,
    fetchTime,
    h,
    heading,
    mutedParagraph,
    notice,
    relativeTime,
    setContent,
} from "./elements.js";
import {
    capitalize,
    formatCount,
    formatDuration,
    formatEnumName,
    formatNumber,
    formatRelativeTime,
    formatSentence,
} from "./format.js";
import { call, ServiceError, sleep } from "./service.js";
import { table } from "./table.js";

const BUSY_POLL_INTERVAL_MS = 3_000; // while an installation or rotation is in progress
const IDLE_POLL_INTERVAL_MS = 10_000;
const OVERDUE_RESPONSE_MS = 5_000;
const PERMANENT_ERROR_CODES = ["AccessDeniedException", "ConsoleStopped", "NoSession"];
const OVERDUE_ERROR = new ServiceError("NoAnswer", "The state of the domain is unknown.");
const HOST_STATUS_TONES = new Map([
    ["SERVING", "good"],
    ["NOT_SERVING", "warning"],
    ["UNREACHABLE", "bad"],
]);
const ROOT_SLOT_LABELS = new Map([
    ["FILE", "File"],
    ["MEMORY", "Memory"],
    ["PKCS11", "HSM"],
]);
const ROTATION_CAUSE_LABELS = new Map([
    ["ORDER", "an operator"],
    ["AGE", "the age of the domain key"],
    ["OPERATIONS", "the domain key’s operation count"],
]);
const ROTATION_STEPS = ["Add a domain key", "Rewrap all keys", "Retire the old one", "Drop it"];
const COMPLETED_STEPS_BY_STAGE = new Map([
    ["PLANNED", 0],
    ["ADDED", 1],
    ["FENCED", 1],
    ["RESEALING", 1],
    ["RESEALED", 2],
    ["RETIRED", 3],
    ["DROPPED", 4],
]);
const TONES_BY_SEVERITY = new Map([
    ["PROBLEM", "bad"],
    ["NOTE", "plain"],
]);
const BACKUP_CODE_PATTERN = /backup|drill/;
const NOTHING_CHECKED = [{ Message: "everything, because this front end is too old to give its findings" }];

export function renderDomainView({ signal, caller }) {
    const content = h("div", { class: "stack", "aria-busy": "true" }, mutedParagraph("Loading…"));
    const autoRefresh = checkbox("Refresh automatically", { checked: true });

    async function poll() {
        for (;;) {
            const overdue = setTimeout(() => setContent(content, errorNotice(OVERDUE_ERROR)), OVERDUE_RESPONSE_MS);
            const domain = await call("Keystead.DescribeDomain", {}, signal).catch((error) => error);
            clearTimeout(overdue);
            setContent(content, domain instanceof Error ? renderError(domain) : renderDomain(domain));
            content.removeAttribute("aria-busy");
            if (PERMANENT_ERROR_CODES.includes(domain.code)) return;
            // Every request adds an event to the audit trail, so do not poll while the tab is hidden.
            await sleep(
                !(domain instanceof Error) && isBusy(domain) ? BUSY_POLL_INTERVAL_MS : IDLE_POLL_INTERVAL_MS,
                signal,
            );
            while (document.hidden || !autoRefresh.control.checked) await sleep(BUSY_POLL_INTERVAL_MS, signal);
        }
    }

    poll().catch((error) => setContent(content, errorNotice(error)));
    return [heading("Domain", `The security modules that hold the keys of ${caller.Region}`, autoRefresh), content];
}

function isBusy({ Versions, Rotation }) {
    return (
        Versions.some((entry) => entry.Stage !== "INSTALLED") ||
        (COMPLETED_STEPS_BY_STAGE.get(Rotation?.Stage) < 2 && !Rotation.IsPaused)
    );
}

function renderError(error) {
    if (error.code !== "AccessDeniedException" || !error.message.includes("no service control policy"))
        return errorNotice(error);
    const policy = JSON.stringify({
        Version: "2012-10-17",
        Statement: { Effect: "Allow", Action: ["*", "keystead:DescribeDomain"], Resource: "*" },
    });
    const commands = `echo '${policy}' > account.json\nkeystead principal update root --add-policy account.json`;
    return card("Operators decide who sees the domain", [
        mutedParagraph(
            "The domain is shared by all accounts, so by default not even a root user can see it. An operator can grant access to the first account with these commands, or to another account by using its root user’s ARN. If the account already has a policy, omit the action *, which would broaden it.",
        ),
        commandBlock(commands),
    ]);
}

function renderDomain(domain) {
    const versionRow = (entry) => [
        entry.DomainVersion,
        code(entry.Change),
        badge(entry.Stage === "INSTALLED" ? "good" : "warning", formatEnumName(entry.Stage)),
        relativeTime(entry.AcceptedDate),
    ];
    const domainKeyRow = (entry) => [
        code(entry.DomainKeyId.slice(0, 16)),
        badge(entry.DomainKeyStatus === "ACTIVE" ? "good" : "plain", formatEnumName(entry.DomainKeyStatus)),
        entry.AddedInVersion,
    ];
    return [
        h("p", {}, fetchTime()),
        h(
            "dl",
            { class: "figures" },
            listSummaryFigures(domain).map(([name, value, remark]) =>
                h("div", { class: "card" }, h("dt", {}, name), h("dd", {}, h("b", {}, value), h("small", {}, remark))),
            ),
        ),
        renderFindings(domain),
        renderUnchecked(domain),
        domain.Rotation &&
            card(
                `Rotation ${domain.Rotation.Number}`,
                renderRotation(domain.Rotation),
                domain.Rotation.IsPaused && badge("warning", "Paused"),
            ),
        card(
            "Members",
            table("Members", ["Module", "State", "Version", "Root secret", "ID"], domain.Members.map(renderMemberRow)),
        ),
        domain.Hosts.length > 0 &&
            card(
                "Hosts",
                table(
                    "Hosts",
                    ["Host", "State"],
                    domain.Hosts.map((entry) => [
                        entry.Name,
                        badge(HOST_STATUS_TONES.get(entry.Status) ?? "plain", formatEnumName(entry.Status)),
                    ]),
                ),
            ),
        h(
            "div",
            { class: "pair" },
            card(
                "Latest versions",
                table("Versions", ["Version", "Change", "Stage", "Accepted"], domain.Versions.map(versionRow)),
            ),
            card(
                "Domain keys",
                table("Domain keys", ["ID", "Status", "Since version"], domain.DomainKeys.map(domainKeyRow).reverse()),
            ),
        ),
        h(
            "p",
            { class: "muted" },
            `Reported by a front end running Keystead ${domain.SoftwareVersion}. Before you sign a change, rely only on what `,
            command("keystead operator sign"),
            " shows.",
        ),
    ];
}

function listSummaryFigures({ DomainId, DomainVersion, Hosts, Members, LastBackup, Findings = [] }) {
    const active = Members.filter((entry) => entry.Role === "ACTIVE");
    const serving = Hosts.filter((entry) => entry.Status === "SERVING");
    return [
        ["Version", DomainVersion, ["of domain ", code(DomainId.slice(0, 16))]],
        [
            "Members",
            `${active.filter((entry) => entry.IsReachable).length} of ${active.length}`,
            "active modules are reachable",
        ],
        Hosts.length
            ? ["Hosts", `${serving.length} of ${Hosts.length}`, "are known to be serving"]
            : ["Hosts", 1, "no other host has joined"],
        LastBackup
            ? [
                  "Last backup",
                  capitalize(formatRelativeTime(LastBackup.TakenDate)),
                  describeBackup(LastBackup, Findings),
              ]
            : ["Last backup", "None", command("keystead backup setup")],
    ];
}

/** A test says what a backup was when it was taken. Only the host can tell whether it still exists. */
function describeBackup({ TestResult, TestedDate }, findings) {
    if (findings.some((finding) => BACKUP_CODE_PATTERN.test(finding.Code))) return "needs attention, see below";
    const test = TestResult
        ? `last ${TestResult.toLowerCase()} ${formatRelativeTime(TestedDate)}`
        : "unencrypted, and never proved";
    return `${test}; its files are not checked here`;
}

function renderFindings({ Findings }) {
    if (!Findings) return undefined;
    const renderFinding = ({ Code, Severity, Message, NextStep, Command }) =>
        notice(
            TONES_BY_SEVERITY.get(Severity) ?? "warning",
            formatSentence(Message),
            capitalize(NextStep),
            Command ? [": ", command(Command)] : ".",
            h("small", {}, code(Code)),
        );
    if (Findings.length) return Findings.map(renderFinding);
    return notice("plain", "Nothing that is checked here needs attention", "Only the host can check the rest.");
}

function renderUnchecked({ NotChecked = NOTHING_CHECKED }) {
    const entries = NotChecked.map(({ Message }) => h("li", {}, capitalize(Message)));
    const advice = h(
        "span",
        {},
        ["On each host, run ", command("keystead status --check"), ". "],
        [command("keystead operator gather"), " says which signatures a request lacks."],
    );
    return card("Not checked here", [h("ul", { class: "points" }, entries), h("div", { class: "card-foot" }, advice)]);
}

function renderMemberRow(member) {
    const reachability = member.IsReachable ? badge("good", "Reachable") : badge("bad", "Unreachable");
    return [
        member.Name,
        member.Role === "RECOVERY" ? badge("plain", "Recovery member") : reachability,
        member.DomainVersion ?? "unknown",
        ROOT_SLOT_LABELS.get(member.RootSlot) ?? member.RootSlot,
        code(member.ModuleId),
    ];
}

function renderRotation(rotation) {
    const done = COMPLETED_STEPS_BY_STAGE.get(rotation.Stage);
    const step = (text, index) =>
        h(
            "li",
            { class: index < done && "done", "aria-current": index === done && "step" },
            text,
            index < done && h("span", { class: "visually-hidden" }, " (done)"),
        );
    const total = rotation.RewrappedKeys + rotation.RemainingKeys;
    const progress =
        done === 1 && h("progress", { max: total || 1, value: rotation.RewrappedKeys, "aria-label": "Rewrapped keys" });
    return [
        done === undefined
            ? mutedParagraph(`${formatEnumName(rotation.Stage)}.`)
            : h("ol", { class: "steps" }, ROTATION_STEPS.map(step)),
        definitionList(
            [
                "Keys",
                [
                    `${formatNumber(rotation.RewrappedKeys)} rewrapped, ${formatNumber(rotation.RemainingKeys)} left`,
                    progress,
                ],
            ],
            [
                "Rate",
                rotation.KeysPerSecond !== undefined && `${formatCount(rotation.KeysPerSecond, "key")} per second`,
            ],
            ["Time left", rotation.SecondsLeft !== undefined && `About ${formatDuration(rotation.SecondsLeft)}`],
            [
                "Started",
                [
                    absoluteTime(rotation.BegunDate),
                    `, triggered by ${ROTATION_CAUSE_LABELS.get(rotation.Cause) ?? rotation.Cause}`,
                ],
            ],
            [
                "Before the drop",
                rotation.Obstacles.length > 0 &&
                    h(
                        "ul",
                        {},
                        rotation.Obstacles.map((text) => h("li", {}, capitalize(text))),
                    ),
            ],
        ),
    ];
}
