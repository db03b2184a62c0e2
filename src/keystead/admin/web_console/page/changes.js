// The changes that the console can make to a key: each one's operation, explanation, form fields and parameters.

import { code, field, fill, h, input } from "./elements.js";
import { ALIAS, ALIAS_HINT } from "./new-key.js";
import { ServiceError } from "./service.js";

const CONFIRMED = 6; // key IDs start with a timestamp, so only their end tells keys apart
const USABLE = ["Enabled", "Disabled"];
const ENDING = ["PendingDeletion", "PendingReplicaDeletion"];

/** Changes to a key's state, from least to most destructive. */
export const LIFE_CYCLE = [
    {
        operation: "EnableKey",
        applies: (key) => key.KeyState === "Disabled" && !key.isSuspended,
        label: "Enable",
        summary: "Allow the key to be used again.",
        meaning: ["Anyone who is allowed by the key policy or a grant can use the key again."],
        done: "The key is enabled.",
    },
    {
        operation: "DisableKey",
        applies: (key) => key.KeyState === "Enabled",
        label: "Disable",
        summary: "Block all use until the key is enabled again.",
        meaning: [
            "Every request that uses the key fails from now on. Data keys that applications already have keep working.",
            "Nothing is lost: you can enable it again at any time.",
        ],
        done: "The key is disabled.",
    },
    {
        operation: "CancelKeyDeletion",
        applies: (key) => ENDING.includes(key.KeyState),
        label: "Cancel deletion",
        summary: "Keep the key.",
        meaning: ["The key will not be deleted. It stays unusable until you enable it."],
        done: "The deletion is cancelled.",
    },
    {
        operation: "Keystead.SuspendKey",
        applies: (key) =>
            USABLE.includes(key.KeyState) && !key.isSuspended && key.Origin === "AWS_KMS" && !key.MultiRegion,
        label: "Suspend",
        summary: "Lock it to a private key that only you have.",
        meaning: [
            "The key’s material is encrypted to your public key. Nobody can use it until you reinstate it with the private key. Operators can decrypt older copies until they have dropped the current domain key.",
            h("strong", {}, "If you lose the private key, you lose this key and everything that it encrypted."),
        ],
        fields: (key) => [publicKeyField(), confirmation(key)],
        members: async ({ file }) => ({ PublicKey: btoa(String.fromCharCode(...(await publicKey(file)))) }),
        isDangerous: true,
        done: "The key is suspended.",
    },
    {
        operation: "ScheduleKeyDeletion",
        applies: (key) => !ENDING.includes(key.KeyState),
        label: "Schedule deletion",
        summary: "Destroy it after 7 to 30 days.",
        meaning: [
            "The key stops working now. Until the waiting period ends, you can cancel the deletion.",
            h("strong", {}, "After that, everything that it encrypted is lost."),
        ],
        fields: () =>
            field(
                "Waiting period in days",
                input("days", { type: "number", min: 7, max: 30, value: 30, required: true }),
                "7 to 30.",
            ),
        members: ({ days }) => ({ PendingWindowInDays: Number(days) }),
        isDangerous: true,
        done: "The deletion is scheduled.",
    },
    {
        operation: "Keystead.ShredKey",
        applies: () => true,
        label: "Shred",
        summary: "Destroy it immediately and permanently.",
        meaning: [
            "The key stops working immediately in this region. Once operators have dropped its domain key, not even a backup can restore it.",
            h("strong", {}, "This cannot be undone. Everything that the key encrypted is lost."),
        ],
        fields: confirmation,
        isDangerous: true,
        done: "The key is shredded.",
    },
];

export const ROTATE = {
    operation: "RotateKeyOnDemand",
    label: "Rotate now",
    meaning: [
        "The key gets a new version, which is used for all new encryption. Older versions still decrypt, and applications need no changes.",
        "Existing data is not re-encrypted. A key can be rotated on demand only a limited number of times.",
    ],
    done: "The key is rotated.",
};

export const START_ROTATING = {
    operation: "EnableKeyRotation",
    label: "Rotate automatically",
    meaning: ["The key gets a new version after each period, counted from now. Older versions still decrypt."],
    fields: () =>
        field(
            "Period in days",
            input("days", { type: "number", min: 90, max: 2560, value: 365, required: true }),
            "90 to 2,560.",
        ),
    members: ({ days }) => ({ RotationPeriodInDays: Number(days) }),
    done: "The key rotates automatically.",
};

