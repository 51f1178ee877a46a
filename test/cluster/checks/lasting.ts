/** Checks the logs, documents and tasks that last for a whole endurance run. */
import { byKey, isDue, isOk, mayBeDone, of, type Anomaly, type Count, type Operation } from './operations.ts'

/** Of the untrue items in one read. */
const maxEvidence = 5

/**
 * A read shows an item once if its insertion is due, unless a writer who had seen it has deleted it. It shows none whose
 * insertion was rejected or whose deletion is due, and none twice.
 */
export function items(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  const writes = byKey(of(operations, 'append', 'edit'))
  for (const read of of(operations, 'read-items').filter(isOk)) {
    const { key } = read.work
    const insertions = new Map<string, Operation>()
    const deletions = new Map<string, Operation>()
    for (const op of (writes.get(key) ?? []).filter((each) => mayBeDone(each) && each.ms <= read.endMs)) {
      const { inserts, deletes } = op.work.f === 'append' ? { inserts: op.work.item, deletes: undefined } : op.work
      if (inserts !== undefined) insertions.set(inserts, op)
      if (deletes !== undefined) deletions.set(deletes, op)
    }
    const copies = Map.groupBy(read.result.elements ?? [], (item) => item)
    const untrue = [...new Set([...insertions.keys(), ...copies.keys()])].filter((item) => {
      const [insertion, deletion] = [insertions.get(item), deletions.get(item)]
      const isRequired = insertion !== undefined && isDue(insertion, read) && deletion === undefined
      const isAllowed = insertion !== undefined && (deletion === undefined || !isDue(deletion, read))
      const { length } = copies.get(item) ?? []
      return length < Number(isRequired) || length > Number(isAllowed)
    })
    if (untrue.length === 0) continue
    const shown = untrue.slice(0, maxEvidence)
    const counts = shown.map((item) => `${item} ${copies.get(item)?.length ?? 0} times`).join(', ')
    const message = `${key} on node ${read.node} is wrong in ${untrue.length} items: it has ${counts}`
    const evidence = shown.flatMap((item) => [insertions.get(item) ?? [], deletions.get(item) ?? []].flat())
    found.push({ check: 'items', message, evidence: [...evidence, read] })
  }
  return found
}

/** A task may run several times, or never if it is escalated. Only a final read must show it as ended. */
export function tasks(operations: readonly Operation[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  const runs = byKey(of(operations, 'run-task'))
  for (const attempts of runs.values()) if (attempts.length > 1) count('tasks that ran several times')
  for (const read of of(operations, 'read-tasks').filter(isOk)) {
    for (const add of of(operations, 'add-task')) {
      const { key } = add.work
      const attempts = runs.get(key) ?? []
      const task = read.result.tasks?.[key]
      const report = (what: string): void => {
        const message = `task ${key} on node ${read.node} ${what}`
        found.push({ check: 'task', message, evidence: [add, ...attempts, read] })
      }
      if (task === undefined) {
        if (isDue(add, read)) report('is missing')
      } else if (!mayBeDone(add)) report('exists, although it was rejected')
      else if (task.state === 'done') {
        if (!attempts.some(({ work }) => work.result === task.result))
          report(`has the result ${JSON.stringify(task.result)}, which no worker reported`)
      } else if (read.final === true && task.state === 'escalated') count('tasks that a node shows as escalated')
      else if (read.final === true) report(`ends as ${task.state}`)
    }
  }
  return found
}
