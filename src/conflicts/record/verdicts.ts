/**
 * Why a case was raised by an agent or a detector. Each has one cell `['v', agent]` in the entry of the case. Earlier
 * versions replicate these cells without reading them.
 */
import { limits } from '../../base/limits.ts'
import { parseLenient, number, object, string, integer, type Serializable, type ValueOf } from '../../base/schema.ts'
import { pathOf } from '../../crdt/merge-cell.ts'
import type { Cells, CrdtType } from '../../crdt/type.ts'
import { statementIn } from './marks.ts'

const verdictFields = {
  'reason?': string,
  'model?': { ...string, description: 'The model that the detector asked.' },
  'score?': { ...number, minimum: 0, maximum: 1, description: 'From 0 (compatible) to 1 (contradictory).' },
}
const verdictInput = object(verdictFields)
export interface VerdictInput extends ValueOf<typeof verdictInput> {}

export const conflictVerdict = object({
  agent: { ...string, description: 'An agent, or `detector:NAME`.' },
  at: integer,
  ...verdictFields,
})
export interface ConflictVerdict extends Serializable<ValueOf<typeof conflictVerdict>> {}

/** The encoding of a list of two whose first item is 'v'. */
const pathPrefix = pathOf(['v', '']).slice(0, 3)

/** Returns the verdicts of a case, oldest first. */
export function listVerdicts(cells: Cells): ConflictVerdict[] {
  const verdicts: ConflictVerdict[] = []
  for (const [path, siblings] of cells.all(pathPrefix)) {
    if (!path.startsWith(pathPrefix)) break
    const statement = statementIn(siblings)
    if (statement === undefined) continue
    verdicts.push({ ...parseLenient(verdictInput, statement.value), agent: statement.agent, at: statement.at })
  }
  return verdicts.sort((a, b) => a.at - b.at)
}

/** Adds the writer's verdict, unless the case has one from that writer, or is full. */
export const verdictOperation: NonNullable<CrdtType<unknown>['operations'][string]> = {
  parameters: ['verdict'],
  run(cells, change, args) {
    const path = pathOf(['v', change.agent])
    if (cells.get(path).length > 0 || listVerdicts(cells).length >= limits.caseProposals) return
    change.put(path, { ...(args['verdict'] as VerdictInput) })
  },
}
