// The read-only view of the domain's state. Pending changes are shown by name only, never by content.

import {
    badge,
    card,
    checkbox,
    code,
    exactly,
    facts,
    failure,
    fill,
    h,
    heading,
    notice,
    quiet,
    scrolling,
    table,
    when,
} from "./elements.js";
import { capital, count, duration, number, relative, words } from "./format.js";
import { call, pause } from "./service.js";

const BUSY = 3_000; // while an installation or rotation is in progress
const CALM = 30_000;
const LASTING = ["AccessDeniedException", "ConsoleStopped", "NoSession"];
const HOSTS = new Map([
    ["SERVING", "good"],
    ["NOT_SERVING", "warning"],
    ["UNREACHABLE", "bad"],
]);
const SLOTS = new Map([
    ["FILE", "File"],
    ["MEMORY", "Memory"],
    ["PKCS11", "HSM"],
]);
const CAUSES = new Map([
    ["ORDER", "an operator"],
    ["AGE", "the age of the domain key"],
    ["OPERATIONS", "the domain key’s operation count"],
]);
const STEPS = ["Add a domain key", "Rewrap all keys", "Retire the old one", "Drop it"];
const STEPS_DONE = new Map([
    ["PLANNED", 0],
    ["ADDED", 1],
    ["FENCED", 1],
    ["RESEALING", 1],
    ["RESEALED", 2],
    ["RETIRED", 3],
    ["DROPPED", 4],
]);
const INSTALLING = new Map([
    ["ACCEPTED", "is waiting for a promise from"],
    ["SPREADING", "is waiting to be installed by"],
]);

export function domainView({ signal, me }) {
    const content = h("div", { class: "stack", "aria-busy": "true" }, quiet("Loading…"));
    const following = checkbox("Refresh automatically", { checked: true });

    async function follow() {
        for (;;) {
            const domain = await call("Keystead.DescribeDomain", {}, signal).catch((error) => error);
            fill(content, domain instanceof Error ? refused(domain) : described(domain));
            content.removeAttribute("aria-busy");
            if (LASTING.includes(domain.code)) return;
            // Every request adds an event to the audit trail, so do not poll while the tab is hidden.
            await pause(!(domain instanceof Error) && isBusy(domain) ? BUSY : CALM, signal);
            while (document.hidden || !following.control.checked) await pause(BUSY, signal);
        }
    }

    follow().catch((error) => fill(content, failure(error)));
    return [heading("Domain", `The security modules that hold the keys of ${me.Region}`, following), content];
}

function isBusy({ Versions, Rotation }) {
    return (
        Versions.some((one) => one.Stage !== "INSTALLED") || (STEPS_DONE.get(Rotation?.Stage) < 2 && !Rotation.IsPaused)
    );
}

function refused(error) {
    if (error.code !== "AccessDeniedException" || !error.message.includes("no service control policy"))
        return failure(error);
    const policy = JSON.stringify({
        Version: "2012-10-17",
        Statement: { Effect: "Allow", Action: ["*", "keystead:DescribeDomain"], Resource: "*" },
    });
    const commands = h("pre", {}, `echo '${policy}' > account.json\nkeystead principal update root --add-policy account.json`);
    return card("Operators decide who sees the domain", [
        quiet(
            "The domain is shared by all accounts, so by default not even a root user can see it. An operator can grant access to the first account with these commands, or to another account by using its root user’s ARN. If the account already has a policy, omit the action *, which would broaden it.",
        ),
        scrolling("Commands", commands),
    ]);
}

