/** The permissions of an agent: those implied by its manifest and plan, and those that they list explicitly. */
import { parseGrant, type Grant } from '../../src/service/rights.ts'
import type { FullAgent } from './agent.ts'

/** `errors/<agent>` holds the errors of model keys, each with the key's name. */
export const errorsPrefix = 'errors/'

/**
 * Returns the agent's grants. It may work on the tasks that bear its name and spend its tokens, but may change neither
 * the budget nor the records that define it.
 */
export function grantsOf({ agent, plan, models, rights: extra = [] }: FullAgent, space: string): readonly Grant[] {
  const records = [`want/agent/${agent}`, `want/plan/${plan}`, ...(models?.pool ? [`want/key/${models.pool}`] : [])]
  return [
    { space, prefix: `agent/${agent}/`, rights: ['read', 'write'] },
    { space, prefix: errorsPrefix + agent, isKey: true, rights: ['read', 'write'] },
    { space, prefix: `task/${agent}/`, rights: ['read', 'write', 'work'] },
    { space, prefix: `tokens/${agent}`, isKey: true, rights: ['read', 'spend'] },
    ...records.map((prefix): Grant => ({ space, prefix, isKey: true, rights: ['read'] })),
    ...extra.flatMap((written): Grant[] => {
      const grant = parseGrant(written)
      return grant?.space === undefined ? [] : [{ prefix: '', ...grant, space: grant.space }]
    }),
  ]
}
