// What all findings share. A finding is a pure function of the servers' documents and the time.

/** Shares of a limit from which its use is a warning, and critical. */
export const [NEAR, FULL] = [0.8, 0.95];
/** For how long a past event is still news. */
export const NEWS = 10 * 60_000;

/**
 * @param {string} kind @param {Finding['severity']} severity @param {string[]} path
 * @param {string} text @param {string} advice @returns {Finding}
 */
export const finding = (kind, severity, path, text, advice) => ({ kind, severity, path, text, advice });

/** Marks findings as those of a stream's, consumer's or client's account. @param {{account?: string}} owner @param {Finding[]} findings */
export const ownedBy = ({ account }, findings) => findings.map((one) => ({ ...one, account }));

/** The trouble that some server is missing, for findings that cannot tell which one. */
export const SOME_SERVER = 'some server';
/** The trouble that a server is missing whose name is not known. */
export const UNNAMED_SERVER = 'unnamed server';
export const NO_META_LEADER = 'no meta leader';
/** The trouble that backups fail, which mostly concerns all streams. */
export const BACKUPS = 'backups';

/** The trouble that a server is missing or behind. @param {string} name */
export const serverTrouble = (name) => `server ${name}`;

/** The trouble that a stream has no leader. @param {string} account @param {string} name */
export const streamTrouble = (account, name) => `stream ${account} ${name}`;

/**
 * One finding for each cause, the most severe first. A finding becomes an effect of an earlier
 * one that reports its cause, so a milder one never hides it.
 * @param {Finding[]} findings
 */
export function byCause(findings) {
  const order = ['critical', 'warning', 'info'];
  /** @type {Map<string, Finding>} */
  const reported = new Map();
  return findings.toSorted((a, b) => order.indexOf(a.severity) - order.indexOf(b.severity)).flatMap((one) => {
    const cause = one.causes?.map((trouble) => reported.get(trouble)).find(Boolean);
    const head = cause ?? { ...one, effects: [] };
    for (const trouble of one.reports ?? []) if (!reported.has(trouble)) reported.set(trouble, head);
    cause?.effects?.push(one);
    return cause ? [] : [head];
  });
}

/** The screen of a stream. @param {Asset} asset */
export const streamPath = ({ account, stream }) => ['streams', account, stream];

/** The screen of a consumer. @param {Asset} asset */
export const consumerPath = ({ account, stream, name }) => ['consumers', account, stream, name];
