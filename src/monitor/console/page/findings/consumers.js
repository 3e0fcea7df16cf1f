// Why is this consumer stuck?

import { isMqtt, trendKey } from '../data/jetstream.js';
import { latest } from '../data/trends.js';
import { filtersOf, overlap } from '../nats/subjects.js';
import { count, duration, number } from '../ui/format.js';
import { extensionFindings } from './extensions.js';
import { consumerPath, finding, ownedBy } from './finding.js';
import { groupFindings } from './groups.js';

/** A worker that is busy with its last batch has no pull waiting. After this long it counts as gone. */
const IDLE = 10_000;
/** A backlog grows if it has risen by this many messages, over this long at least, and this long at most. */
const [RISE_MIN, WATCH_MIN, WATCH_MAX] = [25, 9000, 120_000];

/** A short name for each reason, for lists. @type {Record<string, string>} */
export const LABELS = {
  'no-quorum': 'No leader', 'replica-behind': 'Replica behind', 'few-replicas': 'Replica missing',
  paused: 'Paused', filter: 'Filter matches nothing',
  'ack-limit': 'Ack limit reached', 'no-listener': 'Nobody listens', 'no-puller': 'Nobody pulls', redelivering: 'Redelivering',
  letters: 'Letters not stored', 'deferred-limit': 'Keys blocked', growing: 'Falling behind',
  'extension-off': 'Extension off', 'extension-error': 'Bad extension',
};

/** @param {Asset} consumer @param {Asset | undefined} stream @param {Trends} trends @param {number} now @returns {Finding[]} */
export function consumerFindings(consumer, stream, trends, now) {
  const [title, path] = [`Consumer ${consumer.name} of ${consumer.stream}`, consumerPath(consumer)];
  // An MQTT session keeps its messages while its device is away.
  const away = isMqtt(consumer) && !consumer.info.push_bound && !consumer.info.num_waiting;
  const reason = consumer.source === 'leader' && !away
    && (stuck(consumer.info, stream?.info.config ?? {}) ?? growing(trends.points(trendKey('backlog', consumer))));
  const own = reason ? [finding(reason[0], 'warning', path, `${title} ${reason[1]}.`, reason[2])] : [];
  return ownedBy(consumer, [...own, ...groupFindings(consumer, title, path, now), ...extensionFindings(consumer, title, path, trends)]);
}

/** Workers that take batches make a backlog rise and fall, so all its later points must lie above all earlier ones. @param {Point[]} backlog */
function growing(backlog) {
  const points = latest(backlog, WATCH_MAX, 3);
  if (points.length < 3) return undefined;
  const [values, half] = [points.map(([, value]) => value), Math.floor(points.length / 2)];
  const [[start, from], [end, to]] = [points[0], points[points.length - 1]];
  const rises = Math.min(...values.slice(-half)) > Math.max(...values.slice(0, half)) && to >= values[half];
  return rises && to - from >= RISE_MIN && end - start >= WATCH_MIN
    ? ['growing', `falls behind: its backlog grew from ${number(from)} to ${count(to, 'message')} in ${duration(end - start)}`,
      'Messages come faster than its clients finish them. Add workers, or let each take more at once.']
    : undefined;
}

/** The first reason that explains it: its kind, its text and the advice. @param {Doc} info @param {Doc} stream */
function stuck(info, stream) {
  const { config, num_pending, num_ack_pending, num_redelivered, num_deferred, delivered, ext } = info;
  const waiting = count(num_pending, 'message');
  if (info.paused) {
    return ['paused', `is paused for another ${duration(Number(info.pause_remaining) / 1e6)}, with ${waiting} waiting`,
      'Resume it, or wait until the pause ends.'];
  }
  if (ext?.dead_letter?.error) {
    return ['letters', `cannot store ${count(ext.dead_letter.pending, 'dead letter')}: ${ext.dead_letter.error}`,
      `Their messages stay unacknowledged. Let a stream take $DLQ.${info.stream_name}.${info.name}.>, and give it room.`];
  }
  const filters = filtersOf(config);
  // Other subjects reach a stream that copies or transforms messages.
  const closed = stream.subjects && !stream.sources?.length && !stream.subject_transform;
  const matches = (/** @type {string} */ filter) => stream.subjects.some((/** @type {string} */ s) => overlap(s, filter));
  if (closed && filters.length && !num_pending && !filters.some(matches)) {
    return ['filter', `filters for ${filters.join(', ')}, but the stream takes only ${stream.subjects.join(', ')}`,
      'Correct the consumer’s filter, or add the subject to the stream.'];
  }
  if (num_pending && config.max_ack_pending > 0 && num_ack_pending >= config.max_ack_pending) {
    return ['ack-limit', `has reached its max_ack_pending of ${number(config.max_ack_pending)}, with ${waiting} waiting`,
      'It delivers more once its clients acknowledge. See why they do not, or raise the limit.'];
  }
  if (config.max_ack_pending > 0 && num_deferred >= config.max_ack_pending) {
    return ['deferred-limit', `has ${count(num_deferred, 'message')} waiting for their keys`,
      'A key waits until its earlier message is acknowledged. Look at the oldest unacknowledged message and terminate it, or set max_deliver.'];
  }
  const backlog = Number(num_pending) + num_ack_pending;
  if (backlog && config.deliver_subject && !info.push_bound) {
    return ['no-listener', `has a backlog of ${count(backlog, 'message')}, and nobody listens on ${config.deliver_subject}`,
      'Start its subscriber, or delete the consumer if it is no longer used.'];
  }
  const idle = Date.parse(info.ts) - Date.parse(delivered.last_active ?? info.created);
  const working = num_ack_pending && idle < Number(config.ack_wait) / 1e6;
  if (backlog && !config.deliver_subject && !info.num_waiting && idle > IDLE && !working) {
    return ['no-puller', `has a backlog of ${count(backlog, 'message')}, and nobody has pulled for ${duration(idle)}`,
      'Start its workers, or delete the consumer if it is no longer used.'];
  }
  // Messages that are out of deliveries stay in `num_redelivered`, but are no longer pending.
  return num_redelivered && num_ack_pending
    ? ['redelivering', `is delivering ${count(Math.min(num_redelivered, num_ack_pending), 'message')} again`,
      'Its clients reject them, or take longer than ack_wait. Look at the oldest unacknowledged message.']
    : undefined;
}
