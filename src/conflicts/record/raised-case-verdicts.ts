/** Verdicts record why an agent or a detector raised a case. Each is stored in a cell `['v', agent]` of the case. */
import { limits } from '../../base/limits.ts'
import { parseLenient, number, object, string, integer, type Serializable, type ValueOf } from '../../base/schema.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import type { Cells, CrdtType } from '../../crdt/crdt-type-interface.ts'
import { readAttributedValue } from './job-status.ts'

const verdictFields = {
  'reason?': string,
  'model?': { ...string, description: 'The model that the detector called.' },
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

/** The common prefix of all paths of the form `['v', agent]`. */
const pathPrefix = pathOf(['v', '']).slice(0, 3)

/** Returns the verdicts of a case, oldest first. */
export function listVerdicts(cells: Cells): ConflictVerdict[] {
  const verdicts: ConflictVerdict[] = []
  for (const [path, siblings] of cells.all(pathPrefix)) {
    if (!path.startsWith(pathPrefix)) break
    const attributed = readAttributedValue(siblings)
    if (attributed === undefined) continue
    verdicts.push({ ...parseLenient(verdictInput, attributed.value), agent: attributed.agent, at: attributed.at })
  }
  return verdicts.sort((a, b) => a.at - b.at)
}

/** Adds the writer's verdict, unless the case already has one from that writer or has reached its limit. */
export const verdictOperation: NonNullable<CrdtType<unknown>['operations'][string]> = {
  parameters: ['verdict'],
  run(cells, change, args) {
    const path = pathOf(['v', change.agent])
    if (cells.get(path).length > 0 || listVerdicts(cells).length >= limits.caseProposals) return
    change.put(path, { ...(args['verdict'] as VerdictInput) })
  },
}