export const STOP_ROTATING = {
    operation: "DisableKeyRotation",
    label: "Stop rotating",
    meaning: ["The newest version stays in use until the key is rotated on demand."],
    done: "The key no longer rotates automatically.",
};

export const ADD_ALIAS = {
    operation: "CreateAlias",
    label: "Add alias",
    meaning: ["Applications can refer to the key by its alias. Policies with conditions on aliases may grant more access to the key."],
    fields: () => field("Alias", input("alias", { ...ALIAS, required: true }), ALIAS_HINT),
    members: ({ alias }, key) => ({ KeyId: undefined, TargetKeyId: key.KeyId, AliasName: `alias/${alias}` }),
    done: "The alias is added.",
};

export const ADD_TAG = {
    operation: "TagResource",
    label: "Add tag",
    meaning: ["An existing tag with the same name is replaced. Policies with conditions on tags may grant more or less access to the key."],
    fields: () =>
        h(
            "div",
            { class: "pair" },
            field("Name", input("name", { maxlength: 128, required: true })),
            field("Value", input("value", { maxlength: 256 })),
        ),
    members: ({ name, value }) => ({ Tags: [{ TagKey: name, TagValue: value }] }),
    done: "The tag is added.",
};

export const removeAlias = (name) => ({
    operation: "DeleteAlias",
    label: "Remove alias",
    meaning: [["Requests that use ", code(name), " will fail from now on. The key is not deleted."]],
    members: () => ({ KeyId: undefined, AliasName: name }),
    isDangerous: true,
    done: "The alias is removed.",
});

export const removeTag = (name) => ({
    operation: "UntagResource",
    label: "Remove tag",
    meaning: [["Policies with conditions on the tag ", code(name), " may grant more or less access to the key."]],
    members: () => ({ TagKeys: [name] }),
    isDangerous: true,
    done: "The tag is removed.",
});

export const revokeGrant = (grant) => ({
    operation: "RevokeGrant",
    label: "Revoke grant",
    meaning: [[code(grantee(grant)), " loses the permissions of this grant. Policies and other grants still apply."]],
    members: () => ({ GrantId: grant.GrantId }),
    isDangerous: true,
    done: "The grant is revoked.",
});

export const grantee = (grant) => grant.GranteePrincipal ?? grant.GranteeServicePrincipal;

/** Return the IAM action that authorizes an operation. */
export const actionOf = (operation) =>
    operation.includes(".") ? operation.replace("Keystead.", "keystead:") : `kms:${operation}`;

/** The IAM actions of all changes. */
export const ACTIONS = [
    ...LIFE_CYCLE,
    ROTATE,
    START_ROTATING,
    STOP_ROTATING,
    ADD_ALIAS,
    ADD_TAG,
    removeAlias(),
    removeTag(),
    revokeGrant({}),
].map((change) => actionOf(change.operation));

function confirmation(key) {
    const end = key.KeyId.slice(-CONFIRMED);
    const check = ({ target }) =>
        target.setCustomValidity(target.value === end ? "" : "This is not the end of the key ID.");
    return field(
        ["To confirm, type the end of the key ID: ", code(end)],
        input("confirmation", { required: true, input: check }),
    );
}

function publicKeyField() {
    const digest = h("p", { class: "hint", role: "status" });
    const change = async ({ target }) =>
        fill(digest, await fingerprint(target.files[0]).catch((error) => error.message));
    const hint = ["RSA with 3,072 or 4,096 bits, in PEM or DER: ", code("openssl pkey -in owner.pem -pubout")];
    return [field("Your public key", input("file", { type: "file", required: true, change }), hint), digest];
}

async function fingerprint(file) {
    if (!file) return undefined;
    const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", await publicKey(file)));
    return ["Its SHA-256 is ", code([...digest].map((byte) => byte.toString(16).padStart(2, "0")).join(""))];
}

/** Return the public key in a file, in DER. A private key that was chosen by mistake must not leave this computer. */
async function publicKey(file) {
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
