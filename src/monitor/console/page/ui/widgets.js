// The parts that screens are made of.

import { FULL, NEAR } from '../findings/finding.js';
import { behind } from '../findings/groups.js';
import { stringify } from '../nats/json.js';
import { h } from './dom.js';
import { brief, count, NONE, now, number, percent } from './format.js';
import { href } from './view.js';

/** Outlines in a square of 24. @type {Record<string, string>} */
const ICONS = {
  overview: 'M3 12h4l3-8 4 16 3-8h4',
  servers: 'M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01',
  connections: 'M9 3v5M15 3v5M6 8h12v3a6 6 0 0 1-12 0zM12 17v4',
  streams: 'M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 17l9 5 9-5',
  consumers: 'M12 3v11M8 10l4 4 4-4M4 15v5h16v-5',
  buckets: 'M4 6c0-4 16-4 16 0s-16 4-16 0l2 13c0 3 12 3 12 0l2-13',
  live: 'M12 12h.01M8.5 8.5a5 5 0 0 0 0 7M15.5 8.5a5 5 0 0 1 0 7M5.5 5.5a9 9 0 0 0 0 13M18.5 5.5a9 9 0 0 1 0 13',
  mqtt: 'M7 7h10v10H7zM10 3v4M14 3v4M10 17v4M14 17v4M3 10h4M3 14h4M17 10h4M17 14h4',
  critical: 'M8 3h8l5 5v8l-5 5H8l-5-5V8zM12 8v5M12 16h.01',
  warning: 'M12 3l10 17H2zM12 10v4M12 17h.01',
  info: 'M12 3a9 9 0 1 0 .01 0M12 11v5M12 8h.01',
  good: 'M12 3a9 9 0 1 0 .01 0M8 12l3 3 5-6',
  lock: 'M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4',
  users: 'M4 8h15l-4-4M20 16H5l4 4',
  refresh: 'M20 12a8 8 0 1 1-2.5-5.8M19 2v5h-5',
  theme: 'M20 14A8 8 0 1 1 10 4a7 7 0 0 0 10 10',
  keys: 'M3 6h18v12H3zM7 10h.01M12 10h.01M17 10h.01M8 14h8',
};

/** @param {string} name */
export const icon = (name) => h('svg.icon', { viewBox: '0 0 24 24', 'aria-hidden': 'true' }, h('path', { d: ICONS[name] }));

/** @param {string[]} path @param {Child} text @param {Record<string, string>} [params] */
export const link = (path, text, params) => h('a', { href: href(path, params) }, text);

/** @param {Tone} tone @param {Child} text */
export const badge = (tone, text) => h(`span.badge.${tone}`, text);

/** @param {Child} text */
export const muted = (text) => h('span.muted', text);

/** @param {Child} text */
export const code = (text) => h('code', text);

/** A line with a smaller one below. @param {Child} main @param {Child} detail */
export const twoLines = (main, detail) => [main, detail && h('small', detail)];

/** @param {Child} title @param {Child} about @param {Child} [actions] */
export const heading = (title, about, actions) =>
  h('div.heading', h('div', h('h1', title), about && h('p.muted', about)), h('div.actions', actions));

/** @param {string} title @param {Child} content @param {Child} [aside] */
export const card = (title, content, aside) =>
  h('section.card', { 'data-key': title }, h('header', h('h2', title), aside && h('div.aside', aside)), content);

/** @param {Child[]} cards */
export const columns = (...cards) => h('div.columns', cards);

/** Key figures. @param {([label: string, value: Child, detail?: Child] | false)[]} figures */
export const tiles = (figures) => h('div.tiles', { 'data-key': 'tiles' }, figures.map((figure) =>
  figure && h('div.tile', h('span.muted', figure[0]), h('strong', figure[1]), h('small', figure[2]))));

/** Names and values; those without a value are left out. @param {[string, Child][]} entries */
export const facts = (entries) =>
  h('dl.facts', entries.filter(([, value]) => value || value === 0).map(([name, value]) => [h('dt', name), h('dd', value)]));

/** How much of a limit is used. @param {number} share @param {string} [text] */
export function meter(share, text = percent(share), alarming = true) {
  const tone = !alarming || share < NEAR ? 'info' : share < FULL ? 'warning' : 'critical';
  return h(`span.meter.${tone}`, h('span.track', h('span', { style: `width:${Math.min(100, share * 100)}%` })), text);
}

/** Says why there is nothing to show. @param {string} symbol @param {string} title @param {Child} [text] @param {Child} [action] */
export const blank = (symbol, title, text, action) =>
  h(`div.blank.is-${symbol}`, icon(symbol), h('strong', title), h('p.muted', text), action);

export const loading = (text = 'Loading…') => h('div.blank', { 'aria-busy': 'true' }, h('div.spinner'), h('p.muted', text));

