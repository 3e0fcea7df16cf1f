// Do the extensions that a stream or consumer asks for work?

import { lostBy, trendKey } from '../data/jetstream.js';
import { growth } from '../data/trends.js';
import { count, duration, number, rateLimit } from '../ui/format.js';
import { finding, NEWS } from './finding.js';

/** @param {Asset} asset @param {string} title @param {string[]} path @param {Trends} trends @returns {Finding[]} */
export function extensionFindings(asset, title, path, trends) {
  if (asset.source === 'leaderless') return [];
  const { config, ext, cluster } = asset.info;
  const keys = Object.keys(config.metadata ?? {}).filter((key) => key.startsWith('ext.'));
  // A leader that does not know the extensions says nothing about them.
  const off = ext?.off || (!ext && keys.length > 0 && asset.source === 'leader' && `${cluster?.leader ?? 'its server'} does not run ${keys.join(', ')}`);
  const found = [];
  if (off) {
    found.push(finding('extension-off', 'warning', path, `${title} works without its extensions: ${off}.`,
      'Upstream’s servers ignore them. Move its leader, or place the stream on servers that run them.'));
  }
  if (ext?.errors?.length) {
    found.push(finding('extension-error', 'warning', path, `${title} ignores its ${ext.errors.join('; its ')}.`,
      'Edit it, and correct or remove the key.'));
  }
  /** A count that has grown lately is a warning; an older one may be long past. @param {string} kind @param {string} text @param {string} advice */
  const counted = (kind, text, advice) => {
    const { by, time } = growth(trends.points(trendKey('lost', asset)), NEWS);
    const lately = by > 0 ? `; ${number(Math.min(by, lostBy(asset)))} of them in the last ${duration(time)}` : '';
    if (lostBy(asset) > 0) found.push(finding(kind, by > 0 ? 'warning' : 'info', path, `${title} ${text}${lately}.`, advice));
  };
  if (ext?.rate) {
    const { refused, dropped } = ext.rate;
    const did = [dropped > 0 && `dropped ${count(dropped, 'message')}`, refused > 0 && `refused ${count(refused, 'message')}`];
    counted('stream-rate', `has ${did.filter(Boolean).join(' and ')} above its rate limit of ${rateLimit(ext.rate)}`,
      'Slow its publishers, or raise ext.rate in its metadata. A publisher that asks for no ack does not learn of the loss.');
  }
  if (ext?.dead_letter) {
    counted('letters-missed', `has lost ${count(ext.dead_letter.missed, 'message')} before their dead letters were stored`,
      'A limit, a purge or a delete removed them from the stream. Keep the stream of letters able to take them.');
  }
  return found;
}
