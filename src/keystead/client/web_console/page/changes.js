// The changes that the console can make to a key: each one's operation, explanation, form fields and parameters.

import { code, command, field, h, input, setContent } from "./elements.js";
import { ALIAS_HINT, ALIAS_INPUT_ATTRIBUTES, formatAlias } from "./new-key.js";
import { ServiceError } from "./service.js";
import { tagFields } from "./tag-fields.js";

const CONFIRMATION_SUFFIX_LENGTH = 6; // key IDs start with a timestamp, so only their end tells keys apart
const SUSPENDABLE_STATES = ["Enabled", "Disabled"];
const PENDING_DELETION_STATES = ["PendingDeletion", "PendingReplicaDeletion"];

/** Changes to a key's state, from least to most destructive. */
export const LIFECYCLE_CHANGES = [
    {
        operation: "EnableKey",
        applies: (key) => key.KeyState === "Disabled" && !key.isSuspended,
        label: "Enable",
        summary: "Allow the key to be used again.",
        explanation: ["Anyone who is allowed by the key policy or a grant can use the key again."],
        successMessage: "The key is enabled.",
    },
    {
        operation: "DisableKey",
        applies: (key) => key.KeyState === "Enabled",
        label: "Disable",
        summary: "Block all use until the key is enabled again.",
        explanation: [
            "Every request that uses the key fails from now on. Data keys that applications already have keep working.",
            "Nothing is lost: you can enable it again at any time.",
        ],
        successMessage: "The key is disabled.",
    },
    {
        operation: "CancelKeyDeletion",
        applies: (key) => PENDING_DELETION_STATES.includes(key.KeyState),
        label: "Cancel deletion",
        summary: "Keep the key.",
        explanation: ["The key will not be deleted. It stays unusable until you enable it."],
        successMessage: "The deletion is cancelled.",
    },
    {
        operation: "Keystead.SuspendKey",
        applies: (key) =>
            SUSPENDABLE_STATES.includes(key.KeyState) &&
            !key.isSuspended &&
            key.Origin === "AWS_KMS" &&
            !key.MultiRegion,
        label: "Suspend",
        summary: "Lock it to a private key that only you have.",
        explanation: [
            "The key’s material is encrypted to your public key. Nobody can use it until you reinstate it with the private key. Operators can decrypt older copies until they have dropped the current domain key.",
            h("strong", {}, "If you lose the private key, you lose this key and everything that it encrypted."),
        ],
        fields: (key) => [publicKeyField(), confirmationField(key)],
        parameters: async ({ file }) => ({ PublicKey: btoa(String.fromCharCode(...(await readPublicKey(file)))) }),
        isDangerous: true,
        warnsOfRecentUse: true,
        restrictedAction: "suspend",
        successMessage: "The key is suspended.",
    },
    {
        operation: "ScheduleKeyDeletion",
        applies: (key) => !PENDING_DELETION_STATES.includes(key.KeyState),
        label: "Schedule deletion",
        summary: "Destroy it after 7 to 30 days.",
        explanation: [
            "The key stops working now. Until the waiting period ends, you can cancel the deletion.",
            h("strong", {}, "After that, everything that it encrypted is lost."),
        ],
        fields: () =>
            field(
                "Waiting period in days",
                input("days", { type: "number", min: 7, max: 30, value: 30, required: true }),
                "7 to 30.",
            ),
        parameters: ({ days }) => ({ PendingWindowInDays: Number(days) }),
        isDangerous: true,
        warnsOfRecentUse: true,
        successMessage: "The deletion is scheduled.",
    },
    {
        operation: "Keystead.ShredKey",
        applies: () => true,
        label: "Shred",
        summary: "Destroy it immediately and permanently.",
        explanation: [
            "The key stops working immediately in this region. Once operators have dropped its domain key, only an older backup or disk with root secrets can restore it.",
            h("strong", {}, "This cannot be undone. Everything that the key encrypted is lost."),
        ],
        fields: confirmationField,
        isDangerous: true,
        warnsOfRecentUse: true,
        restrictedAction: "shred",
        successMessage: "The key is shredded.",
    },
];

export const ROTATE_ON_DEMAND = {
    operation: "RotateKeyOnDemand",
    label: "Rotate now",
    explanation: [
        "The key gets a new version, which is used for all new encryption. Older versions still decrypt, and applications need no changes.",
        "Existing data is not re-encrypted. A key can be rotated on demand only a limited number of times.",
    ],
    successMessage: "The key is rotated.",
    multiRegionMessage: "The rotation has begun. The old version stays in use until every region has the new one.",
};

export const ENABLE_ROTATION = {
    operation: "EnableKeyRotation",
    label: "Rotate automatically",
    explanation: ["The key gets a new version after each period, counted from now. Older versions still decrypt."],
    fields: () =>
        field(
            "Period in days",
            input("days", { type: "number", min: 90, max: 2560, value: 365, required: true }),
            "90 to 2,560.",
        ),
    parameters: ({ days }) => ({ RotationPeriodInDays: Number(days) }),
    successMessage: "The key rotates automatically.",
};

export const DISABLE_ROTATION = {
    operation: "DisableKeyRotation",
    label: "Stop rotating",
    explanation: ["The newest version stays in use until the key is rotated on demand."],
    successMessage: "The key no longer rotates automatically.",
};

