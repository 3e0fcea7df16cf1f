// Subjects, wildcards and permissions.

/** Whether some subject matches both filters. @param {string} a @param {string} b */
export function overlap(a, b) {
  const [left, right] = [a.split('.'), b.split('.')];
  for (let at = 0; at < Math.min(left.length, right.length); at++) {
    if (left[at] === '>' || right[at] === '>') return true;
    if (left[at] !== right[at] && left[at] !== '*' && right[at] !== '*') return false;
  }
  return left.length === right.length;
}

/** Whether a user's `allow` and `deny` lists may admit `subject`. @param {Doc | undefined} lists @param {string} subject */
export function permits(lists, subject) {
  /** @type {{allow?: string[], deny?: string[]}} */
  const { allow, deny } = lists ?? {};
  // A wildcard in `subject` stands for a name that is not chosen yet. Only a wildcard denies them all.
  const denied = deny?.some((filter) => overlap(filter, subject.replace(/[*>]/g, ' ')));
  return !denied && (!allow?.length || allow.some((filter) => overlap(filter, subject)));
}

/** Returns `subject` if it can stand in a protocol line. @param {string} subject */
export function checked(subject) {
  if (/[\0- ]/.test(subject) || subject.split('.').includes('')) {
    throw new Error(`“${subject}” is no subject: it needs words between dots, and no spaces.`);
  }
  return subject;
}

/** Like `checked`, without wildcards. @param {string} subject */
export function literal(subject) {
  if (checked(subject).split('.').some((word) => word === '*' || word === '>')) {
    throw new Error(`“${subject}” has a wildcard, which only subscriptions may have.`);
  }
  return subject;
}

/** Returns the name of a stream or consumer if it is one token of a subject. @param {string} name */
export function token(name) {
  if (!/^[^\0- .*>/\\]+$/.test(name)) {
    throw new Error(`“${name}” is no name: it must have no spaces, and none of . * > / \\`);
  }
  return name;
}

/** The filters in a consumer's configuration. @param {Doc} config @returns {string[]} */
export const filtersOf = (config) =>
  config.filter_subjects ?? (config.filter_subject ? [config.filter_subject] : []);
