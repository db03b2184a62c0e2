// Links to keys by ARN. Each link shows the key ID until the key's alias has been loaded.

import { breakableName, code, link, setContent } from "./elements.js";
import { getResourceId } from "./format.js";
import { call } from "./service.js";

const aliasCache = new Map();

export function keyLink(arn) {
    if (!aliasCache.has(arn)) aliasCache.set(arn, fetchAlias(arn));
    const element = link(["keys", arn], {}, code(getResourceId(arn)));
    aliasCache.get(arn).then((name) => name && setContent(element, breakableName(name)));
    return element;
}

export function clearAliasCache() {
    aliasCache.clear();
}

/** Return the key's first alias; undefined if it has none or the caller may not list aliases. */
async function fetchAlias(arn) {
    const response = await call("ListAliases", { KeyId: arn, Limit: 1 }).catch(() => undefined);
    return response?.Aliases[0]?.AliasName.replace("alias/", "");
}
