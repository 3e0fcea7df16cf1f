// What surrounds every screen: navigation, the user, the theme and the keyboard.

import { closeButton, openDialog } from './dialog.js';
import { byId, h, update } from './dom.js';
import { brief, clock, duration } from './format.js';
import { href } from './view.js';
import { badge, facts, icon, link } from './widgets.js';

const SECTIONS = ['Overview', 'Servers', 'Connections', 'Streams', 'Consumers', 'Buckets', 'Live', 'MQTT'];

/** @param {View} view @param {() => void} logOut */
export function drawShell(view, logOut) {
  const { session, path } = view;
  const section = SECTIONS.find((title) => title.toLowerCase() === path[0]) ?? 'Console';
  const tool = (/** @type {string} */ name, /** @type {string} */ title, /** @type {() => void} */ onclick) =>
    h('button.tool', { title, 'aria-label': title, onclick }, icon(name));
  document.title = [...path.slice(1).slice(-1), section, 'NATS console'].join(' · ');
  update(byId('sidebar'), [
    h('a.brand', { href: '#/' }, h('img', { src: 'icon.svg', alt: '' }),
      h('div', h('strong', 'NATS console'), h('small', session.home.cluster?.name ?? brief(session.home.server_name)))),
    h('nav', { 'aria-label': 'Screens' }, SECTIONS.map((title) =>
      h('a', { href: href([title.toLowerCase()]), 'aria-current': title === section && 'page' }, icon(title.toLowerCase()), title))),
  ]);
  const { oldest } = session.cache;
  const age = Date.now() - oldest;
  const standby = view.app.standby();
  update(byId('bar'), [
    h('div.crumbs', path.length > 1 ? [link([path[0]], section), path.slice(1).map((part) => h('span', part))] : section),
    h('span.muted.age', oldest < Infinity && `As of ${clock(oldest)}${age > 15_000 ? `, ${duration(age)} ago` : ''}`),
    tool('refresh', 'Refresh (r)', () => view.refresh()),
    tool('theme', 'Light or dark (t)', toggleTheme),
    tool('keys', 'Keys (?)', showKeys),
    session.mode === 'monitor'
      ? session.offersLogin ? h('button.primary', { onclick: () => view.app.logIn('any') }, 'Log in') : badge('plain', 'Read only')
      : [h('span.user', h('strong', session.name), h('small', session.mode === 'system' ? 'System account' : session.user.account_name ?? session.account)),
        standby && tool('users', `Switch to ${standby.name}`, () => view.app.logIn(standby.mode)),
        h('button', { onclick: logOut }, 'Log out')],
  ]);
}

export function restoreTheme() {
  try {
    document.documentElement.style.colorScheme = localStorage.getItem('theme') ?? '';
  } catch {
    // Without storage, the theme follows the system's.
  }
}

function toggleTheme() {
  const { style } = document.documentElement;
  const dark = style.colorScheme ? style.colorScheme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
  style.colorScheme = dark ? 'light' : 'dark';
  localStorage.setItem('theme', style.colorScheme);
}

function showKeys() {
  const keys = [['1 to 8', 'Open a screen'], ['/', 'Filter'], ['j, k', 'Next and previous row'], ['Enter', 'Open the row'],
    ['r', 'Refresh'], ['t', 'Light or dark'], ['Esc', 'Close a dialog, or leave a field']];
  openDialog('Keys', [facts(keys.map(([key, what]) => [key, what])), h('footer.actions', closeButton('Close'))]);
}

/** @param {number} step */
function focusRow(step) {
  /** @type {HTMLElement[]} */
  const links = [...byId('screen').querySelectorAll(/** @type {'a'} */ ('td:first-child a, .finding strong a'))];
  // biome-ignore lint/complexity/useIndexOf: the active element need not have the type of a link
  const at = links.findIndex((one) => one === document.activeElement);
  links[Math.min(links.length - 1, Math.max(0, at + step))]?.focus();
}

/** @param {KeyboardEvent} event @param {View} view */
export function onKey(event, view) {
  const target = /** @type {HTMLElement} */ (event.target);
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog')) return;
  if (target.matches('input, textarea, select')) {
    if (event.key === 'Escape') byId('screen').focus();
    return;
  }
  /** @type {Record<string, () => void>} */
  const keys = {
    '/': () => byId('screen').querySelector('input')?.focus(),
    j: () => focusRow(1),
    k: () => focusRow(-1),
    r: () => view.refresh(),
    t: toggleTheme,
    '?': showKeys,
    ...Object.fromEntries(SECTIONS.map((title, at) => [at + 1, () => (location.hash = href([title.toLowerCase()]))])),
  };
  if (!Object.hasOwn(keys, event.key)) return;
  event.preventDefault();
  keys[event.key]();
}
