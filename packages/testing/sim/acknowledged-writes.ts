/**
 * Tracks acknowledged writes and the disks that hold them. An acknowledged write must survive. The exception is a write
 * whose every copy was on a disk that was lost: such a write is marked `excused`.
 */
import type { Dot } from '@skein/core'
import type { StoredVectors } from './disk.ts'
import type { NodeRun } from './node-driver.ts'
import type { IssuedWrite } from './workload.ts'

export interface TrackedWrite extends IssuedWrite {
  readonly dot: Dot
  /** Its number among the replica's changes. */
  readonly change: number
  acknowledged: boolean
  excused: boolean
}

export class Ledger {
  readonly all: TrackedWrite[] = []
  readonly #deleted = new Set<string>()
  readonly #lost = new Set<number>()

  wrote(written: IssuedWrite): void {
    const { dot } = written
    const change = written.nodeRun.machine.replica.redo.count
    if (dot !== undefined) this.all.push({ ...written, dot, change, acknowledged: false, excused: false })
  }

  /** Records the deletion of a space. Its writes need not survive, even if the deletion itself is lost with a disk. */
  spaceDeleted(spaceId: string): void {
    this.#deleted.add(spaceId)
  }

  /** The acknowledged writes that must survive. */
  get owed(): readonly TrackedWrite[] {
    return this.all.filter((write) => write.acknowledged && !write.excused && !this.#deleted.has(write.space.id))
  }

  /** Records that a node is permanently lost. Its later acknowledgements reach no client. */
  nodeLost(node: number): void {
    this.#lost.add(node)
  }

  /** Records that a node has acknowledged its changes up to `nodeRun.acknowledged`. */
  committed(node: number, nodeRun: NodeRun): void {
    if (this.#lost.has(node)) return
    for (const write of this.all) {
      if (write.nodeRun === nodeRun && write.change <= nodeRun.acknowledged) write.acknowledged = true
    }
  }

  /**
   * Records that a disk lost content. If this destroyed the last copy of an acknowledged write, the write is marked
   * `excused`, and no longer has to survive. Returns the number of such writes. `before` and `after` are the disk's
   * version vectors before and after the loss, and `others` are the version vectors of the other disks.
   */
  diskLost(before: StoredVectors, after: StoredVectors, others: readonly StoredVectors[]): number {
    const lost = this.all.filter(
      (write) => write.acknowledged && !write.excused && covers(before, write) && !covers(after, write),
    )
    const excused = lost.filter((write) => !others.some((reach) => covers(reach, write)))
    for (const write of excused) write.excused = true
    return excused.length
  }
}

function covers(reach: StoredVectors, { space, dot }: TrackedWrite): boolean {
  return (reach.get(space.id)?.get(dot.origin) ?? 0) >= dot.seq
}
