// Figures over time, as this tab has seen them.

const POINTS_MAX = 120;
const KEEP = 30 * 60_000;

export class Trends {
  /** @type {Map<string, Point[]>} */
  #series = new Map();
  #swept = 0;

  /** @param {unknown[]} key @param {number} time @param {Int} value */
  add(key, time, value) {
    const points = this.points(key);
    if (time - (points.at(-1)?.[0] ?? 0) < 500) return;
    if (points.push([time, Number(value)]) > POINTS_MAX) points.shift();
    this.#series.set(key.join(' '), points);
    if (time < this.#swept + KEEP) return;
    this.#swept = time;
    for (const [name, old] of this.#series) if (old[old.length - 1][0] < time - KEEP) this.#series.delete(name);
  }

  /** @param {unknown[]} key */
  points(key) {
    return this.#series.get(key.join(' ')) ?? [];
  }

  /** A counter's latest growth in a second. @param {unknown[]} key @returns {number | undefined} */
  rate(key) {
    return rates(this.points(key).slice(-2))[0]?.[1];
  }
}

/** A counter's growth in a second, between its points. @param {Point[]} points @returns {Point[]} */
export function rates(points) {
  return points.slice(1).map(([time, value], at) =>
    // A restart resets the counter.
    [time, Math.max(0, value - points[at][1]) * 1000 / Math.max(1, time - points[at][0])]);
}

/**
 * By how much a counter has grown within `span` before its last point, and in what time. Rare
 * points reach further back.
 * @param {Point[]} points @param {number} span
 */
export function growth(points, span) {
  const recent = latest(points, span, 2);
  const by = recent.slice(1).reduce((sum, [, value], at) => sum + Math.max(0, value - recent[at][1]), 0);
  return { by, time: recent.length ? recent[recent.length - 1][0] - recent[0][0] : 0 };
}

/** The points within `span` before the last one, and `least` of them if there are so many. @param {Point[]} points @param {number} span @param {number} least */
export const latest = (points, span, least) =>
  points.filter(([time], at) => time >= points[points.length - 1][0] - span || at >= points.length - least);
