/** The command with which docs/guide/fleet.md creates an agent's token. */
import { readFileSync } from 'node:fs'

const guide = readFileSync(new URL('../../docs/guide/fleet.md', import.meta.url), 'utf8').replaceAll('\\\n', '')
const [, agent = '', options = ''] = /^skein key agent new (\S+) (.*)/m.exec(guide) ?? []

export const guideAgent: string = agent
export const guideOptions: readonly string[] = options.split(/ +/)
export const guideGrants: readonly string[] = guideOptions.filter((_, at) => guideOptions[at - 1] === '--grant')
/** What the guide adds for workflows that sleep. */
export const guideTimerGrant: string = /add `--grant (\S+)`/.exec(guide)?.[1] ?? ''
