/**
 * Formats the approval prompt that a reconciler raises before a repair. The console and the command line show the same
 * text.
 */
import { countText } from '../base/readable.ts'

const verbs: Readonly<Record<string, string>> = {
  create: 'Make',
  update: 'Change',
  remove: 'Remove',
  restart: 'Restart',
  quarantine: 'Stop and keep',
}

/** The child resource of an agent that each system manages. All other systems run the agent's process. */
const childResources: Readonly<Record<string, string>> = {
  stripe: 'the subscription',
  telegram: 'the webhook',
  discord: 'the webhook',
  whatsapp: 'the webhook',
}
const runtimes: readonly unknown[] = ['processes', 'docker', 'pm2', 'systemd', 'tmux']

interface RepairQuestion {
  readonly title: string
  readonly detail: string
  /** Grouping key: prompts with the same value can be decided together. */
  readonly alike: string
  /** The answer that destroys nothing. */
  readonly harmless?: 'yes' | 'no'
}

/** Builds the prompt from the input of the waiting task. Returns undefined if the task is not a repair. */
export function repairQuestion(input: unknown): RepairQuestion | undefined {
  const { id, difference, repeats } = (input ?? {}) as Readonly<Record<string, unknown>>
  const { would, why, system } = (difference ?? {}) as Readonly<Record<string, unknown>>
  const verb = typeof would === 'string' ? verbs[would] : undefined
  if (typeof id !== 'string' || typeof why !== 'string' || verb === undefined) return undefined
  const times = typeof repeats === 'number' ? repeats : 0
  const alike = `${String(would)} ${String(system)}`
  if (would === 'create' && runtimes.includes(system)) {
    const detail = times > 0 ? `it has ended ${countText(times + 1, 'time')} within a day` : 'it does not run'
    return { title: times > 0 ? `Start ${id} again?` : `Start ${id}?`, detail, alike, harmless: 'yes' }
  }
  const childResource = typeof system === 'string' ? childResources[system] : undefined
  const subject = childResource === undefined ? id : `${childResource} of ${id} in ${String(system)}`
  const before = times > 0 ? `, although it was repaired ${countText(times, 'time')} within a day` : ''
  return {
    title: `${verb} ${subject}${times > 0 ? ' once more' : ''}?`,
    detail: `${why}${before}`,
    alike,
    ...(would === 'remove' && { harmless: 'no' }),
  }
}
