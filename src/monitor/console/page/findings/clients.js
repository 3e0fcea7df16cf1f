// Who is slow, who floods, and why was a client dropped?

import { nameOf } from '../data/connections.js';
import { bytes, count, duration, rate } from '../ui/format.js';
import { finding, NEWS, ownedBy } from './finding.js';

/** Pending bytes from which a client is slow. */
export const SLOW = 1024 * 1024;
/** Messages a second from which a client floods, if it sends most of all. */
const FLOOD = 1000;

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
  return open.filter(({ inRate = 0 }) => inRate >= FLOOD && inRate > 0.8 * all).flatMap((client) => ownedBy(client, [
    finding('flood', 'info', connectionPath(client),
      `Client ${nameOf(client)} on ${client.server} sends most of all messages: ${rate(client.inRate)}.`,
      'If that is not intended, look for a loop in it.')]));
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
