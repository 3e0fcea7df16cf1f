// Who is slow, who floods, and why was a client dropped?

import { nameOf } from '../data/connections.js';
import { bytes, count, duration, percent, rate, rateLimit } from '../ui/format.js';
import { finding, NEWS, ownedBy } from './finding.js';

/** Pending bytes from which a client is slow. */
export const SLOW = 1024 * 1024;
/** Messages a second from which a client floods, if it sends most of all. */
const FLOOD = 1000;
/** The share of the time from which the pauses of a rate limit matter. */
export const SLOWED = 0.1;

/** What to do about a close reason. Other reasons are ordinary. @type {[RegExp, string][]} */
const REASONS = [
  [/Slow Consumer/, 'It lost messages. Let it read faster, share the load in a queue group, or use a stream.'],
  [/Authentication|Revoked|Missing Account|Proxy/, 'Check its credentials. The server’s log names the user.'],
  [/Maximum/, 'Raise that limit, or make the client keep to it.'],
  [/Stale/, 'It did not answer pings. Check the network, and whether its process hangs.'],
  [/TLS/, 'Check its certificate, and that it trusts the server’s.'],
  [/^mqtt .*(Parse|Protocol|Violation)/, 'The server’s log says why: it has refused a packet, or JetStream was unavailable.'],
  [/Parse|Protocol|Violation|Port/, 'Check that it is a NATS client, and on the right port.'],
  [/Duplicate Client/, 'Give each MQTT client an id of its own.'],
];

/** What to do about a close reason; nothing for an ordinary one. @param {Doc} connection */
export const adviceFor = ({ type, reason }) => REASONS.find(([pattern]) => pattern.test(`${type} ${reason}`))?.[1];

/** @param {Connection} connection */
export const connectionPath = ({ server, cid }) => ['connections', server, String(cid)];

/** @param {Connection[]} open */
export function slowFindings(open) {
  return open.filter((client) => client.pending_bytes >= SLOW).flatMap((client) => ownedBy(client, [
    finding('slow', 'warning', connectionPath(client),
      `Client ${nameOf(client)} on ${client.server} reads too slowly: ${bytes(client.pending_bytes)} wait for it.`,
      'The server drops it at max_pending. Let it read faster, or share the load in a queue group.')]));
}

/** @param {Connection[]} open */
export function floodFindings(open) {
  const all = open.reduce((sum, { inRate = 0 }) => sum + inRate, 0);
  return open.filter(({ inRate = 0, slowed }) => inRate >= FLOOD && inRate > 0.8 * all && slowed < SLOWED).flatMap((client) => ownedBy(client, [
    finding('flood', 'info', connectionPath(client),
      `Client ${nameOf(client)} on ${client.server} sends most of all messages: ${rate(client.inRate)}.`,
      'If that is not intended, look for a loop in it.')]));
}

/** The rate limits of a connection, each with whose it is. @param {Connection} connection */
export const rateLimitsOf = ({ publish_rate = {} }) =>
  ['connection', 'user', 'account'].filter((whose) => publish_rate[whose]).map((whose) => `${rateLimit(publish_rate[whose])} for its ${whose}`).join(', ');

/** Clients of one user that have the same limits give one finding. @param {Connection[]} open */
export function slowedFindings(open) {
  const slowed = open.filter((client) => client.slowed >= SLOWED).sort((a, b) => b.slowed - a.slowed);
  const alike = Map.groupBy(slowed, (client) => [client.account, client.publish_rate.user && client.authorized_user, rateLimitsOf(client)].join(' '));
  return [...alike.values()].flatMap(([client, ...others]) => ownedBy(client, [
    finding('throttled', 'warning', connectionPath(client),
      `Client ${nameOf(client)} on ${client.server} is paused ${percent(client.slowed)} of the time by a rate limit${
        others.length ? `, like ${count(others.length, 'other')}` : ''}: ${rateLimitsOf(client)}.`,
      'All that it sends waits, its acks and requests too. Let it publish more slowly, or raise its publish_rate.')]));
}

/** @param {Connection[]} closed @param {number} now @returns {Finding[]} */
export function dropFindings(closed, now) {
  const recent = closed.filter((one) => now - Date.parse(one.stop) < NEWS && adviceFor(one))
    .sort((a, b) => Date.parse(b.stop) - Date.parse(a.stop));
  return [...Map.groupBy(recent, ({ reason }) => reason)].map(([reason, [last, ...others]]) => ({
    ...finding('dropped', 'warning', ['connections'],
      `Client ${nameOf(last)} was dropped ${duration(now - Date.parse(last.stop))} ago${
        others.length ? `, after ${count(others.length, 'other')}` : ''}: ${reason}.`, adviceFor(last) ?? ''),
    params: { tab: 'closed', q: reason },
  }));
}
