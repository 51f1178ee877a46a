/**
 * Formats the approval prompt that a reconciler raises before a repair. The console and the command line show the same
 * text.
 */
import { asFields } from '../../base/encoding/value.ts'
import { countText, listText } from '../../base/text/format.ts'
import type { RepairTask } from './repair-task.ts'

const verbs: Readonly<Record<string, string>> = {
  create: 'Create',
  update: 'Update',
  remove: 'Remove',
  restart: 'Restart',
  quarantine: 'Quarantine',
}

/**
 * Maps an adapter to the words that the prompt uses for its resource. Only adapters that manage a resource on behalf of
 * an agent are listed. All other adapters run the agent's own process.
 */
const childResources: Readonly<Record<string, string>> = {
  stripe: 'the subscription',
  telegram: 'the webhook',
}
const runtimes: readonly unknown[] = ['processes', 'docker', 'pm2', 'systemd', 'tmux']

interface RepairApprovalPrompt {
  readonly title: string
  readonly detail: string
  /** Grouping key: prompts with the same value can be decided together. */
  readonly alike: string
  /** The decision that destroys nothing. */
  readonly harmless?: 'yes' | 'no'
}

/** Builds the prompt for the waiting task. Returns undefined if the task is not a repair. */
export function repairApprovalPrompt(task: RepairTask | undefined): RepairApprovalPrompt | undefined {
  const { id } = asFields(task?.input)
  const { difference, repeats } = asFields(task?.context)
  const { plannedAction, reason, adapter, to, from, triage }: Readonly<Record<string, unknown>> = asFields(difference)
  const verb = typeof plannedAction === 'string' ? verbs[plannedAction] : undefined
  if (typeof id !== 'string' || typeof reason !== 'string' || verb === undefined) return undefined
  const times = typeof repeats === 'number' ? repeats : 0
  const alike = `${String(plannedAction)} ${String(adapter)}`
  if (plannedAction === 'create' && runtimes.includes(adapter)) {
    const detail = times > 0 ? `it has exited ${countText(times + 1, 'time')} within a day` : 'it is not running'
    return { title: times > 0 ? `Start ${id} again?` : `Start ${id}?`, detail, alike, harmless: 'yes' }
  }
  const childResource = typeof adapter === 'string' ? childResources[adapter] : undefined
  const subject = childResource === undefined ? id : `${childResource} of ${id} in ${String(adapter)}`
  const before = times > 0 ? `, although it was repaired ${countText(times, 'time')} within a day` : ''
  // The reason of an update quotes maps and lists as JSON. The page shows their values in a table.
  const hasNested = [to, from].some((fields) =>
    Object.values(asFields(fields)).some((value) => value instanceof Object),
  )
  const fields = Object.keys(asFields(to))
  const cause =
    plannedAction === 'update' && hasNested && triage !== 'danger'
      ? `it differs from its desired state in ${listText(fields)}`
      : reason
  return {
    title: `${verb} ${subject}${times > 0 ? ' again' : ''}?`,
    detail: `${cause}${before}`,
    alike,
    ...(plannedAction === 'remove' && { harmless: 'no' }),
  }
}
