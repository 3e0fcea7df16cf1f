// One stream: its state, messages, subjects and consumers.

import { js, stream as load, trendKey } from '../data/jetstream.js';
import { subjects } from '../data/messages.js';
import { rates } from '../data/trends.js';
import { limitsOf, streamFindings } from '../findings/streams.js';
import { checked } from '../nats/subjects.js';
import { chart } from '../ui/chart.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { ago, bytes, count, moment, NONE, now, number, parseWhole, period, rate, rateLimit } from '../ui/format.js';
import { grid, table } from '../ui/table.js';
import {
  badge, blank, card, code, columns, facts, heading, link, locked, meter, ownFindings, paramForm, rawCard, replicas, tabs, tiles,
} from '../ui/widgets.js';
import { consumerTable, create } from './consumers.js';
import { endSearch, messages } from './messages.js';
import { restore } from './restore.js';
import { stepDown } from './servers.js';
import { edit, refuses, RETENTIONS } from './streams.js';

/** @param {View} view */
export async function stream(view) {
  const { session, path: [, account, name] } = view;
  const row = await load(session, account, name);
  const [bar, tab] = tabs(view, ['State', 'Messages', 'Subjects', 'Consumers', 'Configuration']);
  if (tab !== 'messages') endSearch(view);
  /** @type {Record<string, () => Child | Promise<Child>>} */
  const content = {
    state: () => state(session, row),
    messages: () => locked(view, 'account', 'Messages are for users of the account') || messages(view, name),
    subjects: () => locked(view, 'account', 'Subjects are for users of the account') || subjectTable(view, name),
    consumers: async () => h('section.card', (await consumerTable(view, row)).list),
    configuration: () => rawCard('Configuration', row.info.config),
  };
  return [
    heading(name, row.info.config.description, actions(view, row)),
    ownFindings(streamFindings(row, session.trends, now())),
    bar,
    await content[tab](),
  ];
}

/** @param {Session} session @param {Asset} row */
function state(session, row) {
  const { config, state, created, backup, mirror, sources = [], ext: { rate: limit } = {} } = row.info;
  /** @type {Doc[]} */
  const origins = [mirror ?? [], sources].flat();
  return [
    tiles([
      ['Messages', number(state.messages), state.num_deleted && `${number(state.num_deleted)} deleted`],
      ['Size', bytes(state.bytes)],
      ['Subjects', number(state.num_subjects ?? 0)],
      ['Consumers', number(state.consumer_count)],
    ]),
    columns(
      card('Stream', facts([
        ['Subjects', config.subjects && h('span.badges', config.subjects.map((/** @type {string} */ one) => badge('plain', code(one))))],
        ['Retention', config.retention && `${RETENTIONS[config.retention]}, in ${config.storage === 'file' ? 'files' : 'memory'}`],
        ['Replicas', replicas(row)],
        ['First sequence', state.messages ? `${state.first_seq}, ${ago(state.first_ts)}` : NONE],
        ['Last sequence', state.last_seq ? `${state.last_seq}, ${ago(state.last_ts)}` : NONE],
        ...limitsOf(row.info).map(({ option, share, text }) => /** @type {[string, Child]} */ ([option.replace('max_msgs', 'Max messages').replace('max_bytes', 'Max bytes'), meter(share, text, refuses(config))])),
        ['Max age', config.max_age > 0 && period(config.max_age)],
        ['Rate limit', limit && `${rateLimit(limit)}; ${number(limit.refused)} refused, ${number(limit.dropped)} dropped`],
        ['When full', config.discard === 'new' ? 'Refuses new messages' : 'Drops the oldest'],
        ['Last backup', backup && (backup.time ? ago(backup.time) : 'None yet')],
        ['Created', created && moment(created)],
      ])),
      chart('Messages stored', [{ name: 'Now', points: rates(session.trends.points(trendKey('stored', row))) }], rate)),
    origins.length > 0 && card(mirror ? 'Mirror of' : 'Sources', grid([
      { title: 'Stream', cell: ({ name, external }) => (external ? name : link(['streams', row.account, name], name)) },
      { title: 'Filter', cell: ({ filter_subject }) => code(filter_subject ?? '>') },
      { title: 'Behind', kind: 'number', cell: ({ lag }) => number(lag) },
      { title: 'Last heard', kind: 'number', cell: ({ active }) => (active < 0 ? 'not connected' : ago(now() - Number(active) / 1e6)) },
    ], origins)),
  ];
}

/** @param {View} view @param {string} name */
async function subjectTable(view, name) {
  const filter = checked(view.params.subject || '>');
  const { rows, total } = await view.once(['subjects', filter], () => subjects(view.session, name, filter));
  return h('section.card', paramForm(view, [['subject', 'Subject filter']], 'Show'), await table(view, {
    rows,
    empty: blank('streams', 'No subjects', 'No stored message matches.'),
    note: rows.length < total && `These are ${number(rows.length)} of ${number(total)}. Narrow the subject to see others.`,
    columns: [
      { title: 'Subject', sort: ([subject]) => subject, cell: ([subject]) => link(view.path, code(subject), { tab: 'messages', subject }) },
      { title: 'Messages', kind: 'number', sort: ([, messages]) => messages, cell: ([, messages]) => number(messages) },
    ],
  }));
}

/** The button that moves the leader of a replicated stream or consumer. @param {View} view @param {Asset} row @param {string} api @param {string[]} names */
export function stepDownButton(view, { name, info: { cluster } }, api, names) {
  return cluster?.replicas?.length > 0 && actionButton(view, 'Step down', ['account', js(api, names).subject], () => ({
    title: `Move the leader of ${name} from ${cluster.leader}`,
    about: 'Its clients wait for the election, usually for less than a second.',
    ...stepDown(cluster.replicas.map((/** @type {Doc} */ peer) => peer.name), api, names),
  }));
}

/** @param {View} view @param {Asset} row */
function actions(view, row) {
  const { name } = row;
  return [
    create(view, 'Add consumer', name),
    edit(view, name),
    stepDownButton(view, row, 'STREAM.LEADER.STEPDOWN', [name]),
    restore(view, row),
    actionButton(view, 'Purge', ['account', `$JS.API.STREAM.PURGE.${name}`], () => ({
      title: `Purge ${name}`,
      about: 'Its messages are removed for good. The stream and its consumers stay.',
      fields: [{ name: 'filter', label: 'Only this subject', hint: 'Empty for all' }, { name: 'keep', label: 'Keep the newest', hint: 'A number of messages' }],
      confirm: name,
      request: ({ filter, keep }) =>
        js('STREAM.PURGE', [name], { filter: filter ? checked(filter) : undefined, keep: keep ? parseWhole(keep) : undefined }),
      done: ({ purged }) => `Purged ${count(purged, 'message')} from ${name}.`,
    }), 'risky'),
    actionButton(view, 'Delete', ['account', `$JS.API.STREAM.DELETE.${name}`], () => ({
      title: `Delete ${name}`,
      about: 'The stream, its messages and its consumers are removed for good.',
      confirm: name,
      request: () => js('STREAM.DELETE', [name]),
      done: `${name} is deleted.`,
      next: () => ['streams'],
    }), 'risky'),
  ];
}
