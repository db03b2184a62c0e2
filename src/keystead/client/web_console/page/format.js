// Formats API values for display.

const SECONDS_PER_UNIT = [
    ["year", 31_536_000],
    ["month", 2_592_000],
    ["day", 86_400],
    ["hour", 3_600],
    ["minute", 60],
];
const KEY_ID_PATTERN = /^([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|mrk-[0-9a-f]{32})$/;
const NUMBER_FORMAT = new Intl.NumberFormat("en");
const RELATIVE_TIME_FORMAT = new Intl.RelativeTimeFormat("en");

export const KEY_STATE_TONES = new Map([
    ["Enabled", "good"],
    ["Disabled", "plain"],
    ["Suspended", "warning"],
    ["PendingDeletion", "bad"],
    ["PendingReplicaDeletion", "bad"],
    ["PendingImport", "warning"],
    ["Unavailable", "warning"],
    ["Creating", "warning"],
    ["Updating", "warning"],
]);

export const KEY_USAGE_LABELS = new Map([
    ["ENCRYPT_DECRYPT", "Encrypt and decrypt"],
    ["SIGN_VERIFY", "Sign and verify"],
    ["GENERATE_VERIFY_MAC", "Generate and verify MACs"],
    ["KEY_AGREEMENT", "Key agreement"],
    ["ENCAPSULATE_DECAPSULATE", "Key encapsulation"],
]);

export function formatNumber(value) {
    return NUMBER_FORMAT.format(value);
}

/** Format a count with its noun: "1 key", "2,000 keys". */
export function formatCount(value, noun) {
    return `${formatNumber(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** Convert "PendingDeletion" or "PENDING_DELETION" to "Pending deletion". */
export function formatEnumName(name) {
    const lower = name
        .replace(/([a-z])([A-Z])/g, "$1 $2")
        .replaceAll("_", " ")
        .toLowerCase();
    return capitalize(lower);
}

/** Convert an error code in an event, such as "AccessDeniedException", to "Access denied". */
export function formatErrorCode(errorCode) {
    const name = errorCode.replace(/^KMS|Exception\b/g, "");
    return formatEnumName(name.replace(/\bTag\b/g, "InvalidTag").replace(/\bValidation\b/g, "InvalidValue"));
}

/** Capitalize a line that a command would print, unless it begins with a name such as module-2 or keystead:ReKey. */
export function formatSentence(text) {
    return /^[a-z]+[ ,]/.test(text) ? capitalize(text) : text;
}

export function capitalize(text) {
    return text.charAt(0).toUpperCase() + text.slice(1);
}

/** The key states of AWS KMS report a suspended key as disabled. A pending deletion is more urgent, and stays visible. */
export function getDisplayState(keyState, isSuspended) {
    return isSuspended && keyState === "Disabled" ? "Suspended" : keyState;
}

export function formatKeySpec(spec) {
    return spec === "SYMMETRIC_DEFAULT" ? "Symmetric" : spec.replaceAll("_", spec.startsWith("ML_") ? "-" : " ");
}

export function isAlias(name) {
    return /(^|:)alias\//.test(name);
}

/** Turn a key's name, such as "payroll", into its alias. Key IDs, aliases and ARNs stay unchanged. */
export function expandKeyName(key) {
    return KEY_ID_PATTERN.test(key) || /^(arn:|alias\/)/.test(key) ? key : `alias/${key}`;
}

/**
 * Turn an ARN or "ROLE/SESSION (SUBJECT)" into user/NAME, role/NAME or assumed-role/ROLE/SESSION. A bare name stays as
 * it is, and means any user, role or session.
 */
export function parseCaller(text) {
    const parts = text
        .replace(/ \(.*\)$/, "")
        .split(":")
        .at(-1)
        .split("/");
    if (parts.length === 1) return parts[0] || text;
    if (["user", "role"].includes(parts[0])) return `${parts[0]}/${parts.at(-1)}`;
    return `assumed-role/${parts.slice(-2).join("/")}`;
}

/** Name a user, role or session with its kind, without the account and the path. */
export function formatPrincipalArn(arn) {
    return arn.endsWith(":root") ? "root" : parseCaller(arn);
}

/** Return the part after the last slash or colon of an ARN. */
export function getResourceId(arn) {
    return arn.split(/[/:]/).at(-1);
}

/** Format a Unix time in seconds as "2026-12-25 18:04:09", in this computer's time zone. */
export function formatTime(seconds) {
    const date = new Date(seconds * 1000);
    return new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19).replace("T", " ");
}

export function formatRelativeTime(seconds) {
    const ahead = seconds - Date.now() / 1000;
    const unit = SECONDS_PER_UNIT.find(([, length]) => Math.abs(ahead) >= length);
    return unit ? RELATIVE_TIME_FORMAT.format(Math.round(ahead / unit[1]), unit[0]) : "just now";
}

export function formatDuration(seconds) {
    const [unit, length] = SECONDS_PER_UNIT.find(([, length]) => seconds >= 2 * length) ?? ["second", 1];
    return formatCount(Math.round(seconds / length), unit);
}
