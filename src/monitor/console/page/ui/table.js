// Tables that are searched, sorted and paged by the parameters in the address.

import { h } from './dom.js';
import { number } from './format.js';
import { blank } from './widgets.js';

export const PAGE = 25;
const names = new Intl.Collator('en', { numeric: true });

/**
 * A table of all `rows`. A click on a row follows its first link.
 * @template Row @param {Column<Row>[]} columns @param {Row[]} rows
 * @param {{head?(column: Column<Row>): Node, current?(row: Row): boolean, key?(row: Row): unknown}} [options]
 */
export function grid(columns, rows, { head, current, key } = {}) {
  const classes = (/** @type {Column<Row>} */ column) => (column.kind ?? '').replaceAll(' ', '.');
  const onclick = (/** @type {any} */ { target, currentTarget }) => {
    if (!target.closest('a, button') && !`${getSelection()}`) currentTarget.querySelector('td:first-child a')?.click();
  };
  return h('div.scroll', h('table',
    h('thead', h('tr', columns.map((column) => h(`th.${classes(column)}`, { scope: 'col' }, head?.(column) ?? column.title)))),
    h('tbody', rows.map((row) => h('tr', { onclick, 'aria-current': current?.(row) && 'true', 'data-key': key?.(row) },
      columns.map((column) => h(`td.${classes(column)}`, column.cell(row))))))));
}

/**
 * @template Row
 * @typedef {object} List
 * @property {Column<Row>[]} columns
 * @property {Row[]} rows
 * @property {(row: Row) => unknown[]} [search] The words by which a row is found.
 * @property {string} [sort] The title of the column that sorts at first.
 * @property {Child} empty
 * @property {Child} [note]
 * @property {(rows: Row[]) => Promise<Row[]>} [complete] Loads more about the rows of one page.
 * @property {(row: Row) => boolean} [current]
 */

/** @template Row @param {View} view @param {List<Row>} list */
export async function table(view, { columns, rows, search, sort = columns[0].title, empty, note, complete, current }) {
  const { q = '', reverse } = view.params;
  const words = q.toLowerCase().split(/\s+/).filter(Boolean);
  const found = rows.filter((row) => words.every((word) => search?.(row).join(' ').toLowerCase().includes(word) ?? true));
  const by = columns.find(({ title }) => title === view.params.sort) ?? columns.find(({ title }) => title === sort);
  const down = Boolean(by?.kind?.includes('number')) !== Boolean(reverse);
  const ordered = by?.sort ? sorted(found, by.sort, down) : found;
  const last = Math.max(1, Math.ceil(found.length / PAGE));
  const page = Math.min(last, Math.max(1, Math.floor(Number(view.params.page)) || 1));
  const shown = ordered.slice((page - 1) * PAGE, page * PAGE);
  const head = (/** @type {Column<Row>} */ column) => column.sort && h('a',
    { href: view.link({ sort: column.title, reverse: column === by && !reverse ? '1' : '', page: '' }) },
    column.title, column === by && (down ? ' ↓' : ' ↑'));
  const oninput = (/** @type {any} */ event) => view.set({ q: event.target.value, page: '' });
  const turn = (/** @type {number} */ to) => to >= 1 && to <= last && view.link({ page: String(to) });
  if (!rows.length) return empty;
  return [
    search && h('div.toolbar', { 'data-key': 'search' },
      h('input', { type: 'search', placeholder: 'Filter', 'aria-label': 'Filter', value: q, oninput })),
    found.length ? grid(columns, await complete?.(shown) ?? shown, { head, current }) : blank('info', `Nothing matches “${q}”`),
    (last > 1 || note) && h('footer', h('span.muted', note), last > 1 && h('div.actions',
      h('span.muted', `${number((page - 1) * PAGE + 1)}–${number((page - 1) * PAGE + shown.length)} of ${number(found.length)}`),
      pageLink('Previous', turn(page - 1)), pageLink('Next', turn(page + 1)))),
  ];
}

/** @param {string} text @param {string | false | undefined} href Nothing if there is no such page. */
export const pageLink = (text, href) => h('a.button', { href: href || undefined, 'aria-disabled': !href && 'true' }, text);

/** @template Row @param {Row[]} rows @param {(row: Row) => Int | string} keyOf @param {boolean} down */
function sorted(rows, keyOf, down) {
  const compare = (/** @type {any} */ a, /** @type {any} */ b) =>
    (typeof a === 'string' ? names.compare(a, b) : Number(a > b) - Number(a < b));
  return rows.map((row) => ({ row, key: keyOf(row) }))
    .sort((a, b) => (down ? -1 : 1) * compare(a.key, b.key)).map(({ row }) => row);
}
