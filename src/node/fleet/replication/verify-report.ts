/** The result of `verify`: the comparison of Merkle roots, together with the check of the rows that they stand for. */
import type { Space } from '../../../replica/space.ts'
import type { RowsVerdict } from '../../storage/row-integrity.ts'
import type { SyncReport, VerifyResult } from './replication-progress.ts'

export interface VerifiedRows extends VerifyResult {
  /** This node's rows. The space is not `equal` unless they are `intact`, or were `repaired` during the call. */
  readonly rows: RowsVerdict | 'repaired'
  /** The stored entries that fail until they are repaired. An entry whose row has vanished cannot be named. */
  readonly damagedKeys: readonly string[]
}

export interface VerifyReport extends SyncReport {
  readonly spaces: readonly VerifiedRows[]
  /** The node whose rows were read. Of the others, only the Merkle roots were compared. */
  readonly rowsReadOn: string
}

export function withRowVerdicts(
  report: SyncReport,
  verdicts: ReadonlyMap<Space, RowsVerdict>,
  node: string,
): VerifyReport {
  const byName = new Map([...verdicts].map((checked) => [checked[0].name, checked]))
  const spaces = report.spaces.map((compared): VerifiedRows => {
    const [{ damage }, verdict] = byName.get(compared.space) as [Space, RowsVerdict]
    const rows = damage.isPresent ? 'damaged' : verdict === 'damaged' ? 'repaired' : verdict
    const equal = compared.equal && (rows === 'intact' || rows === 'repaired')
    return { ...compared, equal, rows, damagedKeys: damage.keys }
  })
  return { ...report, spaces, rowsReadOn: node }
}
