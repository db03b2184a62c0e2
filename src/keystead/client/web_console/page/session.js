// The tab's session token, and how a new tab gets it from the console's other tabs (spec/console.md, section 1).

const TOKEN_STORAGE_KEY = "token";
// Only pages with the same address and port can use this channel.
const channel = new BroadcastChannel("session");
const mayJoin = document.querySelector("meta[name=opened-by]").content === "user";
let onOffer;

channel.addEventListener("message", ({ data }) => {
    if (data.offer) onOffer?.(data.offer);
    else if (getToken()) channel.postMessage({ offer: getToken() });
});

export function getToken() {
    return sessionStorage.getItem(TOKEN_STORAGE_KEY);
}

export function setToken(token) {
    sessionStorage.setItem(TOKEN_STORAGE_KEY, token);
}

/**
 * Ask the other tabs for their tokens, and store the first one for which `verify` succeeds. The promise stays pending
 * if there is none. A tab that another site opened does not ask: that site could trick the user into clicking in it.
 */
export function joinSession(verify) {
    return new Promise((resolve) => {
        if (!mayJoin) return;
        onOffer = async (token) => {
            try {
                await verify(token);
            } catch {
                return; // that tab's session has ended
            }
            onOffer = undefined;
            setToken(token);
            resolve();
        };
        channel.postMessage({});
    });
}
