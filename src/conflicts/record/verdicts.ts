/** A verdict says why an agent or a detector reported a contradiction. It is a cell of the conflict's record. */
import { limits } from '../../base/limits.ts'
import { integer, number, object, parseLenient, string, type Serializable, type ValueOf } from '../../base/schema.ts'
import { readAttributedValue } from './job-status.ts'
import type { DerivedConflict } from './derived-conflict.ts'
import type { Path } from '../../crdt/cell-model-and-merge.ts'
import { asList, asString } from '../../base/encoding/value.ts'
import { valueOfPath } from '../../crdt/type-helpers/cell-helpers.ts'
import { concerning, recordPath, type ConflictRecord, type ConflictRecordWriter } from './conflict-record.ts'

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

/** Returns the verdicts on the reports that are part of a conflict, oldest first. */
export function listVerdicts({ record, reasons }: DerivedConflict): ConflictVerdict[] {
  const verdicts = record.list('verdict').flatMap(([path, siblings]) => {
    const attributed = reasons.some(({ mark }) => mark === reportAt(path)) ? readAttributedValue(siblings) : undefined
    if (attributed === undefined) return []
    return [{ ...parseLenient(verdictInput, attributed.value), agent: attributed.agent, at: attributed.at }]
  })
  return verdicts.sort((a, b) => a.at - b.at)
}

function reportAt(path: Path): string {
  return asString(asList(valueOfPath(path))[1]) ?? ''
}

export function readVerdict(record: ConflictRecord, report: string, agent: string): VerdictInput | undefined {
  const attributed = readAttributedValue(record.get(recordPath('verdict', report, agent)))
  return attributed && parseLenient(verdictInput, attributed.value)
}

/** Reports whether the record has this agent's verdict on a report, or room for it. */
export function hasRoomForVerdict(record: ConflictRecord, report: string, agent: string): boolean {
  const verdicts = record.list('verdict').filter(([path]) => reportAt(path) === report)
  return verdicts.length < limits.conflictProposals || readVerdict(record, report, agent) !== undefined
}

export function removeVerdict(writer: ConflictRecordWriter, report: string, agent: string): void {
  writer.remove(recordPath('verdict', report, agent))
}

export function addVerdict(writer: ConflictRecordWriter, report: string, agent: string, verdict: VerdictInput): void {
  const { record, keys } = writer
  const shown = [...record.found, ...record.decisions.slice(-1).flatMap(({ reasons }) => reasons)]
  for (const [path] of record.list('verdict'))
    if (!shown.some(({ mark }) => mark === reportAt(path))) writer.remove(path)
  writer.put(recordPath('verdict', report, agent), { ...verdict, ...concerning(keys) })
}
