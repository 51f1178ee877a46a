/** Checks that no acknowledged write to a shared set or counter is lost. */
import { byKey, isDue, isOk, mayBeDone, of, type Anomaly, type Operation } from './operations.ts'

export function sets(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  const adds = byKey(of(operations, 'add'))
  for (const [key, reads] of byKey(of(operations, 'read-set').filter(isOk))) {
    const added = new Map((adds.get(key) ?? []).map((op) => [op.work.element, op]))
    for (const read of reads) {
      const elements = new Set(read.result.elements)
      for (const element of elements) {
        const add = added.get(element)
        const message = `node ${read.node} shows ${element} in ${key}`
        if (add === undefined)
          found.push({ check: 'set', message: `${message}, which no client added`, evidence: [read] })
        else if (add.outcome === 'fail')
          found.push({ check: 'set', message: `${message}, whose add was rejected`, evidence: [add, read] })
        else if (add.ms > read.endMs)
          found.push({ check: 'set', message: `${message} before it was added`, evidence: [read, add] })
      }
      const lost = [...added.values()].filter((add) => isDue(add, read) && !elements.has(add.work.element))
      if (lost.length === 0) continue
      const names = lost.map(({ work }) => work.element).slice(0, 10)
      const message = `a read of ${key} on node ${read.node} lacks ${lost.length} acknowledged: ${names.join(', ')}`
      found.push({ check: 'set', message, evidence: [...lost.slice(0, 3), read] })
    }
  }
  return found
}

/** A node shows an element as long as it runs, once it has shown it. Acknowledged elements are shown forever. */
export function setReads(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  const adds = Map.groupBy(of(operations, 'add').filter(isOk), ({ work, node }) => `${work.key} ${node}`)
  const reads = of(operations, 'read-set').filter(isOk)
  for (const [name, all] of Map.groupBy(reads, ({ work, node }) => `${work.key} ${node}`)) {
    const own = adds.get(name) ?? []
    for (const sameRun of Map.groupBy(all, ({ run }) => String(run)).values()) {
      /** By element: the read that showed it, with the earliest end. */
      const shown = new Map<string, Operation>()
      const ended = [...sameRun].sort((a, b) => a.endMs - b.endMs)
      let at = 0
      for (const read of sameRun) {
        for (; (ended[at]?.endMs ?? Infinity) < read.ms; at++) {
          const before = ended[at] as Operation
          for (const element of before.result.elements ?? []) if (!shown.has(element)) shown.set(element, before)
        }
        const elements = new Set(read.result.elements)
        for (const [element, before] of shown) {
          if (elements.has(element)) continue
          const message = `node ${read.node} showed ${element} in ${read.work.key} and later did not`
          found.push({ check: 'set reads', message, evidence: [before, read] })
          break
        }
        const lost = own.find((add) => add.endMs < read.ms && !elements.has(add.work.element))
        if (lost === undefined) continue
        const message = `node ${read.node} acknowledged ${lost.work.element} in ${read.work.key} and later does not show it`
        found.push({ check: 'set reads', message, evidence: [lost, read] })
      }
    }
  }
  return found
}

export function counters(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  const adds = byKey(of(operations, 'incr').filter(mayBeDone))
  for (const [key, reads] of byKey(of(operations, 'read-counter').filter(isOk))) {
    const own = adds.get(key) ?? []
    const finals = new Set<number>()
    for (const read of reads) {
      const sum = read.result.sum ?? Number.NaN
      if (read.final === true) finals.add(sum)
      let min = 0
      let max = 0
      for (const add of own) {
        const { by } = add.work
        if (add.ms > read.endMs) continue
        // On other nodes it may not have arrived yet.
        const isPresent = isDue(add, read) || (isOk(add) && add.node === read.node && add.endMs < read.ms)
        min += isPresent ? by : Math.min(0, by)
        max += isPresent ? by : Math.max(0, by)
      }
      if (sum >= min && sum <= max) continue
      const message = `node ${read.node} counts ${sum} in ${key}; expected ${min} to ${max}`
      found.push({ check: 'counter', message, evidence: [read] })
    }
    if (finals.size > 1) {
      const evidence = reads.filter(({ final }) => final === true)
      found.push({ check: 'counter', message: `at the end nodes count ${[...finals].join(', ')} in ${key}`, evidence })
    }
  }
  return found
}
