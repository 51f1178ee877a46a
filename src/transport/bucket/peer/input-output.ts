/** The inputs and outputs of the `BucketPeer` state machine. */
import type { SkeinError } from '../../../base/errors.ts'
import type { Prng } from '../../../base/prng.ts'
import type { Frame } from '../../../wire/frame-types.ts'
import type { BucketResponse, BucketRequest } from './requests.ts'
import type { BucketTiming } from './timing.ts'
import type { ShortLivedMember } from './writer-name-leases.ts'

export type BucketInput =
  /** Reads the current contents of the bucket. The output `ready` follows. */
  | { readonly kind: 'open' }
  | { readonly kind: 'frames'; readonly frames: readonly Frame[] }
  /** Responses to a `requests` output. `storeMs` is the time on the object store's clock. */
  | {
      readonly kind: 'responses'
      readonly task: number
      readonly responses: readonly BucketResponse[]
      readonly storeMs: number
    }
  | { readonly kind: 'timer' }
  /**
   * The node has purged (erased) values, and the bucket must drop them too. The output `purged` follows once it has.
   */
  | { readonly kind: 'purge' }
  /** Flushes what the node has sent, then stops. */
  | { readonly kind: 'end' }

export type BucketOutput =
  | { readonly kind: 'ready' }
  | { readonly kind: 'frames'; readonly frames: readonly Frame[] }
  /** Requests to send concurrently. Their responses must be returned with the same `task`. */
  | { readonly kind: 'requests'; readonly task: number; readonly requests: readonly BucketRequest[] }
  /** An object is corrupt or foreign, and is treated as empty. */
  | { readonly kind: 'skipped'; readonly name: string; readonly reason: string }
  | { readonly kind: 'purged' }
  | { readonly kind: 'ended'; readonly error: SkeinError | undefined }

export interface BucketPeerConfig {
  /** `s3://bucket/prefix`. */
  readonly address: string
  /** 16 hexadecimal digits. */
  readonly fleet: string
  readonly random: Prng
  /**
   * Whether this member is a host, that is, a long-lived node. A host takes snapshots sooner than other members, and
   * deletes the log objects that the snapshots cover.
   */
  readonly isHost: boolean
  /** Maximum stored size of the spaces that this node replicates. */
  readonly maxBytes: number
  /** Reports whether this node replicates the named space. */
  readonly holds: (name: string) => boolean
  /**
   * The snapshots that were found to be corrupt. The set outlives this link, so that the next link to the same bucket
   * skips them too.
   */
  readonly corrupt: Set<string>
  /**
   * Set for a member whose only storage is this bucket. To avoid adding a new origin at every start, such a member
   * leases a reusable node id from the bucket, and writes under that id. The id is called a writer name; see
   * writer-name-leases.ts.
   */
  readonly member?: ShortLivedMember
  readonly timing?: Partial<BucketTiming>
}