export const ADD_ALIAS = {
    operation: "CreateAlias",
    label: "Add alias",
    explanation: [
        "Applications can refer to the key by its alias. Policies with conditions on aliases may grant more access to the key.",
    ],
    fields: () => field("Alias", input("alias", { ...ALIAS_INPUT_ATTRIBUTES, required: true }), ALIAS_HINT),
    parameters: ({ alias }, key) => ({ KeyId: undefined, TargetKeyId: key.KeyId, AliasName: formatAlias(alias) }),
    labels: ({ alias }) => ({ names: [alias] }),
    successMessage: "The alias is added.",
};

export const ADD_TAG = {
    operation: "TagResource",
    label: "Add tag",
    explanation: [
        "An existing tag with the same name is replaced. Policies with conditions on tags may grant more or less access to the key.",
    ],
    fields: () => h("div", { class: "pair" }, tagFields({ isRequired: true })),
    parameters: ({ tags }) => ({ Tags: Object.entries(tags).map(([TagKey, TagValue]) => ({ TagKey, TagValue })) }),
    labels: ({ tags }) => ({ tags }),
    successMessage: "The tag is added.",
};

export const removeAlias = (name) => ({
    operation: "DeleteAlias",
    label: "Remove alias",
    explanation: [["Requests that use ", code(name), " will fail from now on. The key is not deleted."]],
    parameters: () => ({ KeyId: undefined, AliasName: name }),
    isDangerous: true,
    labels: () => ({ removedNames: [name.replace("alias/", "")] }),
    successMessage: "The alias is removed.",
});

export const removeTag = (name) => ({
    operation: "UntagResource",
    label: "Remove tag",
    explanation: [["Policies with conditions on the tag ", code(name), " may grant more or less access to the key."]],
    parameters: () => ({ TagKeys: [name] }),
    isDangerous: true,
    labels: () => ({ removedTags: [name] }),
    successMessage: "The tag is removed.",
});

export const revokeGrant = (grant) => ({
    operation: "RevokeGrant",
    label: "Revoke grant",
    explanation: [
        [code(getGrantee(grant)), " loses the permissions of the grant ", code(getGrantLabel(grant)), ":"],
        [grant.Operations.join(", "), grant.Constraints && [" if ", code(JSON.stringify(grant.Constraints))]],
        "Policies and other grants still apply.",
    ],
    parameters: () => ({ GrantId: grant.GrantId }),
    isDangerous: true,
    successMessage: "The grant is revoked.",
});

export const getGrantee = (grant) => grant.GranteePrincipal ?? grant.GranteeServicePrincipal;

/** Names need not be unique, so the label has the start of the ID too. */
export const getGrantLabel = ({ Name, GrantId }) => [Name, GrantId.slice(0, 16)].filter(Boolean).join(" ");

/** Return the IAM action that authorizes an operation. */
export const getAction = (operation) =>
    operation.includes(".") ? operation.replace("Keystead.", "keystead:") : `kms:${operation}`;

/** The IAM actions of all changes. */
export const CHANGE_ACTIONS = [
    ...LIFECYCLE_CHANGES,
    ROTATE_ON_DEMAND,
    ENABLE_ROTATION,
    DISABLE_ROTATION,
    ADD_ALIAS,
    ADD_TAG,
    removeAlias(),
    removeTag(),
    revokeGrant({ GrantId: "", Operations: [] }),
].map((change) => getAction(change.operation));

function confirmationField(key) {
    const suffix = key.KeyId.slice(-CONFIRMATION_SUFFIX_LENGTH);
    const check = ({ target }) =>
        target.setCustomValidity(target.value === suffix ? "" : "This is not the end of the key ID.");
    return field(
        ["To confirm, type the end of the key ID: ", code(suffix)],
        input("confirmation", { required: true, input: check }),
    );
}

function publicKeyField() {
    const digest = h("p", { class: "hint", role: "status" });
    const change = async ({ target }) =>
        setContent(digest, await describeFingerprint(target.files[0]).catch((error) => error.message));
    const hint = ["RSA with 3,072 or 4,096 bits, in PEM or DER: ", command("openssl pkey -in owner.pem -pubout")];
    return [field("Your public key", input("file", { type: "file", required: true, change }), hint), digest];
}

async function describeFingerprint(file) {
    if (!file) return undefined;
    const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", await readPublicKey(file)));
    return ["Its SHA-256 is ", code([...digest].map((byte) => byte.toString(16).padStart(2, "0")).join(""))];
}

/** Return the public key in a file, in DER. A private key that was chosen by mistake must not leave this computer. */
async function readPublicKey(file) {
    try {
        const pem = (await file.text()).match(/-----BEGIN PUBLIC KEY-----([^-]+)-----END/);
        const der = pem
            ? Uint8Array.from(atob(pem[1]), (character) => character.charCodeAt(0))
            : await file.arrayBuffer();
        const key = await crypto.subtle.importKey("spki", der, { name: "RSA-OAEP", hash: "SHA-256" }, true, [
            "encrypt",
        ]);
        return new Uint8Array(await crypto.subtle.exportKey("spki", key));
    } catch {
        throw new ServiceError("NoPublicKey", "This file does not contain an RSA public key. Nothing was sent.");
    }
}
