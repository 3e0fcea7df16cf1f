// The keys of a bucket, and the history of one.

import { newest } from '../data/messages.js';
import { checked, literal } from '../nats/subjects.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { ago, number } from '../ui/format.js';
import { editable, messageView, preview } from '../ui/message.js';
import { grid, table } from '../ui/table.js';
import { badge, blank, card, paramForm } from '../ui/widgets.js';
import { split } from './messages.js';

const HISTORY_MAX = 64;

/** Whether a message marks its key as deleted, purged or expired. @param {Message} message */
const isMarker = ({ headers }) =>
  headers.some(([name, value]) => (name === 'KV-Operation' && value !== 'PUT') || name === 'Nats-Marker-Reason');

/** @param {Message | undefined} message */
const valueCell = (message) => (!message || isMarker(message) ? badge('plain', 'deleted') : preview(message.data));

/** @typedef {import('./buckets.js').Bucket} Bucket */

/** @param {View} view @param {Bucket} bucket */
export async function keys(view, bucket) {
  const { key, match } = view.params;
  const prefix = `$KV.${bucket.name}.`;
  const all = await bucket.subjects(prefix + checked(match || '>'));
  /** @type {{name: string, message?: Message}[]} */
  const rows = all.rows.map(([subject]) => ({ name: subject.slice(prefix.length) }));
  const list = await table(view, {
    rows,
    search: ({ name }) => [name],
    current: ({ name }) => name === key,
    complete: (page) => Promise.all(page.map(async ({ name }) => ({ name, message: await bucket.message(prefix + name) }))),
    empty: blank('buckets', 'No keys yet'),
    note: rows.length < all.total && `These are ${number(rows.length)} of ${number(all.total)} keys.`,
    columns: [
      { title: 'Key', sort: ({ name }) => name, cell: ({ name }) => h('a', { href: view.link({ key: name, seq: '' }) }, name) },
      { title: 'Value', kind: 'clip', cell: ({ message }) => valueCell(message) },
      { title: 'Revision', kind: 'number minor', cell: ({ message }) => message && String(message.seq) },
      { title: 'Changed', kind: 'number minor', cell: ({ message }) => ago(message?.time) },
    ],
  });
  const narrow = (match || rows.length < all.total) && paramForm(view, [['match', 'Keys, with wildcards']], 'Show');
  return split([narrow, list], key && await history(view, bucket, key));
}

/** @param {View} view @param {Bucket} bucket @param {string} key */
async function history(view, bucket, key) {
  const subject = literal(`$KV.${bucket.name}.${key}`);
  const revisions = await view.once(['history', key], () => newest(view.session, bucket.stream, subject, HISTORY_MAX));
  const shown = revisions.find(({ seq }) => String(seq) === view.params.seq) ?? revisions[0];
  const close = h('a', { href: view.link({ key: '', seq: '' }) }, 'Close');
  if (!shown) return card(key, blank('info', 'The bucket has no such key'), close);
  const remove = actionButton(view, 'Delete', ['account', subject], () => ({
    title: `Delete ${key}`,
    about: 'A marker becomes the key’s newest revision. Its history stays, as far as the bucket keeps one.',
    confirm: key,
    request: () => ({ subject, headers: [['KV-Operation', 'DEL']] }),
    done: `${key} is deleted.`,
  }), 'small.risky');
  return card(key, [
    messageView(shown),
    grid([
      { title: 'Revision', kind: 'tight', cell: ({ seq }) => h('a', { href: view.link({ seq: String(seq) }) }, String(seq)) },
      { title: 'Value', kind: 'clip', cell: valueCell },
      { title: 'Changed', kind: 'number', cell: ({ time }) => ago(time) },
    ], revisions, { current: (revision) => revision === shown }),
  ], [bucket.writable && [editKey(view, key, shown, revisions[0]), !isMarker(revisions[0]) && remove], close]);
}

/** @param {View} view @param {string} key @param {Message} shown @param {Message} latest */
function editKey(view, key, { subject, data }, latest) {
  const value = editable(data);
  return value !== undefined && actionButton(view, 'Edit', ['account', subject], () => ({
    title: `Edit ${key}`,
    about: 'This fails if somebody has changed the key meanwhile.',
    fields: [{ name: 'value', label: 'Value', type: 'textarea', value }],
    request: (values) => ({ subject, headers: [['Nats-Expected-Last-Subject-Sequence', String(latest.seq)]], body: values.value }),
    done: `${key} is stored.`,
  }), 'small');
}

/** @param {View} view @param {string} bucket */
export function putKey(view, bucket) {
  return actionButton(view, 'Put', ['account', `$KV.${bucket}.>`], () => ({
    title: `Put a key into ${bucket}`,
    about: 'The value becomes the key’s newest revision.',
    fields: [{ name: 'key', label: 'Key', required: true }, { name: 'value', label: 'Value', type: 'textarea' }],
    request({ key, value }) {
      if (!/^[-/=.\w]+$/.test(key)) throw new Error('A key has letters, digits and - / = . _');
      return { subject: literal(`$KV.${bucket}.${key}`), body: value };
    },
    done: 'The key is stored.',
  }), 'primary');
}
