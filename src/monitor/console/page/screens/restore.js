// The form that restores streams from the backups that servers keep.

import { actionButton, toast } from '../ui/dialog.js';
import { count, moment } from '../ui/format.js';

const SUBJECT = '$SYS.REQ.BACKUP.RESTORE';
/** The answer comes once all messages are copied. */
const PATIENCE = 24 * 3_600_000;

/** @param {View} view @param {Asset} [stream] An existing stream, of which a copy is made. */
export function restore(view, stream) {
  const { session } = view;
  const hasBackups = stream ? stream.info.backup : [...session.servers.values()].some(({ varz }) => varz?.backup);
  let outcome = '';
  return hasBackups && actionButton(view, 'Restore', ['system', SUBJECT], () => ({
    title: stream ? `Restore a copy of ${stream.name}` : 'Restore streams from their backups',
    about: 'No existing stream is changed. A copy under another name takes no subjects, and its messages do not expire.',
    fields: [
      { name: 'account', label: 'Account', value: stream?.account, hint: 'Empty for all' },
      { name: 'stream', label: 'Stream', value: stream?.name, hint: 'Empty for all that are missing' },
      { name: 'at', label: 'As it was at', hint: 'Such as 2030-01-31T09:30:00Z, or 2h for two hours ago. Empty for the last backup' },
      { name: 'as', label: 'Name of the copy', value: stream && `${stream.name}_RESTORED`, required: Boolean(stream) },
    ],
    request: (values) => ({ subject: SUBJECT, body: Object.fromEntries(Object.entries(values).filter(([, value]) => value)) }),
    async send(request) {
      const { restored, warnings = [] } = await session.api(request, PATIENCE).finally(() => view.refresh());
      for (const warning of warnings) toast('warning', warning);
      const [{ stream: name, messages, time } = {}] = restored;
      outcome = restored.length === 1 ? `${name} has the ${count(messages, 'message')} of ${moment(time)}.`
        : `Restored ${count(restored.length, 'stream')}.`;
    },
    done: () => outcome,
  }));
}
