// Key-value buckets and object stores. Both are streams with a prefix in their name.

import { js, stream, streams } from '../data/jetstream.js';
import { stored, subjects } from '../data/messages.js';
import { streamPath } from '../findings/finding.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { bytes, count, number, parseWhole } from '../ui/format.js';
import { choice } from '../ui/settings.js';
import { table } from '../ui/table.js';
import { badge, heading, link, locked, replicas } from '../ui/widgets.js';
import { keys, putKey } from './keys.js';
import { objects, putObject } from './objects.js';
import { accountColumn, noneYet, REPLICAS, scopeOf, stateColumn } from './streams.js';

/** @type {Record<string, string>} */
const KINDS = { KV: 'Key-value', OBJ: 'Objects' };

/** The kind and the name of the bucket that a stream holds. @param {string} stream */
const partsOf = (stream) => stream.match(/^(KV|OBJ)_(.+)/)?.slice(1) ?? [];

/** @param {View} view */
export async function buckets(view) {
  const all = await streams(view.session);
  const rows = all.rows.filter(({ name }) => partsOf(name).length);
  const list = await table(view, {
    rows,
    search: ({ name, account }) => [name, account],
    empty: noneYet(view.session, all.accounts, 'buckets', 'A bucket holds keys with their history, or files.'),
    columns: [
      { title: 'Bucket', sort: ({ name }) => partsOf(name)[1], cell: ({ account, name }) => link(['buckets', account, name], partsOf(name)[1]) },
      ...accountColumn(view.session, all.accounts),
      { title: 'Kind', sort: ({ name }) => name, cell: ({ name }) => badge('plain', KINDS[partsOf(name)[0]]) },
      stateColumn('Messages', 'messages', number, 'number minor'),
      stateColumn('Size', 'bytes', bytes),
      { title: 'Replicas', kind: 'minor', cell: replicas },
    ],
  });
  return [heading('Buckets', count(rows.length, 'bucket') + scopeOf(view.session), create(view)), h('section.card', list)];
}

/** @param {View} view */
export async function bucket(view) {
  const { session, path: [, account, streamName] } = view;
  const [kind, name] = partsOf(streamName);
  if (!kind) throw new Error(`The stream ${streamName} is no bucket.`);
  const row = await stream(session, account, streamName);
  const [content, put] = kind === 'KV' ? [keys, putKey] : [objects, putObject];
  const { mirror } = row.info.config;
  const hidden = locked(view, 'account', 'The content is for users of the account');
  // A mirror keeps the subjects of its origin, unless it transforms them.
  const first = mirror && !hidden && await view.once(['first'], () => stored(session, streamName, { seq: 1, next_by_subj: '>' }));
  /** @type {Bucket} */
  const source = {
    stream: streamName,
    name: first ? first.subject.split('.')[1] : name,
    writable: !mirror,
    subjects: (filter) => view.once(['subjects', filter], () => subjects(session, streamName, filter)),
    message: (subject) => view.once(['last', subject], () => stored(session, streamName, { last_by_subj: subject })),
  };
  const about = [`${bytes(row.info.state.bytes)} in the stream `, link(streamPath(row), streamName),
    mirror && `, a mirror of ${mirror.name}. Make changes there.`];
  return [
    heading([name, badge('plain', KINDS[kind])], about, !mirror && put(view, name)),
    hidden || await content(view, source),
  ];
}

/**
 * @typedef {object} Bucket
 * @property {string} stream
 * @property {string} name Its name in the subjects of its messages.
 * @property {boolean} writable
 * @property {(filter: string) => ReturnType<typeof subjects>} subjects
 * @property {(subject: string) => Promise<Message | undefined>} message The last message of a subject.
 */

/** @param {View} view */
function create(view) {
  return actionButton(view, 'Create', ['account', '$JS.API.STREAM.CREATE.*'], () => ({
    title: 'Create a bucket',
    about: 'Its limits can be edited on its stream.',
    fields: [
      { name: 'name', label: 'Name', required: true }, choice('kind', 'Kind', KINDS),
      { name: 'history', label: 'Revisions of each key', value: '5', hint: '1 to 64, for keys' }, REPLICAS,
    ],
    request({ name, kind, history, num_replicas }) {
      if (!/^[\w-]+$/.test(name)) throw new Error('A bucket’s name has letters, digits, - and _.');
      if (kind === 'KV' && (parseWhole(history) < 1 || parseWhole(history) > 64)) throw new Error('A key keeps 1 to 64 revisions.');
      const own = kind === 'KV'
        ? { subjects: [`$KV.${name}.>`], max_msgs_per_subject: parseWhole(history), deny_delete: true }
        : { subjects: [`$O.${name}.C.>`, `$O.${name}.M.>`] };
      const shared = { discard: 'new', allow_rollup_hdrs: true, allow_direct: true, num_replicas: Number(num_replicas) };
      return js('STREAM.CREATE', [`${kind}_${name}`], { name: `${kind}_${name}`, ...own, ...shared });
    },
    done: 'The bucket is created.',
    next: ({ name, kind }) => ['buckets', view.session.account, `${kind}_${name}`],
  }), 'primary');
}
