// Is there a leader, and do its replicas follow?

import { count, duration } from '../ui/format.js';
import { finding, NEWS, NO_META_LEADER, serverTrouble, SOME_SERVER, streamTrouble, UNNAMED_SERVER } from './finding.js';

/** Under load, a healthy replica is always a few entries and moments behind. */
const [LAG_MAX, QUIET_MAX] = [1000, 3000];

/**
 * How a replica is behind; empty if it is not.
 * @param {Doc} peer @param {number} [led] For how long its leader has led, in milliseconds.
 */
export function behind({ offline, current, lag = 0, active = 0 }, led = 0) {
  // A leader reports no time for a replica that it has never heard.
  const quiet = active || current ? Number(active) / 1e6 : led;
  if (offline) return 'is offline';
  if (lag > LAG_MAX || (lag && quiet > QUIET_MAX)) return `is ${count(lag, 'entry', 'entries')} behind`;
  return !current && quiet > QUIET_MAX ? `has not answered for ${duration(quiet)}` : '';
}

/** @param {Asset} asset @param {string} title Such as "Stream ORDERS". @param {string[]} path @param {number} now @returns {Finding[]} */
export function groupFindings({ account, stream, info, source }, title, path, now) {
  /** @type {{replicas?: Doc[], leader?: string, leader_since?: string, handed_over?: boolean}} */
  const { replicas = [], leader, leader_since = '', handed_over } = info.cluster ?? {};
  if (source === 'leaderless') {
    const size = replicas.length ? Math.max(info.config.num_replicas ?? 0, replicas.length) : info.config.num_replicas;
    const needs = size > 1 ? `: it needs ${Math.floor(size / 2) + 1} of its ${size} replicas` : '';
    const members = [leader ?? [], replicas.map((peer) => peer.name)].flat();
    return [{
      ...finding('no-quorum', 'critical', path, `${title} has no leader${needs}.`,
        'Bring its servers back. Until then it takes and delivers no messages.'),
      reports: path[0] === 'streams' ? [streamTrouble(account, stream)] : [],
      causes: [streamTrouble(account, stream), NO_META_LEADER, ...members.map(serverTrouble), ...(members.length ? [] : [SOME_SERVER])],
    }];
  }
  if (source !== 'leader') return [];
  const elected = Date.parse(leader_since);
  /** @type {Finding[]} */
  const found = replicas.filter((peer) => behind(peer, now - elected)).map((peer) => ({
    ...finding('replica-behind', 'warning', path, `${title} has a replica on ${peer.name} that ${behind(peer, now - elected)}.`,
      `Check ${peer.name} before you stop another server, or the group may lose its quorum.`),
    reports: [serverTrouble(peer.name)],
    causes: [serverTrouble(peer.name), UNNAMED_SERVER],
  }));
  if (leader && replicas.length + 1 < info.config.num_replicas) {
    const [has, wanted] = [replicas.length + 1, info.config.num_replicas];
    found.push(finding('few-replicas', 'warning', path, `${title} has only ${has} of its ${wanted} replicas.`,
      `A server was evacuated or removed. Once one is free, set the replicas to ${has}, and then to ${wanted} again.`));
  }
  if (replicas.length && !handed_over && now - elected < NEWS && elected - Date.parse(info.created) > 10_000) {
    found.push({
      ...finding('elected', 'info', path, `${title} elected ${leader} as its leader ${duration(now - elected)} ago.`,
        'Elections without a restart or a request point to a slow disk or network.'),
      reports: ['elections'],
      causes: [...replicas.map((peer) => serverTrouble(peer.name)), UNNAMED_SERVER, 'elections'],
    });
  }
  return found;
}
