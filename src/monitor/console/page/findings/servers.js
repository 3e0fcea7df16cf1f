// Is everybody there? What changed, and what expires?

import { bytes, count, duration, percent } from '../ui/format.js';
import { BACKUPS, finding, FULL, NEAR, NEWS, NO_META_LEADER, serverTrouble, SOME_SERVER, UNNAMED_SERVER } from './finding.js';
import { behind } from './groups.js';

const DAY = 86_400_000;

/** @param {Server[]} servers @param {Doc | undefined} meta @param {number} now @returns {Finding[]} */
export function serverFindings(servers, meta, now) {
  const up = servers.filter(({ state }) => state === 'up');
  return [
    ...servers.filter(({ state }) => state === 'silent').map((server) => silent(server, meta, now)),
    ...(meta ? metaGroup(meta, servers) : []),
    ...up.flatMap((server) => [
      ...routes(server, servers, meta), ...storage(server), ...syncs(server, up), ...backups(server),
      ...issuers(server), ...changes(server, up, now),
    ]),
    ...certificates(up, now),
    ...versions(up),
  ];
}

/** @param {Server} server @param {Doc | undefined} meta @param {number} now @returns {Finding} */
function silent({ name, varz }, meta, now) {
  // The meta leader hears each server all the time, and this tab only while it asks.
  const { active } = (meta?.leader && meta.replicas?.find((/** @type {Doc} */ peer) => peer.name === name)) || {};
  const since = active > 0 ? `has been silent for ${duration(Number(active) / 1e6)}`
    : varz ? `has been silent for at most ${duration(now - Date.parse(varz.now))}` : 'is silent';
  const found = finding('silent', 'critical', ['servers', name], `Server ${name} ${since}.`,
    'Check that its process runs, and that the other servers can reach its route port. Streams and consumers that only it holds may be missing from the lists.');
  return { ...found, reports: [serverTrouble(name), SOME_SERVER] };
}

/** @param {Doc} meta @param {Server[]} servers */
function metaGroup(meta, servers) {
  if (!meta.leader) {
    const needed = Math.floor(meta.cluster_size / 2) + 1;
    const found = finding('no-meta-leader', 'critical', ['servers'],
      `JetStream has no meta leader, which needs ${needed} of its ${meta.cluster_size} servers.`,
      'Bring the missing servers back. Until then no stream or consumer can be created, changed or listed.');
    return [{ ...found, reports: [NO_META_LEADER] }];
  }
  const reported = (/** @type {Doc} */ peer) => servers.some(({ name, state }) => name === peer.name && state === 'silent');
  const leads = servers.some(({ name, state }) => name === meta.leader && state === 'up');
  return (leads ? meta.replicas ?? [] : []).filter((/** @type {Doc} */ peer) => behind(peer) && !reported(peer))
    .map((/** @type {Doc} */ peer) => ({
      ...finding('meta-behind', 'warning', ['servers', peer.name],
        `Server ${peer.name} ${behind(peer)} in the meta group.`, 'Check its log, its disk and its routes.'),
      reports: [serverTrouble(peer.name)],
      causes: [serverTrouble(peer.name)],
    }));
}

/** @param {Server} server @param {Server[]} servers @param {Doc | undefined} meta */
function routes({ name, cluster, routes, varz }, servers, meta) {
  if (!cluster) return [];
  const routed = new Set(routes.map((route) => route.remote_name));
  const others = servers.filter((other) => other.cluster === cluster && other.name !== name);
  const missing = others.filter((other) => other.state !== 'silent' && !routed.has(other.name));
  // Without gateways, all members of the meta group are in this cluster, also those without a known name.
  const unnamed = varz?.gateway?.name || varz?.leafnodes ? 0 : (meta?.cluster_size ?? 0) - 1 - others.length;
  const lacks = [...missing.map((other) => other.name), ...(unnamed > 0 ? [count(unnamed, 'other server')] : [])];
  // One configured address may be the server's own.
  if (!lacks.length && !others.length && varz?.cluster.urls?.length > 1) lacks.push('any other server');
  if (!lacks.length) return [];
  const found = finding('routes', 'critical', ['servers', name], `Server ${name} has no route to ${lacks.join(', ')}.`,
    'Check that they run, and the addresses, credentials and certificates of the routes.');
  // Both ends miss the same route.
  const gaps = missing.map((other) => `route ${[name, other.name].sort().join(' ')}`);
  const reports = [...missing.map((other) => serverTrouble(other.name)), ...gaps, SOME_SERVER];
  return [lacks.length > missing.length ? { ...found, reports: [...reports, UNNAMED_SERVER] }
    : { ...found, reports, causes: gaps.length === 1 ? gaps : [] }];
}

