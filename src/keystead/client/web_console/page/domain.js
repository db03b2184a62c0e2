// The read-only view of the domain's state. Pending changes are shown by name only, never by content.

import {
    absoluteTime,
    badge,
    card,
    checkbox,
    code,
    definitionList,
    errorNotice,
    fetchTime,
    h,
    heading,
    mutedParagraph,
    notice,
    relativeTime,
    scrollRegion,
    setContent,
} from "./elements.js";
import { capitalize, formatCount, formatDuration, formatEnumName, formatNumber, formatRelativeTime } from "./format.js";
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
const NEXT_REQUEST_BY_STAGE = new Map([
    ["PLANNED", "add-domain-key"],
    ["RESEALED", "retire-domain-key"],
    ["RETIRED", "drop-domain-key"],
]);
const INSTALLATION_STAGE_PHRASES = new Map([
    ["ACCEPTED", "is waiting for a promise from"],
    ["SPREADING", "is waiting to be installed by"],
]);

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
    const commands = h(
        "pre",
        {},
        `echo '${policy}' > account.json\nkeystead principal update root --add-policy account.json`,
    );
    return card("Operators decide who sees the domain", [
        mutedParagraph(
            "The domain is shared by all accounts, so by default not even a root user can see it. An operator can grant access to the first account with these commands, or to another account by using its root user’s ARN. If the account already has a policy, omit the action *, which would broaden it.",
        ),
        scrollRegion("Commands", commands),
    ]);
}

function renderDomain(domain) {
    const alerts = [...renderAlerts(domain)];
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
        alerts.length
            ? alerts
            : notice("good", "All active members are reachable", "No domain change is being installed."),
        h(
            "p",
            { class: "muted" },
            "This page cannot know of requests that are still being signed, because only operators have those files. ",
            code("keystead operator gather"),
            " says which signatures a request lacks, and ",
            code("keystead status"),
            " checks the rest of the host.",
        ),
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
            code("keystead operator sign"),
            " shows.",
        ),
    ];
}

function listSummaryFigures({ DomainId, DomainVersion, Hosts, Members, LastBackup }) {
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
            ? ["Last backup", capitalize(formatRelativeTime(LastBackup.TakenDate)), describeRestorability(LastBackup)]
            : ["Last backup", "None", code("keystead backup setup")],
    ];
}

function describeRestorability({ IsRestorable, HasWayBack, TestResult, TestedDate }) {
    if (IsRestorable === false || HasWayBack === false) return "cannot be restored";
    if (IsRestorable === undefined) return "its domain keys are unknown";
    return TestResult
        ? `last ${TestResult.toLowerCase()} ${formatRelativeTime(TestedDate)}`
        : "unencrypted, and never proved";
}

function* renderAlerts({ Versions, Members, Hosts, Rotation, LastBackup, Warnings }) {
    for (const entry of Versions.filter((version) => version.Stage !== "INSTALLED")) {
        const awaited =
            entry.AwaitedMembers.length > 0 &&
            `It ${INSTALLATION_STAGE_PHRASES.get(entry.Stage)} ${entry.AwaitedMembers.join(", ")}.`;
        const title = `Version ${entry.DomainVersion} is being ${entry.Stage === "ABANDONING" ? "abandoned" : "installed"}`;
        yield notice(
            "warning",
            title,
            "The change ",
            code(entry.Change),
            ` was accepted ${formatRelativeTime(entry.AcceptedDate)}. `,
            awaited,
        );
    }
    const unreachable = Members.filter((entry) => entry.Role === "ACTIVE" && !entry.IsReachable).map(
        (entry) => entry.Name,
    );
    if (unreachable.length)
        yield notice(
            "bad",
            `No response from ${unreachable.join(", ")}`,
            "Other modules serve the requests. Most domain changes wait until every member is reachable.",
        );
    const down = Hosts.filter((entry) => ["NOT_SERVING", "UNREACHABLE"].includes(entry.Status)).map(
        (entry) => entry.Name,
    );
    if (down.length)
        yield notice(
            "bad",
            `Not serving: ${down.join(", ")}`,
            "Run ",
            code("keystead status"),
            " on the affected host to see why.",
        );
    yield* renderRotationAlerts(Rotation);
    yield* renderBackupAlerts(LastBackup);
    for (const warning of Warnings) yield notice("warning", "Keys are at risk", `${capitalize(warning)}.`);
}

function* renderRotationAlerts(rotation) {
    const request = NEXT_REQUEST_BY_STAGE.get(rotation?.Stage);
    const status = code("keystead rotation status");
    if (rotation?.IsPaused)
        yield notice("warning", `Rotation ${rotation.Number} is paused`, "See ", status, " on the host.");
    else if (request)
        yield notice(
            "warning",
            `Rotation ${rotation.Number} is not finished`,
            ["It cannot go on until the change ", code(request), " is signed. "],
            [status, " on the host shows whether operators have to sign it now."],
        );
}

function* renderBackupAlerts(backup) {
    const advice = ["For the next step, run on the host: ", code("keystead status")];
    if (!backup) yield notice("warning", "There is no backup", advice);
    else if (backup.IsRestorable === false)
        yield notice(
            "bad",
            "The last backup cannot be restored",
            "A domain key that it needs has been dropped. ",
            advice,
        );
    else if (backup.HasWayBack === false)
        yield notice(
            "bad",
            "The last backup cannot be restored by itself",
            "It lacks the root secrets, and no recovery member or HSM can open it. ",
            advice,
        );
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
