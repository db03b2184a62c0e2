// The dialog that creates a key.

import { showConfirmDialog } from "./dialog.js";
import { announce, buildViewUrl, checkbox, field, h, input, options, select, setContent } from "./elements.js";
import { formatKeySpec, KEY_USAGE_LABELS } from "./format.js";
import { createNamedKey } from "./service.js";
import { readTags, tagRows } from "./tag-fields.js";

const RSA_SPECS = ["RSA_2048", "RSA_3072", "RSA_4096"];
const NIST_SPECS = ["ECC_NIST_P256", "ECC_NIST_P384", "ECC_NIST_P521"];
const KEY_SPECS_BY_USAGE = new Map([
    ["ENCRYPT_DECRYPT", ["SYMMETRIC_DEFAULT", ...RSA_SPECS]],
    [
        "SIGN_VERIFY",
        [
            ...NIST_SPECS,
            "ECC_NIST_EDWARDS25519",
            "ECC_SECG_P256K1",
            ...RSA_SPECS,
            "ML_DSA_44",
            "ML_DSA_65",
            "ML_DSA_87",
        ],
    ],
    ["GENERATE_VERIFY_MAC", ["HMAC_256", "HMAC_224", "HMAC_384", "HMAC_512"]],
    ["KEY_AGREEMENT", NIST_SPECS],
    ["ENCAPSULATE_DECAPSULATE", ["ML_KEM_768", "ML_KEM_1024"]],
]);
const EXTENSION_ACTIONS = ["keystead:ShredKey", "keystead:SuspendKey", "keystead:ReinstateKey"];
export const ALIAS_INPUT_ATTRIBUTES = { pattern: "[a-zA-Z0-9\\/_\\-]+", maxlength: 250 };
export const ALIAS_HINT = "Letters, digits, slashes, dashes and underscores.";

/** Return the alias for a name, which the user may have typed with its prefix. */
export function formatAlias(name) {
    return `alias/${name.replace(/^alias\//, "")}`;
}

export function showCreateKeyDialog(caller) {
    const [usage, spec] = [select("usage", KEY_USAGE_LABELS), select("spec", [])];
    const updateSpecOptions = () =>
        setContent(
            spec,
            options(KEY_SPECS_BY_USAGE.get(usage.value).map((keySpec) => [keySpec, formatKeySpec(keySpec)])),
        );
    usage.addEventListener("change", updateSpecOptions);
    updateSpecOptions();

    async function submit({ alias, description, usage, spec, further }, formData) {
        const policy = further && buildExtendedPolicy(caller.Account);
        const id = await createNamedKey({ name: alias, description, usage, spec, tags: readTags(formData), policy });
        return () => {
            announce("The key is created.");
            location.hash = buildViewUrl(["keys", id]);
        };
    }

    showConfirmDialog({
        title: "Create a key",
        explanation: h(
            "p",
            {},
            "Security modules generate the key, and it never leaves them in plaintext. Its policy lets this account decide who may use it. Its type cannot be changed later.",
        ),
        fields: [
            field("Alias", input("alias", { ...ALIAS_INPUT_ATTRIBUTES, required: true }), ALIAS_HINT),
            field("Description", input("description", { maxlength: 8192 })),
            h("div", { class: "pair" }, field("Usage", usage), field("Type", spec)),
            tagRows(),
            checkbox("Let the account also shred, suspend and reinstate it", { name: "further" }),
        ],
        label: "Create key",
        submit,
    });
}

function buildExtendedPolicy(account) {
    const statement = {
        Effect: "Allow",
        Principal: { AWS: `arn:aws:iam::${account}:root` },
        Action: ["kms:*", ...EXTENSION_ACTIONS],
        Resource: "*",
    };
    return JSON.stringify({ Version: "2012-10-17", Statement: [statement] }, null, 2);
}
