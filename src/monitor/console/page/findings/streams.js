// Why do publishes fail?

import { bytes, count, duration, number, percent } from '../ui/format.js';
import { extensionFindings } from './extensions.js';
import { BACKUPS, finding, FULL, NEAR, NEWS, ownedBy, streamPath, streamTrouble } from './finding.js';
import { groupFindings } from './groups.js';

/** What helps against each cause of refusals. @type {Record<string, string>} */
const AGAINST_REFUSALS = {
  disk_full: 'Purge or delete streams, or make room on the volume.',
  server_limit: 'Raise max_file_store or max_memory_store, or limit, purge or move streams.',
  account_limit: 'Raise the limits of the account, or purge streams.',
  stream_limit: 'Raise the limit of the stream, or consume or purge its messages.',
  too_large: 'Send smaller messages, or raise max_msg_size.',
  overload: 'Slow its publishers, and check the disks and routes of its servers.',
  store: 'The log of its server has more. Check the disk.',
  invalid: 'Correct the publisher, or allow in the stream what it asks for.',
};

/** Why backups fail, as the users of a stream may know it. @type {Record<string, string>} */
const BACKUP_FAILURES = {
  target: 'the target is out of reach, or refuses',
  store: 'its messages cannot be read',
  conflict: 'another server writes the same backup',
};

/** @param {Asset} stream @param {string} title @param {string[]} path @param {number} now @returns {Finding[]} */
function refusals({ info }, title, path, now) {
  // A rate limit has a finding of its own.
  const isNews = (/** @type {Doc} */ { cause, time }) => now - Date.parse(time) < NEWS && !(cause === 'overload' && info.ext?.rate);
  return (info.refused ?? []).filter(isNews).map((/** @type {Doc} */ { cause, messages, time, error }) => ({
    ...finding('refused', ['too_large', 'invalid', 'overload'].includes(cause) ? 'warning' : 'critical', path,
      `${title} has refused ${count(messages, 'message')}, the last one ${duration(now - Date.parse(time))} ago: ${error.description}.`,
      AGAINST_REFUSALS[cause] ?? ''),
    causes: [cause === 'stream_limit' ? `full ${path.join(' ')}` : cause],
  }));
}

/** A stream's limits that are set, the fullest first. @param {Doc} info */
export function limitsOf({ config, state }) {
  const limits = [
    { option: 'max_bytes', used: state.bytes, show: bytes },
    { option: 'max_msgs', used: state.messages, show: number },
  ];
  return limits.filter(({ option }) => config[option] > 0).map(({ option, used, show }) =>
    ({ option, share: Number(used) / Number(config[option]), text: `${show(used)} of ${show(config[option])}` }))
    .sort((a, b) => b.share - a.share);
}

/** @param {Asset} stream @param {Trends} trends @param {number} now @returns {Finding[]} */
export function streamFindings(stream, trends, now) {
  const [title, path] = [`Stream ${stream.name}`, streamPath(stream)];
  const { config, mirror, sources = [] } = stream.info;
  const found = [...groupFindings(stream, title, path, now), ...extensionFindings(stream, title, path, trends)];
  const { msgs, consumers } = stream.info.state.lost ?? {};
  if (msgs) {
    found.push(finding('stream-lost', 'critical', path,
      `${title} has lost messages with their files: ${bytes(stream.info.state.lost.bytes)}, from sequence ${msgs[0]} on.`,
      'Check the disk, and restore the stream from a backup. A purge ends this report.'));
  }
  if (consumers) {
    found.push(finding('consumer-lost', 'critical', path,
      `${title} has lost the files of ${count(consumers.length, 'consumer')}: ${consumers.join(', ')}.`,
      'Create each one again, or delete it. Until then, an interest stream on a single server keeps all messages.'));
  }
  const [fullest] = limitsOf(stream.info);
  if (fullest?.share >= NEAR) {
    const text = `${title} is at ${percent(fullest.share)} of its ${fullest.option}: ${fullest.text}.`;
    // A log that drops its oldest messages is meant to be full. A queue loses work by it.
    const dropping = config.retention === 'limits' ? 'info' : 'warning';
    found.push(config.discard === 'new'
      ? { reports: [`full ${path.join(' ')}`], ...finding('stream-full', fullest.share >= FULL ? 'critical' : 'warning', path, text,
        'At the limit it refuses publishes. Raise the limit, or consume or purge its messages.') }
      : finding('stream-full', dropping, path, text, 'At the limit it drops its oldest messages, read or not.'));
  }
  found.push(...refusals(stream, title, path, now));
  if (stream.info.backup?.error) {
    found.push({
      ...finding('backup', 'warning', path, `${title} is not backed up: ${BACKUP_FAILURES[stream.info.backup.error]}.`,
        'The log of its leader has the error. The next run that succeeds catches up.'),
      reports: [BACKUPS],
      causes: [BACKUPS],
    });
  }
  for (const { name, external, error, lag, active } of stream.source === 'leader' ? [mirror ?? [], sources].flat() : []) {
    // Upstream reports the time since the last heartbeat, which comes each second.
    const unreached = (active < 0 || active > 30e9) && now - Date.parse(stream.info.created) > 10_000;
    const problem = error ? `cannot read ${name}: ${error.description}`
      : unreached ? `does not reach ${name}` : lag > 10_000 && `is ${count(lag, 'message')} behind ${name}`;
    if (!problem) continue;
    found.push({
      ...finding('source', 'warning', path, `${title} ${problem}.`, 'Check that the origin exists, and the exports and links that lead to it.'),
      causes: external ? [] : [streamTrouble(stream.account, name)],
    });
  }
  return ownedBy(stream, found);
}

/** @param {Account} account @returns {Finding[]} */
export function accountFindings({ name, usage }) {
  return usage.filter(({ used, limit }) => limit > 0 && used / limit >= NEAR).map(({ what, used, limit }) =>
    finding('account-full', used / limit >= FULL ? 'critical' : 'warning', ['streams'],
      `Account ${name} uses ${percent(used / limit)} of its ${what}: ${bytes(used)} of ${bytes(limit)}.`,
      'At the limit, publishes to those streams fail. Raise the limit, or purge streams.'));
}
