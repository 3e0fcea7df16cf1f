// The objects of an object store.

import { description, objectIn, purgeChunks, readObject, writeObject } from '../data/objects.js';
import { fromBase64, toText } from '../nats/bytes.js';
import { actionButton, messageOf, toast } from '../ui/dialog.js';
import { download, h } from '../ui/dom.js';
import { ago, bytes } from '../ui/format.js';
import { table } from '../ui/table.js';
import { badge, blank, twoLines } from '../ui/widgets.js';

/** The name in the subject of an object's description. @param {string} subject */
function nameIn(subject) {
  const encoded = subject.split('.').slice(3).join('.');
  try {
    return toText(fromBase64(encoded.replaceAll('-', '+').replaceAll('_', '/')));
  } catch {
    return encoded;
  }
}

/** @typedef {import('./buckets.js').Bucket} Bucket */

/** @param {View} view @param {Bucket} bucket */
export async function objects(view, bucket) {
  /** @type {{subject: string, name: string, object?: Doc, time?: number}[]} */
  const rows = (await bucket.subjects(`$O.${bucket.name}.M.>`)).rows.map(([subject]) => ({ subject, name: nameIn(subject) }));
  return h('section.card', await table(view, {
    rows,
    search: ({ name }) => [name],
    complete: (page) => Promise.all(page.map(async (row) => {
      const message = await bucket.message(row.subject);
      return { ...row, object: objectIn(message), time: message?.time };
    })),
    empty: blank('buckets', 'No objects yet'),
    columns: [
      { title: 'Object', sort: ({ name }) => name, cell: ({ name, object }) => twoLines(name, object?.description && `${object.description}`) },
      { title: 'Size', kind: 'number', cell: ({ object }) => (object && !object.deleted ? bytes(object.size) : badge('plain', object ? 'deleted' : 'unreadable')) },
      { title: 'Changed', kind: 'number minor', cell: ({ time }) => ago(time) },
      { title: '', kind: 'number', cell: ({ name, object }) => object && !object.deleted && actions(view, bucket, { ...object, name }) },
    ],
  }));
}

/** @param {View} view @param {Bucket} bucket @param {Doc} object */
function actions(view, bucket, object) {
  const { session } = view;
  const onclick = () => readObject(session, bucket, object)
    .then((content) => download(object.name, content), (error) => toast('critical', messageOf(error)));
  const marker = description(bucket.name, { ...object, deleted: true, size: 0, chunks: 0, digest: undefined });
  return h('div.actions', h('button.small', { onclick }, 'Download'), bucket.writable && actionButton(view, 'Delete', ['account', marker.subject], () => ({
    title: `Delete ${object.name}`,
    about: 'The object is marked as deleted, and then its chunks are purged for good.',
    confirm: object.name,
    request: () => marker,
    async send(request) {
      await session.api(request);
      await purgeChunks(session, bucket.name, object);
    },
    done: `${object.name} is deleted.`,
  }), 'small.risky'));
}

/** @param {View} view @param {string} bucket */
export function putObject(view, bucket) {
  return actionButton(view, 'Put', ['account', `$O.${bucket}.C.*`], () => ({
    title: `Put a file into ${bucket}`,
    about: `Its chunks go to $O.${bucket}.C, and then this description with their digest. It replaces an object of the same name.`,
    fields: [{ name: 'file', label: 'File', type: 'file', required: true }, { name: 'name', label: 'Name', hint: 'Empty for the file’s' }],
    request: ({ file, name }) => description(bucket, { name: name || file.name, bucket, size: file.size }),
    send: (_, { file, name }) => writeObject(view.session, bucket, name || file.name, file),
    done: 'The object is stored.',
  }), 'primary');
}
