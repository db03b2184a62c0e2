// Saves the public key of an asymmetric key as a PEM file.

import { showDialog } from "./dialog.js";
import { button, failureNotice } from "./elements.js";
import { saveFile } from "./files.js";

const PEM_LINE_PATTERN = /.{1,64}/g; // RFC 7468, section 2

export function hasPublicKey(key) {
    return !/^(SYMMETRIC|HMAC)_/.test(key.KeySpec);
}

export function downloadButton(key) {
    const showError = (error) => showDialog("The public key was not downloaded", failureNotice(error));
    return button("Download public key", () => downloadPublicKey(key).catch(showError), { class: "small" });
}

async function downloadPublicKey(key) {
    const { PublicKey } = await key.callForKey("GetPublicKey");
    // Decoding and encoding again ensures that the file contains nothing but one PEM block.
    const lines = btoa(atob(PublicKey)).match(PEM_LINE_PATTERN);
    const pem = ["-----BEGIN PUBLIC KEY-----", ...lines, "-----END PUBLIC KEY-----", ""].join("\n");
    saveFile(`${key.name.replace(/[^\w-]/g, "-")}.pem`, "application/x-pem-file", pem);
}
