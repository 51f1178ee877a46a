/** The external endpoints of conflicts, and what they are sent and respond. */
import type { Choice } from '../record/choice.ts'
import type { Conflict } from '../resolve/evidence.ts'
import type { NotificationRate } from '../resolve/notification-queue.ts'
import type { ConflictCapabilities } from '../resolve/conflict-jobs.ts'
import type { JobOutcome } from '../record/job-status.ts'
import type { CandidatePair } from '../meaning/candidate-pairs.ts'
import type { Passage } from '../meaning/passage.ts'
import type { ChatModelOptions } from './chat-model.ts'
import type { ConflictView } from './conflicts-api.ts'
import type { CallLimits } from '../../egress/retrying-caller.ts'
import type { Endpoint } from '../../egress/call-endpoint.ts'
import type { FactFormat } from '../meaning/facts.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeHooks } from '../../node/hooks.ts'

export interface NotificationTarget {
  readonly name: string
  readonly endpoint: Endpoint
}

export interface ChatEndpoint extends ChatModelOptions {
  readonly kind: 'chat'
}

/** A detector that a plugin provides. `hooks` are those of the node, among which the plugin finds its own. */
export type PluginDetector = (
  body: DetectorBody,
  call: { readonly hooks: readonly NodeHooks[]; readonly signal: AbortSignal },
) => Promise<DetectorResponse>

export interface PluginEndpoint {
  readonly kind: 'plugin'
  readonly detect: PluginDetector
}

export interface Endpoints {
  /**
   * The notification targets, in order of escalation. Each further target is notified if the conflict is still not
   * resolved in time.
   */
  readonly targets: readonly NotificationTarget[]
  readonly resolvers: ReadonlyMap<string, Endpoint | ChatEndpoint>
  readonly detectors: ReadonlyMap<string, Endpoint | ChatEndpoint | PluginEndpoint>
  /** The facts that the detectors compare, if a plugin has any. */
  readonly facts?: FactSource | undefined
  readonly actions: ReadonlyMap<string, Endpoint>
  readonly limits?: Partial<CallLimits>
  readonly consoleUrl?: string
  readonly notificationRate?: NotificationRate
}

export function capabilitiesOf({ targets, resolvers, detectors, facts, actions }: Endpoints): ConflictCapabilities {
  return {
    targets: targets.length,
    resolvers: new Set(resolvers.keys()),
    detectors: new Set(detectors.keys()),
    facts,
    actions: new Set(actions.keys()),
  }
}

export interface JobReport {
  readonly kind: 'notify' | 'resolve' | 'detect' | 'compensate'
  /** The name of the target, resolver, detector or action. */
  readonly name: string
  readonly outcome: JobOutcome['kind'] | 'proposed'
  /** The number of conflicts that the job covered. */
  readonly count: number
  readonly seconds: number
  readonly error?: string
}

/**
 * The notification sent to a target: one conflict with all its evidence, or summaries. A conflict is summarized if it
 * is one of a burst, or if its evidence is too large.
 */
export type NotificationBody = {
  readonly target: string
  readonly level: number
  readonly dedupKey: string
  /** A chat message describing the event. Slack and Mattermost display it, and reject a notification without it. */
  readonly text: string
  /** A link to the console page on which the conflict can be decided. Set only if the node knows the console's URL. */
  readonly url?: string
} & (
  | { readonly event: 'conflict'; readonly conflict: ConflictView }
  | { readonly event: 'conflicts'; readonly count: number; readonly conflicts: readonly ConflictSummary[] }
)

export interface ConflictSummary extends Pick<
  Conflict,
  'space' | 'id' | 'rule' | 'group' | 'description' | 'severity' | 'keys' | 'duplicateRisk' | 'dueAt'
> {
  /** How many further keys the conflict has, if they are too many to list. */
  readonly omittedKeys?: number
}

/** The request to a resolver, which responds with a choice and its confidence. */
export interface ResolverBody {
  readonly event: 'resolve'
  readonly resolver: string
  /** Includes values too long for a listing, if the entries or the log still have them. */
  readonly conflict: ConflictView
  /** The passages of texts that the sides edited. */
  readonly passages: readonly Passage[]
}

/** The request to a detector: do these two statements contradict each other? */
export interface DetectorBody extends Pick<CandidatePair, 'sides' | 'merged'> {
  readonly event: 'detect'
  readonly detector: string
  readonly space: string
  readonly rule: string
}

export interface DetectorResponse {
  /** From 0 (compatible) to 1 (contradictory). */
  readonly score: number
  readonly model?: string
  readonly reason?: string
}

export interface ResolverResponse {
  readonly choice: Choice
  readonly confidence?: number
  readonly reason?: string
}

/** The request to a compensating action. The action must be idempotent per `key`, since it may be called repeatedly. */
export interface ActionBody {
  readonly event: 'compensate'
  readonly action: string
  readonly key: string
  readonly conflict: ConflictView
}

/** Truncates untrusted text. A split surrogate pair could not be stored, so it is replaced. */
export function truncateText(text: string, maxLength: number): string {
  return text.slice(0, maxLength).toWellFormed()
}

declare module '../../node/plugin.ts' {
  interface NodePlugin {
    /**
     * Loads the plugin's facts, which a detector compares with each other. Called only if the node has a detector, and
     * only for the first plugin that has facts.
     */
    readonly loadFacts?: () => Promise<FactSource>
    /** Detectors by name. They come after those of the option `conflicts.detectors`. */
    readonly detectors?: Readonly<Record<string, PluginDetector>>
  }
}

export interface NeighbourQuery {
  /** The hooks of the node, among which the plugin finds its own. */
  readonly hooks: readonly NodeHooks[]
  readonly space: Space
  readonly key: string
  readonly limit: number
  /** Reports whether the rule applies to a key. Other facts must not be returned. */
  readonly isCompared: (key: string) => boolean
}

/** The facts of a plugin, which a detector compares with their nearest neighbours. */
export interface FactSource extends FactFormat {
  /**
   * Returns the keys of the other facts that are most likely to be about the same matter as this one, or undefined if
   * the search is not ready and the caller should ask again.
   */
  neighbours(query: NeighbourQuery): Promise<readonly string[] | undefined>
}
