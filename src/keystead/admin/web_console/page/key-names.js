// Links to keys by ARN. Each link shows the key ID until the key's alias has been loaded.

import { code, fill, link } from "./elements.js";
import { lastPart } from "./format.js";
import { call } from "./service.js";

const names = new Map();

export function keyLink(arn) {
    if (!names.has(arn)) names.set(arn, nameOf(arn));
    const element = link(["keys", arn], {}, code(lastPart(arn)));
    names.get(arn).then((name) => name && fill(element, name));
    return element;
}

export function forgetNames() {
    names.clear();
}

/** Return the key's first alias; undefined if it has none or the caller may not list aliases. */
async function nameOf(arn) {
    const found = await call("ListAliases", { KeyId: arn, Limit: 1 }).catch(() => undefined);
    return found?.Aliases[0]?.AliasName.replace("alias/", "");
}
