// The map of servers: routes within clusters, gateways between them, and leaf nodes below.

import { h } from './dom.js';
import { count } from './format.js';
import { href } from './view.js';

const [NODE_WIDTH, NODE_HEIGHT, GAP] = [132, 44, 56];
/** A server's further leaf nodes are drawn as one. */
const LEAVES_MAX = 3;

/** @typedef {{x: number, y: number}} Spot */

/** @param {string} kind @param {Spot} from @param {Spot} to */
const edge = (kind, from, to) => h(`line.${kind}`, { x1: from.x, y1: from.y, x2: to.x, y2: to.y });

/** @param {string} kind @param {Spot} spot @param {string} name @param {string} detail */
function node(kind, { x, y }, name, detail) {
  return h(`g.node.${kind}`, { transform: `translate(${x - NODE_WIDTH / 2} ${y - NODE_HEIGHT / 2})` },
    h('title', name), h('rect', { width: NODE_WIDTH, height: NODE_HEIGHT, rx: 9 }), h('circle', { cx: 15, cy: 22, r: 4 }),
    h('text.name', { x: 27, y: 19 }, name.length > 13 ? `${name.slice(0, 12)}…` : name), h('text', { x: 27, y: 34 }, detail));
}

/**
 * @param {Server[]} servers @param {string | undefined} leader The meta leader.
 * @param {{server: string, name: string}[]} gateways @param {{server: string, name: string, is_spoke?: boolean}[]} leaves
 */
export function map(servers, leader, gateways, leaves) {
  const clusters = Map.groupBy(servers, ({ cluster }) => cluster);
  for (const { name } of gateways) if (!clusters.has(name)) clusters.set(name, []);
  const radius = (/** @type {number} */ size) => (size < 2 ? 0 : Math.max(125, size * 32));
  const height = Math.max(...[...clusters.values()].map(({ length }) => (length > 2 ? radius(length) : 0))) + NODE_HEIGHT + 64;
  /** @type {Map<string, Spot>} */
  const spots = new Map();
  let width = 0;
  const boxes = [...clusters].map(([name, members], index) => {
    const [reach, x] = [radius(members.length), width + (index ? GAP : 0)];
    const box = { name, x, width: 2 * reach + NODE_WIDTH + 40 };
    members.forEach((server, at) => {
      const angle = 2 * Math.PI * at / members.length + (members.length === 2 ? -Math.PI / 2 : 0);
      const sunk = members.length === 3 ? reach / 8 : 0;
      spots.set(server.name, { x: x + box.width / 2 + reach * Math.sin(angle), y: height / 2 + 8 + sunk - reach / 2 * Math.cos(angle) });
    });
    width = x + box.width;
    return box;
  });
  const spotOf = (/** @type {string} */ name) => spots.get(name) ?? { x: 0, y: 0 };
  const routes = servers.flatMap(({ name, routes }) => [...new Set(routes.map((route) => route.remote_name))]
    .filter((remote) => spots.has(remote)).map((remote) => edge('route', spotOf(name), spotOf(remote))));
  const linked = new Set(gateways.map(({ server, name }) =>
    [servers.find((one) => one.name === server)?.cluster, name].map((end) => boxes.findIndex((box) => box.name === end)).sort().join()));
  const arcs = [...linked].map((pair) => {
    const [from, to] = pair.split(',').map((at) => boxes[Number(at)]).map((box) => box && box.x + box.width / 2);
    return h('path.gateway', { d: `M${from} 0C${from} -44 ${to} -44 ${to} 0` });
  });
  /** @type {typeof leaves} */
  const shown = [...Map.groupBy(leaves, ({ server }) => server)].flatMap(([server, own]) => (own.length <= LEAVES_MAX ? own
    : [...own.slice(0, LEAVES_MAX - 1), { server, name: count(own.length - LEAVES_MAX + 1, 'more', 'more') }]))
    .sort((a, b) => spotOf(a.server).x - spotOf(b.server).x);
  const step = NODE_WIDTH + 16;
  const start = Math.max(0, shown.reduce((sum, leaf) => sum + spotOf(leaf.server).x, 0) / (shown.length || 1) - shown.length * step / 2);
  const below = shown.map((leaf, at) => ({ ...leaf, x: start + (at + 0.5) * step, y: height + GAP }));
  const top = arcs.length ? 40 : 2;
  const size = { width: Math.max(width, start + shown.length * step) + 4, height: top + height + (below.length ? GAP + NODE_HEIGHT / 2 : 0) + 2 };
  const detail = (/** @type {Server} */ { name, state, varz, unrouted }) =>
    (state === 'silent' ? 'silent' : unrouted ? 'no route' : name === leader ? 'meta leader' : varz ? count(varz.connections, 'client') : 'not asked');
  return h('div.map', h('svg', { ...size, viewBox: `-2 ${-top} ${size.width} ${size.height}`, 'aria-label': 'Map of the servers' },
    boxes.map(({ name, x, width }) => [h('rect.cluster', { x, width, height, rx: 14 }), h('text.name', { x: x + 14, y: 22 }, name)]),
    arcs, routes, below.map((leaf) => edge('leaf', spotOf(leaf.server), leaf)),
    boxes.filter(({ name }) => !clusters.get(name)?.length).map(({ name, x, width }) =>
      node('unasked', { x: x + width / 2, y: height / 2 + 8 }, name, 'not asked')),
    servers.map((server) => h('a', { svg: true, href: href(['servers', server.name]) },
      node(server.unrouted ? 'silent' : server.state, spotOf(server.name), server.name, detail(server)))),
    below.map((leaf) => node('up', leaf, leaf.name, leaf.is_spoke ? 'hub' : 'leaf node'))));
}
