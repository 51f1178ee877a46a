/**
 * Derives an agent's permissions from its manifest and its plan. Some permissions are implied, and others are listed
 * explicitly under `rights`.
 */
import type { Fields } from '@skein/core/base'
import { taskPrefix } from '@skein/core/primitives'
import { parseGrant, type Grant } from '@skein/core/permissions'
import type { ResolvedAgent } from './manifest.ts'

/**
 * Key prefix of the entry `errors/<agent>`, in which an agent reports failed calls to a model provider. Each error
 * names the API key that was used.
 */
export const errorsPrefix = 'errors/'

/** The fields of the entry that marks a controller's space. Only its existence matters. */
export const controllerMarker: Fields = { managed: true }

/**
 * Returns the agent's permission grants. An agent may work on the tasks that bear its name, and spend from its token
 * budget. It may not change that budget's size, or the records that define the agent.
 */
export function grantsOf({ agent, plan, models, rights: extra = [] }: ResolvedAgent, space: string): readonly Grant[] {
  const records = [`want/agent/${agent}`, `want/plan/${plan}`, ...(models?.pool ? [`want/key/${models.pool}`] : [])]
  return [
    { space, prefix: `agent/${agent}/`, permissions: ['read', 'write'] },
    { space, prefix: errorsPrefix + agent, isKey: true, permissions: ['read', 'write'] },
    { space, prefix: `${taskPrefix}${agent}/`, permissions: ['read', 'write', 'work'] },
    // A worker also takes the compensations of its tasks, and the lookups of its effects.
    ...['undo', 'find'].map((suffix): Grant => {
      return { space, prefix: `${taskPrefix}${agent}:${suffix}/`, permissions: ['read', 'work'] }
    }),
    { space, prefix: `tokens/${agent}`, isKey: true, permissions: ['read', 'spend'] },
    ...records.map((prefix): Grant => ({ space, prefix, isKey: true, permissions: ['read'] })),
    ...extra.flatMap((written): Grant[] => {
      const grant = parseGrant(written)
      return grant?.space === undefined ? [] : [{ prefix: '', ...grant, space: grant.space }]
    }),
  ]
}
