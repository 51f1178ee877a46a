/** What the log says about a task that the agent has written, and that its record no longer shows. */
import { pathOf, type Path } from '../crdt/cell-model-and-merge.ts'
import type { CellWrite } from '../crdt/delta.ts'
import type { Role } from './undo-agent.ts'

export const inputPath: Path = pathOf(['input'])
export const decisionPath: Path = pathOf(['decision'])

export class TaskHistory {
  #isAdded = false
  #isCancelledByUndo = false
  #hasInputOfOthers = false
  /** Another agent has added or retried the task after an undo had cancelled it. */
  isRevived = false

  /** The task is the request of the agent alone: no other has added it concurrently, or has revived it. */
  get isOwn(): boolean {
    return this.#isAdded && !this.#hasInputOfOthers && !this.isRevived
  }

  /** Takes the writes of one delta to the task's record, in the order of the log. */
  add(role: Role, writes: readonly CellWrite[]): void {
    const written = (path: Path): CellWrite | undefined =>
      writes.find((write) => write.path === path && write.value !== undefined)
    const [input, decision] = [written(inputPath), written(decisionPath)]
    if (role === 'damage') this.#isAdded ||= input?.supersedes.length === 0
    if (role === 'other') {
      this.#hasInputOfOthers ||= input !== undefined
      this.isRevived ||= decision !== undefined && this.#isCancelledByUndo
    }
    if (decision !== undefined) this.#isCancelledByUndo = role === 'repair'
  }
}