function described(domain) {
    const waits = [...waitedFor(domain)];
    const version = (one) => [
        one.DomainVersion,
        code(one.Change),
        badge(one.Stage === "INSTALLED" ? "good" : "warning", words(one.Stage)),
        when(one.AcceptedDate),
    ];
    const domainKey = (one) => [
        code(one.DomainKeyId.slice(0, 16)),
        badge(one.DomainKeyStatus === "ACTIVE" ? "good" : "plain", words(one.DomainKeyStatus)),
        one.AddedInVersion,
    ];
    return [
        h(
            "dl",
            { class: "figures" },
            figures(domain).map(([name, value, remark]) =>
                h("div", { class: "card" }, h("dt", {}, name), h("dd", {}, h("b", {}, value), h("small", {}, remark))),
            ),
        ),
        waits.length
            ? waits
            : notice("good", "All active members are reachable", "No domain change is being installed."),
        domain.Rotation &&
            card(
                `Rotation ${domain.Rotation.Number}`,
                rotation(domain.Rotation),
                domain.Rotation.IsPaused && badge("warning", "Paused"),
            ),
        card(
            "Members",
            table("Members", ["Module", "State", "Version", "Root slot", "ID"], domain.Members.map(member)),
        ),
        domain.Hosts.length > 0 &&
            card(
                "Hosts",
                table(
                    "Hosts",
                    ["Host", "State"],
                    domain.Hosts.map((one) => [one.Name, badge(HOSTS.get(one.Status) ?? "plain", words(one.Status))]),
                ),
            ),
        h(
            "div",
            { class: "pair" },
            card(
                "Latest versions",
                table("Versions", ["Version", "Change", "Stage", "Accepted"], domain.Versions.map(version)),
            ),
            card(
                "Domain keys",
                table("Domain keys", ["ID", "Status", "Since version"], domain.DomainKeys.map(domainKey).reverse()),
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

function figures({ DomainId, DomainVersion, Hosts, Members, LastBackup }) {
    const active = Members.filter((one) => one.Role === "ACTIVE");
    const serving = Hosts.filter((one) => one.Status === "SERVING");
    return [
        ["Version", DomainVersion, ["of domain ", code(DomainId.slice(0, 16))]],
        ["Members", `${active.filter((one) => one.IsReachable).length} of ${active.length}`, "active modules are reachable"],
        Hosts.length
            ? ["Hosts", `${serving.length} of ${Hosts.length}`, "are known to be serving"]
            : ["Hosts", 1, "no other host has joined"],
        LastBackup
            ? ["Last backup", capital(relative(LastBackup.TakenDate)), restorable(LastBackup)]
            : ["Last backup", "None", code("keystead backup")],
    ];
}

function restorable({ IsRestorable }) {
    if (IsRestorable === undefined) return "its domain keys are unknown";
    return IsRestorable ? "its domain keys still exist" : "cannot be restored";
}

function* waitedFor({ Versions, Members, Hosts, LastBackup, Warnings }) {
    for (const one of Versions.filter((version) => version.Stage !== "INSTALLED")) {
        const awaited =
            one.AwaitedMembers.length > 0 && `It ${INSTALLING.get(one.Stage)} ${one.AwaitedMembers.join(", ")}.`;
        const title = `Version ${one.DomainVersion} is being ${one.Stage === "ABANDONING" ? "abandoned" : "installed"}`;
        yield notice(
            "warning",
            title,
            "The change ",
            code(one.Change),
            ` was accepted ${relative(one.AcceptedDate)}. `,
            awaited,
        );
    }
    const away = Members.filter((one) => one.Role === "ACTIVE" && !one.IsReachable).map((one) => one.Name);
    if (away.length)
        yield notice(
            "bad",
            `No response from ${away.join(", ")}`,
            "Other modules serve the requests. Most domain changes wait until every member is reachable.",
        );
    const down = Hosts.filter((one) => ["NOT_SERVING", "UNREACHABLE"].includes(one.Status)).map((one) => one.Name);
    if (down.length)
        yield notice("bad", `Not serving: ${down.join(", ")}`, "Run ", code("keystead status"), " on the affected host to see why.");
    if (LastBackup?.IsRestorable === false)
        yield notice(
            "bad",
            "The last backup cannot be restored",
            "A domain key that it needs has been dropped. Take a new backup.",
        );
    for (const warning of Warnings) yield notice("warning", "Keys are at risk", `${capital(warning)}.`);
}

function member(one) {
    const answers = one.IsReachable ? badge("good", "Reachable") : badge("bad", "Unreachable");
    return [
        one.Name,
        one.Role === "RECOVERY" ? badge("plain", "Recovery member") : answers,
        one.DomainVersion ?? "unknown",
        SLOTS.get(one.RootSlot) ?? one.RootSlot,
        code(one.ModuleId),
    ];
}

function rotation(one) {
    const done = STEPS_DONE.get(one.Stage);
    const step = (text, place) =>
        h(
            "li",
            { class: place < done && "done", "aria-current": place === done && "step" },
            text,
            place < done && h("span", { class: "visually-hidden" }, " (done)"),
        );
    const total = one.RewrappedKeys + one.RemainingKeys;
    const progress =
        done === 1 && h("progress", { max: total || 1, value: one.RewrappedKeys, "aria-label": "Rewrapped keys" });
    return [
        done === undefined ? quiet(`${words(one.Stage)}.`) : h("ol", { class: "steps" }, STEPS.map(step)),
        facts(
            ["Keys", [`${number(one.RewrappedKeys)} rewrapped, ${number(one.RemainingKeys)} left`, progress]],
            ["Rate", one.KeysPerSecond !== undefined && `${count(one.KeysPerSecond, "key")} per second`],
            ["Time left", one.SecondsLeft !== undefined && `About ${duration(one.SecondsLeft)}`],
            ["Started", [exactly(one.BegunDate), `, triggered by ${CAUSES.get(one.Cause) ?? one.Cause}`]],
            ["Next change request", nextRequest(one)],
            [
                "Before the drop",
                one.Obstacles.length > 0 &&
                    h(
                        "ul",
                        {},
                        one.Obstacles.map((text) => h("li", {}, capital(text))),
                    ),
            ],
        ),
    ];
}

function nextRequest({ Stage }) {
    const name = { PLANNED: "add-domain-key", RESEALED: "retire-domain-key", RETIRED: "drop-domain-key" }[Stage];
    return name && [code(name), ". ", code("keystead rotation status"), " shows whether operators have to sign it now."];
}