/** @param {Server} server */
function storage({ name, varz }) {
  const { config = {}, stats = {} } = varz?.jetstream ?? {};
  const stores = [['disk', stats.storage, config.max_storage, 'max_file_store'], ['memory', stats.memory, config.max_memory, 'max_memory_store']];
  if (varz?.disk_full) {
    return [{
      ...finding('disk-full', 'critical', ['servers', name], `The disk of ${name} is full, so streams in files refuse messages.`,
        'Purge or delete streams, or make room on the volume.'),
      reports: ['disk_full'],
    }];
  }
  return stores.flatMap(([what, used, limit, option]) => {
    const share = Number(used) / Number(limit);
    if (!(limit > 0 && share >= NEAR)) return [];
    return [finding('server-full', share >= FULL ? 'critical' : 'warning', ['servers', name],
      `JetStream on ${name} uses ${percent(share)} of its ${what}: ${bytes(used)} of ${bytes(limit)}.`,
      `At the limit, publishes fail. Raise ${option}, or limit, purge or move streams.`)];
  });
}

/** @param {Server} server @param {Server[]} up */
function syncs({ name, varz }, up) {
  const config = varz?.jetstream?.config;
  if (config && !config.sync_always && up.some((other) => other.varz?.jetstream?.config?.sync_always)) {
    return [finding('unsynced', 'warning', ['servers', name],
      `Server ${name} acknowledges before it syncs, and others do not, so a power cut can take messages of its groups.`,
      'Give all servers the same sync_interval. Upstream\'s server needs "always".')];
  }
  const time = Number(varz?.slow_sync_time) / 1e6;
  if (!(time > 0)) return [];
  return [finding('slow-sync', 'info', ['servers', name],
    `A sync on ${name} took ${time.toFixed(1)} ms at its start, so a publisher that waits for each acknowledgement gets at most ${Math.round(1000 / time)} a second.`,
    'Publish without waiting. To acknowledge before the sync, and lose messages in a power cut, set sync_interval, or persist_mode: async on a stream.')];
}

/** When the certificates of a server's listeners expire. @param {Doc} varz @returns {[string, number][]} */
export function expiries(varz) {
  const { cluster, gateway, leaf, websocket, mqtt } = varz;
  const blocks = { clients: varz, routes: cluster, gateways: gateway, 'leaf nodes': leaf, WebSocket: websocket, MQTT: mqtt };
  return Object.entries(blocks).filter(([, block]) => block?.tls_cert_not_after)
    .map(([listener, block]) => [listener, Date.parse(block.tls_cert_not_after)]);
}

/** Certificates that expire in the same second count as one. @param {Server[]} up @param {number} now */
function certificates(up, now) {
  const uses = up.flatMap(({ name, varz = {} }) => expiries(varz).map(([listener, end]) => ({ name, listener, end })));
  return [...new Set(uses.map(({ end }) => end))].filter((end) => end - now < 30 * DAY).map((end) => {
    const all = (/** @type {'name' | 'listener'} */ key) => [...new Set(uses.filter((use) => use.end === end).map((use) => use[key]))];
    return finding('certificate', end - now < 7 * DAY ? 'critical' : 'warning', ['servers', all('name')[0]],
      `The certificate of ${all('name').join(', ')} for ${all('listener').join(', ')} ${end > now ? `expires in ${duration(end - now)}` : `expired ${duration(now - end)} ago`}.`,
      'Replace its files. Open connections stay.');
  });
}

