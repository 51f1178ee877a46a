/**
 * A scenario of the convergence benchmark is data, together with its goals. Goals change only with an issue that
 * gives the reason.
 */
import type { Contestant } from './contestant.ts'
import type { MetricName, Sample } from './sample.ts'

/** One write at a time, with the nodes writing round-robin. */
export interface LagRun {
  readonly kind: 'lag'
  readonly nodes: number
  /** Writes per second of all nodes together. */
  readonly rate: number
  readonly valueBytes: number
  /** Warm-up phases, which let V8 compile the hot code. A contestant that lags after one phase skips the next. */
  readonly warming: readonly { readonly writes: number; readonly rate: number }[]
  readonly slices: number
  readonly sliceWrites: number
  /**
   * All fleets run concurrently and are interleaved slice by slice, instead of running sequentially. This needs enough
   * memory.
   */
  readonly isTogether: boolean
  /** The properties of every link, which a shaper produces. */
  readonly link?: { readonly delayMs: number; readonly jitterMs: number; readonly loss: number }
}

/** First at the maximum rate, then at shares of it. */
export interface LoadRun {
  readonly kind: 'load'
  readonly nodes: number
  readonly valueBytes: number
  readonly probe: number
  readonly shares: readonly number[]
  readonly seconds: number
}

/** All nodes write as fast as they can, until every node has every write. */
export interface BurstRun {
  readonly kind: 'burst'
  readonly nodes: number
  readonly valueBytes: number
  /** Writes per node before the measurement. */
  readonly warming: number
  /** Writes per node. */
  readonly count: number
  readonly keys: 'distinct' | 'one'
}

/** One node is partitioned while the others write. */
export interface MissedRun {
  readonly kind: 'missed'
  readonly valueBytes: number
  readonly warming: number
  readonly count: number
}

/** Two nodes with much state and a few differences, then a third node without any state. */
export interface BulkRun {
  readonly kind: 'bulk'
  readonly valueBytes: number
  readonly entries: number
  readonly differing: number
  /** How often the nodes are partitioned and reconnected, each time first with new differences and then without. */
  readonly relinks: number
}

/** Two halves are separated under load. */
export interface PartitionRun {
  readonly kind: 'partition'
  readonly nodes: number
  readonly valueBytes: number
  readonly rate: number
  readonly beforeSeconds: number
  readonly cutSeconds: number
}

/** The links of one node have too little bandwidth for the writes. */
export interface SlowRun {
  readonly kind: 'slow'
  readonly nodes: number
  readonly valueBytes: number
  /** Writes per node before the measurement. */
  readonly warming: number
  readonly rate: number
  /** For each of three periods: before, while and after the node is slow. */
  readonly seconds: number
  /** For all links of the slow node together. */
  readonly bytesPerSecond: number
}

/** A node is killed under load and restarted. */
export interface CrashRun {
  readonly kind: 'crash'
  readonly nodes: number
  readonly valueBytes: number
  readonly rate: number
  readonly beforeSeconds: number
  readonly downSeconds: number
  readonly afterSeconds: number
}

/** One node types a text, and the others read it. Then all set fields of one JSON document. */
export interface DocumentsRun {
  readonly kind: 'documents'
  readonly nodes: number
  readonly valueBytes: number
  /** Edits of the text, taken from the start of the generated session. */
  readonly count: number
  /** Edits of the JSON document, and their rate per second. */
  readonly writes: number
  readonly rate: number
}

export type Run = LagRun | LoadRun | BurstRun | MissedRun | BulkRun | PartitionRun | SlowRun | CrashRun | DocumentsRun

export interface Setting<Of extends Run = Run> {
  readonly label: string
  readonly run: Of
  readonly rounds: number
  /** The limit for any single wait. If it is exceeded, the report says so. */
  readonly withinSeconds: number
  /**
   * The time that one system needs for all rounds on two idle cores, for the estimate at the start. Runs print it at
   * their end.
   */
  readonly seconds: number
  /** Why this setting leaves out a system of the scenario. Undefined if it does not. */
  readonly excludes?: (contestant: Contestant) => string | undefined
  /** Only contestants that completed an earlier setting, and well enough, run. The others would hit the time limit. */
  readonly after?: {
    readonly setting: string
    readonly min?: { readonly metric: MetricName; readonly value: number }
  }
  /** The letter of another scenario that the same runs measure. A failure counts for both. */
  readonly also?: string
}

/** A limit for a figure of one system, relative to others in the same setting. Without a limit, it is a reference line. */
export interface Goal {
  readonly setting: string
  readonly metric: MetricName
  readonly of: string
  /** The reference: the best measured system among these ids or kinds. Without it, the figure itself is judged. */
  readonly over?: { readonly ids?: readonly string[]; readonly kinds?: readonly string[]; readonly description: string }
  readonly atMost?: number
  readonly atLeast?: number
}

export interface Scenario {
  readonly letter: string
  readonly name: string
  /** The scenario's question for the summary table, and the metric that answers it. */
  readonly asks: string
  readonly answer: MetricName
  /** Describes the scenario and its measurement for readers of the report. */
  readonly measures: string
  /** The main figures. */
  readonly shows: readonly MetricName[]
  readonly settings: { readonly full: readonly Setting[]; readonly quick: readonly Setting[] }
  /** Why the scenario leaves out a system. Undefined if it does not. */
  readonly excludes: (contestant: Contestant) => string | undefined
  readonly goals: readonly Goal[]
}

/** The result of a run for one contestant: a sample without its identification. */
export interface Result extends Omit<Sample, 'scenario' | 'setting' | 'system' | 'round'> {
  /** Present if one run measures two scenarios or several settings. */
  readonly scenario?: string
  readonly setting?: string
}

export interface RunContext<Of extends Run = Run> {
  readonly contestant: Contestant
  readonly run: Of
  readonly withinMs: number
  readonly round: number
  readonly progress: (text: string) => void
}
