// Carries logins over a reload. They are in the tab's storage only from when the page is left until it loads again.

const KEY = 'logins';
/** A page that loads later was not reloaded, but restored or visited again, perhaps by somebody else. */
const VALID = 30_000;

/** @param {Credentials[]} logins */
export function leaveLogins(logins) {
  try {
    if (logins.length) sessionStorage.setItem(KEY, JSON.stringify({ logins, time: Date.now() }));
  } catch {
    // Without storage, a reload logs out.
  }
}

/** Removes what the previous page has left. @returns {Credentials[]} */
export function takeLogins() {
  try {
    const left = sessionStorage.getItem(KEY);
    sessionStorage.removeItem(KEY);
    const { logins, time } = JSON.parse(left ?? '{}');
    return Math.abs(Date.now() - time) < VALID ? logins : [];
  } catch {
    return [];
  }
}
