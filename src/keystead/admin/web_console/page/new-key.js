// The dialog that creates a key.

import { confirm } from "./dialog.js";
import { address, announce, checkbox, field, fill, h, input, options, select } from "./elements.js";
import { USAGES, specName } from "./format.js";
import { ServiceError, call } from "./service.js";

const RSA = ["RSA_2048", "RSA_3072", "RSA_4096"];
const NIST = ["ECC_NIST_P256", "ECC_NIST_P384", "ECC_NIST_P521"];
const SPECS = new Map([
    ["ENCRYPT_DECRYPT", ["SYMMETRIC_DEFAULT", ...RSA]],
    [
        "SIGN_VERIFY",
        [...NIST, "ECC_NIST_EDWARDS25519", "ECC_SECG_P256K1", ...RSA, "ML_DSA_44", "ML_DSA_65", "ML_DSA_87"],
    ],
    ["GENERATE_VERIFY_MAC", ["HMAC_256", "HMAC_224", "HMAC_384", "HMAC_512"]],
    ["KEY_AGREEMENT", NIST],
    ["ENCAPSULATE_DECAPSULATE", ["ML_KEM_768", "ML_KEM_1024"]],
]);
const FURTHER_ACTIONS = ["keystead:ShredKey", "keystead:SuspendKey", "keystead:ReinstateKey"];
export const ALIAS = { pattern: "[a-zA-Z0-9\\/_\\-]+", maxlength: 250 };
export const ALIAS_HINT = "Letters, digits, slashes, dashes and underscores.";

export function createKey(me) {
    const [usage, spec] = [select("usage", USAGES), select("spec", [])];
    const offerSpecs = () => fill(spec, options(SPECS.get(usage.value).map((one) => [one, specName(one)])));
    usage.addEventListener("change", offerSpecs);
    offerSpecs();
    let created; // stored, so that a retry after a rejected alias does not create a second key

    async function submit(values) {
        created ??= (await call("CreateKey", request(values, me.Account))).KeyMetadata.KeyId;
        if (values.alias) {
            await call("CreateAlias", { AliasName: `alias/${values.alias}`, TargetKeyId: created }).catch((error) => {
                const advice = `The key ${created} was created, but its alias was not. Choose another alias, or none.`;
                throw new ServiceError(error.code, `${advice} ${error.message}`);
            });
        }
        return () => {
            announce("The key is created.");
            location.hash = address(["keys", created]);
        };
    }

    confirm({
        title: "Create a key",
        meaning: h(
            "p",
            {},
            "Security modules generate the key, and it never leaves them in plaintext. Its policy lets this account decide who may use it. Its type cannot be changed later.",
        ),
        fields: [
            field("Alias", input("alias", ALIAS), `Optional. ${ALIAS_HINT}`),
            field("Description", input("description", { maxlength: 8192 })),
            h("div", { class: "pair" }, field("Usage", usage), field("Type", spec)),
            checkbox("Let the account also shred, suspend and reinstate it", { name: "further" }),
        ],
        label: "Create key",
        submit,
    });
}

function request({ description, usage, spec, further }, account) {
    const statement = {
        Effect: "Allow",
        Principal: { AWS: `arn:aws:iam::${account}:root` },
        Action: ["kms:*", ...FURTHER_ACTIONS],
        Resource: "*",
    };
    const policy = further && JSON.stringify({ Version: "2012-10-17", Statement: [statement] }, null, 2);
    return { Description: description, KeyUsage: usage, KeySpec: spec, Policy: policy };
}
