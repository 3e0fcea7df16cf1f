// Line charts.

import { rates } from '../data/trends.js';
import { h, update } from './dom.js';
import { bytes, clock, NONE, rate, short } from './format.js';
import { card } from './widgets.js';

/** @typedef {{name: string, points: Point[]}} Series */

/** The path through `points` in a square of 100. @param {Point[]} points @param {number[]} times @param {number[]} values */
function trace(points, [start, end], [low, high]) {
  const steps = points.map(([time, value]) =>
    `${(100 * (time - start) / (end - start)).toFixed(2)} ${(100 - 100 * (value - low) / (high - low)).toFixed(2)}`);
  return `M${steps.join('L')}`;
}

/** The next round number from `value` on. @param {number} value @param {number} base 1000 or 1024. */
function roundUp(value, base) {
  const unit = base ** Math.floor(Math.log(Math.max(1, value)) / Math.log(base));
  return unit * ([2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600].find((step) => step * unit >= value) ?? base);
}

/** @param {string} title @param {Series[]} series @param {(value: number) => string} show */
export function chart(title, series, show, base = 1000) {
  const { points } = series[0];
  const legend = (/** @type {number} */ at) => series.map((one, index) =>
    h(`span.legend.line${index}`, `${one.name} `, h('b', one.points.at(at) ? show(one.points.at(at)?.[1] ?? 0) : NONE)));
  if (points.length < 2) return card(title, h('div.chart.waiting', h('p.muted', 'Collecting figures…')), legend(-1));
  const times = [points[0][0], points[points.length - 1][0]];
  const top = roundUp(Math.max(...series.flatMap((one) => one.points.map(([, value]) => value))), base);
  const onpointermove = (/** @type {any} */ { currentTarget: plot, clientX }) => {
    const { left, width } = plot.getBoundingClientRect();
    const time = times[0] + (times[1] - times[0]) * (clientX - left) / width;
    const at = Math.max(0, points.findLastIndex((point) => point[0] <= time));
    const share = (points[at][0] - times[0]) / (times[1] - times[0]);
    plot.lastChild.style.left = `${share * 100}%`;
    update(plot.lastChild, h(`div.tip.${share > 0.5 ? 'before' : ''}`, clock(points[at][0]), legend(at)));
  };
  const lines = series.map((one, index) => {
    const d = trace(one.points, times, [0, top]);
    return h(`g.line${index}`, h('path.area', { d: `${d}V100H0Z` }), h('path.stroke', { d }));
  });
  return card(title, h('div.chart',
    h('div.values', [top, top / 2, 0].map((value) => h('span', show(value)))),
    h('div.plot', { onpointermove },
      h('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': title },
        h('path.rule', { d: 'M0 0H100M0 50H100M0 100H100' }), lines),
      h('div.cursor')),
    h('div.times', [times[0], (times[0] + times[1]) / 2, times[1]].map((time) => h('span', clock(time))))), legend(-1));
}

/** A small chart without axes, for a table. @param {Point[]} points */
export function sparkline(points) {
  if (points.length < 2) return NONE;
  const values = points.map(([, value]) => value);
  const [first, last] = [values[0], values[values.length - 1]];
  const d = trace(points, [points[0][0], points[points.length - 1][0]], [Math.min(...values) - 1, Math.max(...values) + 1]);
  const label = last > first ? 'rising' : last < first ? 'falling' : 'steady';
  return h('svg.sparkline.line0', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': label },
    h('path.stroke', { d }));
}

/** The charts of a server's traffic. @param {(figure: string) => Point[]} history @param {string} [suffix] */
export function trafficCharts(history, suffix = '') {
  const both = (/** @type {string} */ unit) =>
    [{ name: 'In', points: rates(history(`in_${unit}`)) }, { name: 'Out', points: rates(history(`out_${unit}`)) }];
  return [chart(`Messages${suffix}`, both('msgs'), rate), chart(`Data${suffix}`, both('bytes'), (value) => `${bytes(value)}/s`, 1024)];
}

/** The charts of what a server holds. @param {(figure: string) => Point[]} history */
export function loadCharts(history) {
  return [
    chart('Connections', [{ name: 'Open', points: history('connections') }], short),
    chart('Processor', [{ name: 'Of one core', points: history('cpu') }], (value) => `${short(value)}%`),
    chart('Memory', [{ name: 'Resident', points: history('mem') }], bytes, 1024),
    chart('Storage', [{ name: 'On disk', points: history('storage') }], bytes, 1024),
  ];
}