/** @param {Server} server */
function backups({ name, varz }) {
  if (!varz?.backup?.error) return [];
  const found = finding('backups-fail', 'critical', ['servers', name], `Backups fail on ${name}: ${varz.backup.error}.`,
    'Clients are not held up. The next run that succeeds catches up.');
  return [{ ...found, reports: [BACKUPS], causes: [BACKUPS] }];
}

/** @param {Server} server */
function issuers({ name, varz = {} }) {
  /** @type {Doc[]} */
  const failing = (varz.token_issuers ?? []).filter((/** @type {Doc} */ issuer) => issuer.error);
  return failing.map((issuer) => {
    const left = issuer.keys > 0 ? DAY - Number(issuer.keys_age) / 1e6 : 0;
    return finding('token-issuer', left > 0 ? 'warning' : 'critical', ['servers', name],
      `Server ${name} cannot fetch the keys of the token issuer ${issuer.name}: ${issuer.error}.`,
      `${left > 0 ? `Its last keys serve for another ${duration(left)}` : 'Its tokens admit nobody here'}. Check the provider, and its address and certificate.`);
  });
}

/** @param {Server} server @param {Server[]} up @param {number} now */
function changes({ name, varz = {}, restarted }, up, now) {
  const [start, loaded] = [Date.parse(varz.start), Date.parse(varz.config_load_time)];
  const afterOthers = up.some((other) => Date.parse(other.varz?.start) < start - NEWS);
  const found = [];
  if (now - start < NEWS && (restarted || afterOthers)) {
    found.push({
      ...finding('restarted', 'warning', ['servers', name],
        `Server ${name} ${restarted ? 'restarted' : 'started'} ${duration(now - start)} ago.`,
        'If that was not planned, read the end of its previous log.'),
      reports: ['elections'],
    });
  }
  if (now - loaded < NEWS && loaded - start > 2000) {
    found.push(finding('reloaded', 'info', ['servers', name],
      `Server ${name} reloaded its configuration ${duration(now - loaded)} ago.`, 'Its log lists what changed.'));
  }
  return found;
}

/** @param {Server[]} up */
function versions(up) {
  const all = [...new Set(up.map(({ varz }) => varz?.version))].sort();
  if (all.length < 2) return [];
  return [finding('versions', 'info', ['servers'], `The servers run ${all.length} versions: ${all.join(', ')}.`,
    'Finish the upgrade before you use features of the newest.')];
}

/** @param {Server[]} servers @param {{server: string, name: string}[]} connected Their outbound gateways. */
export function gatewayFindings(servers, connected) {
  return servers.filter(({ state }) => state === 'up').flatMap(({ name, varz }) => {
    const reached = [varz?.gateway?.name, ...connected.filter(({ server }) => server === name).map((one) => one.name)];
    /** @type {string[]} */
    const configured = (varz?.gateway?.gateways ?? []).map((/** @type {Doc} */ gateway) => gateway.name);
    return configured.filter((cluster) => !reached.includes(cluster)).map((cluster) =>
      finding('gateway', 'critical', ['servers', name], `Server ${name} does not reach the cluster ${cluster}.`,
        'Check that it runs, and the addresses, credentials and certificates of the gateway.'));
  });
}

/** @param {{server: string, data: Doc}[]} answers Those to HEALTHZ. */
export function healthFindings(answers) {
  return answers.filter(({ data }) => data.status !== 'ok').map(({ server, data }) => ({
    ...finding('unhealthy', 'warning', ['servers', server], `Server ${server} fails its health check: ${data.error ?? data.status}.`,
      'This passes while a server catches up. If it lasts, read its log.'),
    causes: [NO_META_LEADER],
  }));
}
