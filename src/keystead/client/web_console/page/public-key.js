// Saves the public key of an asymmetric key as a PEM file.

import { showDialog } from "./dialog.js";
import { announce, button, formatErrorTitle, h, notice } from "./elements.js";

const PEM_LINE_PATTERN = /.{1,64}/g; // RFC 7468, section 2
const OBJECT_URL_LIFETIME_MS = 60_000;

export function hasPublicKey(key) {
    return !/^(SYMMETRIC|HMAC)_/.test(key.KeySpec);
}

export function downloadButton(key) {
    const showError = (error) =>
        showDialog("The public key was not downloaded", notice("bad", formatErrorTitle(error), error.message));
    return button("Download public key", () => downloadPublicKey(key).catch(showError), { class: "small" });
}

async function downloadPublicKey(key) {
    const { PublicKey } = await key.callForKey("GetPublicKey");
    // Decoding and encoding again ensures that the file contains nothing but one PEM block.
    const lines = btoa(atob(PublicKey)).match(PEM_LINE_PATTERN);
    const pem = ["-----BEGIN PUBLIC KEY-----", ...lines, "-----END PUBLIC KEY-----", ""].join("\n");
    const url = URL.createObjectURL(new Blob([pem], { type: "application/x-pem-file" }));
    const fileName = `${key.name.replace(/[^\w-]/g, "-")}.pem`;
    h("a", { href: url, download: fileName }).click();
    setTimeout(() => URL.revokeObjectURL(url), OBJECT_URL_LIFETIME_MS);
    announce(`Downloading ${fileName}.`);
}
