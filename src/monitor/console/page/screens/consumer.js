// One consumer: its backlog, and the message that holds it up.

import { consumer as load, js, stream as loadStream, trendKey } from '../data/jetstream.js';
import { stored } from '../data/messages.js';
import { rates } from '../data/trends.js';
import { consumerFindings } from '../findings/consumers.js';
import { streamPath } from '../findings/finding.js';
import { filtersOf } from '../nats/subjects.js';
import { chart } from '../ui/chart.js';
import { actionButton, messageOf } from '../ui/dialog.js';
import { ago, count, NONE, now, number, parsePeriod, parseWhole, period, rate, short } from '../ui/format.js';
import { messageView } from '../ui/message.js';
import {
  badge, blank, card, code, columns, facts, heading, link, loading, locked, ownFindings, rawCard, replicas, tabs, tiles,
} from '../ui/widgets.js';
import { edit, stateOf } from './consumers.js';
import { deadLetters } from './letters.js';
import { deleteButton } from './messages.js';
import { stepDownButton } from './stream.js';

/** @param {View} view */
export async function consumer(view) {
  const { session, path: [, account, stream, name] } = view;
  const [row, parent] = await Promise.all([load(session, account, stream, name), loadStream(session, account, stream).catch(() => undefined)]);
  if (!row) return loading('Reading the consumers…');
  const findings = consumerFindings(row, parent, session.trends, now());
  const [bar, tab] = tabs(view, ['State', 'Dead letters', 'Configuration']);
  const { config } = row.info;
  const about = [`${config.deliver_subject ? 'Push' : 'Pull'} consumer of `, link(streamPath(row), stream), config.description && `. ${config.description}`];
  return [
    heading([name, badge(...stateOf(row, findings))], about, [edit(view, row, parent), actions(view, row)]),
    ownFindings(findings),
    bar,
    tab === 'state' && await state(view, row),
    tab === 'dead-letters' && (locked(view, 'account', 'Dead letters are for users of the account') || await deadLetters(view, row)),
    tab === 'configuration' && rawCard('Configuration', config),
  ];
}

/** @param {View} view @param {Asset} row */
async function state(view, row) {
  const { config, delivered = {}, ack_floor = {} } = row.info;
  const { dead_letter: letters, max_ack_pending_per_subject: keys } = row.info.ext ?? {};
  const figure = (/** @type {string} */ name) => (row.source === 'leader' ? number(row.info[name]) : NONE);
  const trend = (/** @type {string} */ name) => view.session.trends.points(trendKey(name, row));
  const place = (/** @type {Doc} */ { stream_seq, last_active }) => (stream_seq ? `${stream_seq}${last_active ? `, ${ago(last_active)}` : ''}` : NONE);
  return [
    tiles([
      ['Waiting', figure('num_pending'), 'not delivered yet'],
      ['Unacknowledged', figure('num_ack_pending'), config.max_ack_pending > 0 && `of at most ${number(config.max_ack_pending)}`],
      ['Redelivered', figure('num_redelivered')],
      config.deliver_subject ? ['Subscriber', row.info.push_bound ? 'Listening' : 'None', config.deliver_subject] : ['Waiting pulls', figure('num_waiting')],
    ]),
    columns(
      chart('Backlog', [{ name: 'Messages', points: trend('backlog') }], short),
      chart('Deliveries', [{ name: 'Now', points: rates(trend('delivered')) }], rate),
      card('Consumer', facts([
        ['Filter', code(filtersOf(config).join(', ') || '>')],
        ['Delivered up to', place(delivered)],
        ['Acknowledged up to', place(ack_floor)],
        ['Acknowledgements', config.ack_policy && `${config.ack_policy}${config.ack_wait ? `, within ${period(config.ack_wait)}` : ''}`],
        ['Max deliveries', config.max_deliver > 0 ? number(config.max_deliver) : 'no limit'],
        ['Dead letters', letters && `${number(letters.stored)} stored, ${number(letters.pending)} not yet${letters.error ? `: ${letters.error}` : ''}`],
        ['Waiting for their key', keys && number(keys.deferred)],
        ['Replicas', replicas(row)],
      ])),
      await oldest(view, row)),
  ];
}

