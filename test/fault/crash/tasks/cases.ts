/** Every combination of a kind of provider, its faults, and the step after which the process is killed. */

/** In the order of the protocol: see docs/guide/once.md. */
export const steps = ['added', 'begun', 'confirmed', 'looked', 'sent', 'answered', 'ended'] as const
export type Step = (typeof steps)[number]

export const faults = {
  none: 'does what it should',
  hangs: 'never answers the first call of a process',
  fails: 'answers 500 after it has acted, to the first call of a process',
  refuses: 'refuses the first call, and repeats that under the same key',
  accepts: 'accepts the first call, and has a receipt later',
  late: 'shows new things late, but within `findAfterMs`',
  empty: 'shows nothing for a while',
  denies: 'always says that it has nothing',
  invents: 'answers the first call with a receipt of something that it did not do',
  forgets: 'does not recognise a key again',
} as const
export type Fault = keyof typeof faults

/** With these the provider does not keep what the program has declared. */
export const lies: readonly Fault[] = ['denies', 'invents', 'forgets']

/** The same node, or another one. `cut`: it has heard nothing of the attempts, because the network was cut before them. */
export const followers = ['same', 'other', 'cut'] as const
export type Follower = (typeof followers)[number]

export interface Kind {
  readonly keyForMs?: number
  readonly canFind?: boolean
  readonly faults: readonly Fault[]
}

/** Things show after this time at the latest. */
export const findAfterMs = 800

const ofAll: readonly Fault[] = ['none', 'hangs', 'fails', 'refuses', 'accepts', 'invents']
const ofFind: readonly Fault[] = [...ofAll, 'late', 'empty', 'denies']

export type KindName = 'keys' | 'brief' | 'find' | 'neither'

export const kinds: Readonly<Record<KindName, Kind>> = {
  keys: { keyForMs: 86_400_000, faults: [...ofAll, 'forgets'] },
  /** Its keys are often too old when the next attempt begins. */
  brief: { keyForMs: 4_000, faults: ['none', 'fails'] },
  find: { canFind: true, faults: ofFind },
  neither: { faults: ofAll },
}

export interface Case {
  /** The task: `<kind>-<step>/<fault>`. */
  readonly id: string
  readonly kind: KindName
  readonly fault: Fault
  /**
   * `struck`: the process dies by the first instruction of the call, when the attempt has just begun. `apart`: nobody is killed. Two nodes
   * that cannot reach each other do the task at the same time.
   */
  readonly step: Step | 'struck' | 'apart'
}

function casesAt(step: Case['step']): readonly Case[] {
  return (Object.keys(kinds) as KindName[])
    .filter((kind) => step !== 'looked' || kinds[kind].canFind === true)
    .flatMap((kind) => kinds[kind].faults.map((fault) => ({ id: `${kind}-${step}/${fault}`, kind, fault, step })))
}

export const killed: readonly Case[] = steps.flatMap(casesAt)
/** Each process dies by this one. */
export const struck: Case = { id: 'neither-struck/none', kind: 'neither', fault: 'none', step: 'struck' }
export const apart: readonly Case[] = casesAt('apart')
