/**
 * The commands that the benchmark sends to the processes of a fleet, and their responses. They use IPC, and are never
 * sent while a write is in flight.
 */
import type { HistogramData } from '../../packages/cli/bench/histogram.ts'
import type { Address, HubPlace, Place, NodeStats } from './system.ts'

/** Writes on a fixed schedule, independent of the progress of earlier writes. */
export interface Pace {
  readonly kind: 'pace'
  readonly phase: number
  readonly firstUs: number
  readonly periodUs: number
  readonly count: number
  readonly keys: Keys
  readonly valueBytes: number
  /** Writes on time to the microsecond, without a timer's slack. See clock.ts. */
  readonly exactly: boolean
  /** Reports each acknowledgement at once, because the process may be killed. */
  readonly reportsAcks?: boolean
  /** Writes fields of the JSON document instead of entries: each writer has an object with its keys. */
  readonly isJson?: boolean
}

/** Writes as fast as the system accepts, with a limit on unacknowledged writes. */
export interface Burst {
  readonly kind: 'burst'
  readonly phase: number
  readonly count: number
  readonly keys: Keys
  readonly valueBytes: number
  readonly window: number
  readonly startUs: number
  /** Counted from the start. A process that will clearly need far longer gives up at once. */
  readonly withinMs: number
}

/** `own`: each writer cycles through this many keys of its own. `shared`: all writers use the same keys. */
export interface Keys {
  readonly of: 'own' | 'shared'
  readonly name: string
  readonly count: number
}

export interface Written {
  readonly written: number
  /** The number of rejected writes, and the first error message. */
  readonly rejected: number
  readonly reason: string
  readonly startedUs: number
  /** When the last write was acknowledged. */
  readonly acknowledgedUs: number
  /** From the call to the acknowledgement, in microseconds. */
  readonly acknowledging: HistogramData
}

/** The changes of other nodes that arrived in one phase. */
export interface Arrived {
  readonly count: number
  /** Counted from the time when the write was due. */
  readonly lag: HistogramData
  /** Counted from the time when the write was made. */
  readonly service: HistogramData
  readonly firstUs: number
  readonly lastUs: number
  /** For each tenth of a second: how many changes arrived, and the longest lag in microseconds. */
  readonly timeline: readonly (readonly [tenth: number, count: number, maxUs: number])[]
}

export interface Wire {
  readonly sentBytes: number
  readonly receivedBytes: number
}

/** Maps each command to its arguments and response. */
export interface Commands {
  readonly openHub: {
    readonly command: { readonly system: string; readonly place: HubPlace }
    readonly response: HubOpened
  }
  readonly open: { readonly command: { readonly system: string; readonly place: Place }; readonly response: Opened }
  readonly ready: { readonly command: object; readonly response: { readonly isReady: boolean } }
  readonly write: { readonly command: Pace | Burst; readonly response: Written }
  readonly arrived: {
    /** With `forgets`, the process discards the phase's data after responding. */
    readonly command: { readonly phase: number; readonly forgets?: boolean }
    readonly response: Arrived
  }
  readonly count: { readonly command: object; readonly response: { readonly count: number } }
  /** Responds once this many entries are readable on the node, or on timeout. */
  readonly until: {
    readonly command: { readonly count: number; readonly untilUs: number }
    readonly response: { readonly count: number; readonly atUs: number }
  }
  /** One hash over the values of these keys, and how many of the keys exist. */
  readonly digest: {
    readonly command: { readonly keys: readonly string[] }
    readonly response: { readonly digest: string; readonly found: number }
  }
  /** From now on, arriving fields of the JSON document are counted. */
  readonly follow: { readonly command: object; readonly response: object }
  /** Types this many edits of the generated session, as fast as possible. */
  readonly type: {
    readonly command: { readonly count: number; readonly startUs: number }
    readonly response: object
  }
  readonly text: { readonly command: object; readonly response: { readonly digest: string; readonly length: number } }
  readonly wire: { readonly command: object; readonly response: Wire }
  readonly stats: { readonly command: object; readonly response: { readonly stats: NodeStats | undefined } }
  /** The sequence number of the write that each key shows, or -1 if the key is missing. */
  readonly shown: {
    readonly command: { readonly keys: readonly string[] }
    readonly response: { readonly seqs: readonly number[] }
  }
  readonly close: { readonly command: object; readonly response: object }
}

export interface Opened {
  readonly tookUs: number
  readonly pids: readonly number[]
}

export interface HubOpened {
  readonly pids: readonly number[]
  readonly isElsewhere: boolean
  readonly replicas: readonly Address[]
}

export type CommandName = keyof Commands

export interface Envelope {
  readonly id: number
  readonly name: CommandName
  readonly command: unknown
}

/** An unsolicited notification that this write was acknowledged. */
export interface Note {
  readonly acknowledged: number
}

export interface Reply {
  readonly id: number
  readonly response?: unknown
  readonly failed?: string
}
