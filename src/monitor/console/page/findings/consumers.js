// Why is this consumer stuck?

import { filtersOf, overlap } from '../nats/subjects.js';
import { count, duration, number } from '../ui/format.js';
import { consumerPath, finding, ownedBy } from './finding.js';
import { groupFindings } from './groups.js';

/** A worker that is busy with its last batch has no pull waiting. After this long it counts as gone. */
const IDLE = 10_000;

/** A short name for each reason, for lists. @type {Record<string, string>} */
export const LABELS = {
  'no-quorum': 'No leader', 'replica-behind': 'Replica behind', 'few-replicas': 'Replica missing',
  paused: 'Paused', filter: 'Filter matches nothing',
  'ack-limit': 'Ack limit reached', 'no-listener': 'Nobody listens', 'no-puller': 'Nobody pulls', redelivering: 'Redelivering',
};

/** @param {Asset} consumer @param {Asset | undefined} stream @param {number} now @returns {Finding[]} */
export function consumerFindings(consumer, stream, now) {
  const [title, path] = [`Consumer ${consumer.name} of ${consumer.stream}`, consumerPath(consumer)];
  const reason = consumer.source === 'leader' && stuck(consumer.info, stream?.info.config ?? {});
  const own = reason ? [finding(reason[0], 'warning', path, `${title} ${reason[1]}.`, reason[2])] : [];
  return ownedBy(consumer, [...own, ...groupFindings(consumer, title, path, now)]);
}

/** The first reason that explains it: its kind, its text and the advice. @param {Doc} info @param {Doc} stream */
function stuck(info, stream) {
  const { config, num_pending, num_ack_pending, num_redelivered, delivered } = info;
  const waiting = count(num_pending, 'message');
  if (info.paused) {
    return ['paused', `is paused for another ${duration(Number(info.pause_remaining) / 1e6)}, with ${waiting} waiting`,
      'Resume it, or wait until the pause ends.'];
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
  const backlog = Number(num_pending) + num_ack_pending;
  if (backlog && config.deliver_subject && !info.push_bound) {
    // An MQTT session keeps its messages while its device is away.
    if (info.stream_name?.startsWith('$MQTT_')) return undefined;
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