/** @param {Tone} tone @param {Child} text */
export const notice = (tone, text) => h(`div.notice.${tone}`, { 'data-key': `notice ${tone}` }, icon(tone), h('span', text));

/** Stands for what this user cannot see; nothing if they can. @param {View} view @param {'account' | 'any'} needs @param {string} title */
export function locked({ session, app }, needs, title) {
  const obstacle = session.obstacle(needs);
  const button = session.offersLogin && h('button.primary', { onclick: () => app.logIn(needs) }, app.standby()?.mode === needs ? 'Switch the user' : 'Log in');
  return obstacle && h('section.card', blank('lock', title, obstacle, button));
}

/** The links to a screen's tabs, and the current one. @param {View} view @param {string[]} titles @returns {[Node, string]} */
export function tabs(view, titles) {
  const names = titles.map((title) => title.toLowerCase().replaceAll(' ', '-'));
  const current = names.find((name) => name === view.params.tab) ?? names[0];
  const links = names.map((name, at) =>
    h('a', { href: href(view.path, { tab: at ? name : '' }), 'aria-current': name === current && 'page' }, titles[at]));
  return [h('nav.tabs', { 'data-key': 'tabs' }, links), current];
}

/** Fields that set parameters when the user submits them. @param {View} view @param {[name: string, label: string][]} fields @param {string} verb */
export function paramForm(view, fields, verb) {
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const values = [...new FormData(/** @type {HTMLFormElement} */ (event.target))].map(([name, value]) => [name, `${value}`.trim()]);
    view.state.submitted = Object.fromEntries(values);
    view.set({ page: '', seq: '', ...view.state.submitted });
    view.refresh();
  };
  return h('form.toolbar', { onsubmit }, fields.map(([name, label]) =>
    h('input', { name, type: 'search', placeholder: label, 'aria-label': label, value: view.params[name] ?? '', spellcheck: 'false' })),
  h('button', verb));
}

/** A group's members, the leader first. @param {Asset} asset */
export function replicas({ info: { cluster }, source }) {
  if (source === 'leaderless') return badge('critical', 'No leader');
  if (!cluster?.leader) return NONE;
  /** @type {Doc[]} */
  const peers = (cluster.replicas ?? []).filter((/** @type {Doc} */ peer) => peer.name !== cluster.leader);
  return h('span.badges', h('span.badge.info', { title: 'Leader' }, `★ ${brief(cluster.leader)}`), peers.map((peer) => {
    const problem = source === 'leader' && behind(peer, now() - Date.parse(cluster.leader_since));
    return problem ? h('span.badge.warning', { title: `${peer.name} ${problem}` }, `${peer.name} behind`) : badge('plain', peer.name);
  }));
}

/** How many findings of one kind are listed at first, and when the user asks for more. */
const [FIRST, MORE] = [3, 50];

/** Says that there is more, and lists some of it when asked. @param {string} summary @param {Finding[]} all @param {(finding: Finding) => Child} item */
const folded = (summary, all, item) =>
  h('details', h('summary', summary, all.length > MORE && `; show the first ${MORE}`), h('ul', all.slice(0, MORE).map(item)));

/** @param {Finding[]} effects */
function effectList(effects) {
  const down = effects.filter(({ kind }) => kind === 'no-quorum').length;
  const summary = `${count(effects.length, 'more finding')} with this cause${down ? `; ${count(down, 'stream or consumer has', 'streams or consumers have')} no leader` : ''}`;
  return folded(summary, effects, ({ kind, text, path, params }) => h('li.effect', { 'data-effect': kind }, link(path, brief(text), params)));
}

/** @param {Finding[]} findings @param {boolean} linked */
export function findingList(findings, linked) {
  const item = (/** @type {Finding} */ { kind, severity, text, advice, path, params, effects = [] }) =>
    h(`li.finding.${severity}`, { 'data-kind': kind }, icon(severity),
      h('div', h('strong', linked ? link(path, brief(text), params) : brief(text)), h('p.muted', advice), effects.length > 0 && effectList(effects)),
      badge(severity, severity));
  const kinds = [...Map.groupBy(findings, ({ kind, severity }) => kind + severity)];
  return h('ul.findings', kinds.map(([kind, all]) => [
    all.slice(0, FIRST).map(item),
    all.length > FIRST && h('li.more', { 'data-key': kind }, folded(`${number(all.length - FIRST)} more of this kind`, all.slice(FIRST), item)),
  ]));
}

/** The findings about what a screen shows; nothing if there are none. @param {Finding[]} findings */
export const ownFindings = (findings) =>
  findings.length > 0 && h('section.card', { 'data-key': 'findings' }, findingList(findings, false));

/** @param {string} title @param {Doc} document */
export const rawCard = (title, document) => card(title, h('pre', stringify(document, 2)));
