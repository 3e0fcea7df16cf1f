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

/** The most severe first. @param {Finding[]} findings */
export function bySeverity(findings) {
  const order = ['critical', 'warning', 'info'];
  return findings.toSorted((a, b) => order.indexOf(a.severity) - order.indexOf(b.severity));
}

/** The screen of a stream. @param {Asset} asset */
export const streamPath = ({ account, stream }) => ['streams', account, stream];

/** The screen of a consumer. @param {Asset} asset */
export const consumerPath = ({ account, stream, name }) => ['consumers', account, stream, name];
