// Forms for a configuration: fields for the common settings, and JSON for the others.

import { parse, stringify } from '../nats/json.js';
import { checked } from '../nats/subjects.js';
import { parsePeriod, parseWhole, period } from './format.js';

/** @param {string} name @param {string} label @param {Record<string, string>} options @returns {Field} */
export const choice = (name, label, options) => ({ name, label, options: Object.entries(options) });

/** @type {Setting} */
export const DESCRIPTION = [{ name: 'description', label: 'Description' }, String, String];

/** @param {string} name @param {string} label @returns {Setting} */
export const limitSetting = (name, label) =>
  [{ name, label, hint: 'Empty for no limit' }, (text) => (text ? parseWhole(text) : -1), (n) => (n > 0 ? `${n}` : '')];

/** @param {string} name @param {string} label @param {string} hint @returns {Setting} */
export const periodSetting = (name, label, hint) =>
  [{ name, label, hint }, (text) => (text ? parsePeriod(text) : 0), (n) => (n ? period(n) : '')];

/** @param {string} name @param {string} label @param {string} hint @returns {Setting} */
export const subjectsSetting = (name, label, hint) =>
  [{ name, label, hint }, (text) => text.split(/\s+/).filter(Boolean).map(checked), (all) => all.join(' ')];

/** Refuses subjects that were separated by commas. @param {string[]} subjects @param {string[]} [old] */
export function checkCommas(subjects, old) {
  const listed = subjects.slice(0, -1).find((one) => one.endsWith(',') && !old?.includes(one));
  if (listed) throw new Error(`Separate subjects by spaces alone. The comma would be part of “${listed}”.`);
}

/** The fields for `config`. @param {Setting[]} settings @param {Doc} config @param {string} [hint] For the other settings. @returns {Field[]} */
export function fieldsOf(settings, config, hint) {
  const others = Object.entries(config).filter(([name]) => name !== 'name' && !settings.some(([field]) => field.name === name));
  return [
    ...settings.map(([field, , show]) => ({ ...field, value: field.name in config ? show(config[field.name]) : '' })),
    { name: 'others', label: 'Other settings, as JSON', type: 'textarea', value: stringify(Object.fromEntries(others), 2), hint },
  ];
}

/** A field that is as it was keeps its `old` value, which its text may not hold exactly. @param {Setting[]} settings @param {Doc} values @param {Doc} old @returns {Doc} */
export function settingsIn(settings, values, old) {
  const read = settings.map(([{ name }, read, show]) =>
    [name, name in old && values[name] === show(old[name]).replace(/[\r\n]/g, '') ? old[name] : read(values[name].trim())]);
  return { ...Object.fromEntries(read), ...parse(values.others.trim() || '{}') };
}