/** The first message after the ack floor that the consumer's filters match. @param {View} view @param {Asset} row */
async function oldest(view, row) {
  const { stream, info, source } = row;
  const title = info.num_ack_pending || !info.num_pending ? 'Oldest unacknowledged message' : 'Next message';
  if (source !== 'leader') return undefined;
  if (!info.num_ack_pending && !info.num_pending) {
    const spent = info.num_redelivered > 0 && `${count(info.num_redelivered, 'message')} ran out of deliveries. See the dead letters.`;
    return card(title, blank(spent ? 'info' : 'good', 'Nothing is pending', spent));
  }
  const obstacle = view.session.obstacle('account', `$JS.API.STREAM.MSG.GET.${stream}`);
  if (obstacle) return card(title, blank('lock', 'Not shown', obstacle));
  const seq = BigInt((info.num_ack_pending ? info.ack_floor : info.delivered).stream_seq) + 1n;
  if (seq === 1n && info.config.deliver_policy !== 'all') {
    return card(title, blank('info', 'Not known', 'The server does not tell where this consumer began until it has an acknowledgement.'));
  }
  const filters = filtersOf(info.config);
  try {
    const found = await view.once(['oldest', seq], () =>
      Promise.all((filters.length ? filters : ['>']).map((next_by_subj) => stored(view.session, stream, { seq, next_by_subj }))));
    const [message] = found.filter((one) => one !== undefined).sort((a, b) => Number(a.seq - b.seq));
    // A work queue keeps a message that is out of deliveries, and the ack floor stays below it.
    const doubt = info.num_redelivered > 0 && info.config.max_deliver > 0 ? '; it may be a dead letter' : '';
    return card(title, message ? messageView(message) : blank('info', 'The stream no longer has it'), message && [
      `stored ${ago(message.time)}${doubt}`, info.num_ack_pending > 0 && terminateButton(view, row, message), deleteButton(view, stream, message.seq),
    ]);
  } catch (error) {
    return card(title, blank('critical', 'This could not be loaded', messageOf(error)));
  }
}

/** Answers the oldest unacknowledged message in place of the client that has it. @param {View} view @param {Asset} row @param {import('../data/messages.js').Stored} message */
function terminateButton(view, { stream, name, info }, { seq, nanos }) {
  // The server does not tell how often a message was delivered. The first delivery of this one follows the ack floor.
  const subject = `$JS.ACK.${stream}.${name}.1.${seq}.${BigInt(info.ack_floor.consumer_seq) + 1n}.${nanos}.0`;
  const keeps = info.config.metadata?.['ext.dead_letter']?.includes('term');
  return actionButton(view, 'Terminate', ['account', subject], () => ({
    title: `Terminate message ${seq} for ${name}`,
    about: `${name} gives it up and never delivers it again. ${keeps ? 'It becomes a dead letter.' : 'A work queue or a stream with interest retention may then remove it for good.'}`,
    fields: [{ name: 'reason', label: 'Reason', value: 'from the console' }],
    confirm: String(seq),
    request: ({ reason }) => ({ subject, body: `+TERM ${reason}`.trim() }),
    async send(request) {
      if (await (await view.session.clientFor(request)).gather(request, () => true, 5000)) return;
      throw new Error(`${name} has not confirmed it${keeps ? ', and does so only once a stream has stored the letter' : ''}.`);
    },
    done: `Message ${seq} is terminated.`,
  }), 'small.risky');
}

/** @param {View} view @param {Asset} row */
function actions(view, row) {
  const { stream, name, info } = row;
  const request = (/** @type {string} */ api, /** @type {Doc | undefined} */ body) => js(`CONSUMER.${api}`, [stream, name], body);
  const button = (/** @type {string} */ verb, /** @type {string} */ api, /** @type {Omit<Action, 'title'>} */ action) =>
    actionButton(view, verb, ['account', request(api, undefined).subject], () => ({ title: `${verb} ${name}`, ...action }), action.confirm && 'risky');
  return [
    info.paused ? button('Resume', 'PAUSE', {
      about: 'It delivers messages again at once.',
      request: () => request('PAUSE', {}),
      done: `${name} is resumed.`,
    }) : button('Pause', 'PAUSE', {
      about: 'It delivers nothing until the pause ends. The stream goes on storing.',
      fields: [{ name: 'time', label: 'For', value: '1h', hint: 'Such as 30s, 15m, 12h or 7d', required: true }],
      request: ({ time }) => request('PAUSE', { pause_until: new Date(now() + Number(parsePeriod(time)) / 1e6).toISOString() }),
      done: ({ paused }) => (paused ? `${name} is paused.` : `The pause of ${name} is over already.`),
    }),
    stepDownButton(view, row, 'CONSUMER.LEADER.STEPDOWN', [stream, name]),
    button('Reset', 'RESET', {
      about: 'It forgets what is unacknowledged, and goes on from the sequence: earlier messages are skipped, later ones are delivered again. '
        + 'A work queue or a stream with interest retention removes the skipped messages for good, unless another consumer waits for them.',
      fields: [{ name: 'seq', label: 'Sequence of the stream', hint: 'Empty for the oldest unacknowledged message' }],
      confirm: name,
      request: ({ seq }) => request('RESET', seq ? { seq: parseWhole(seq) } : {}),
      done: `${name} is reset.`,
    }),
    button('Delete', 'DELETE', {
      about: 'Its place in the stream is lost for good. A stream with interest retention drops the messages that only it waited for.',
      confirm: name,
      request: () => request('DELETE', undefined),
      done: `${name} is deleted.`,
      next: () => ['consumers'],
    }),
  ];
}
