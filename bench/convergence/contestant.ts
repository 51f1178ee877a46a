/** A system in one of its variants: one row of a table. */
import type { System, Variant } from './system.ts'
import { loadSystem, systemFiles } from './systems.ts'

export interface Contestant {
  /** `skein os`, `raw ws`. */
  readonly id: string
  /** The name of the adapter file. */
  readonly file: string
  readonly system: System
  readonly variant: Variant
}

export interface Absent {
  readonly id: string
  readonly reason: string
}

export async function contestants(): Promise<{ readonly present: Contestant[]; readonly absent: Absent[] }> {
  const present: Contestant[] = []
  const absent: Absent[] = []
  for (const file of systemFiles) {
    const system = await loadSystem(file)
    const reason = await system.available?.()
    for (const variant of system.variants) {
      const id = `${system.name} ${variant.name}`.trim()
      if (reason === undefined) present.push({ id, file, system, variant })
      else absent.push({ id, reason })
    }
  }
  return { present, absent }
}
