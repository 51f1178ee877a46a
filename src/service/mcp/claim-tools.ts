/**
 * The tools with which an agent claims files, or any other keys.
 *
 * A claim is held under the agent's name and a digest of its session. Copies of one agent therefore exclude each other,
 * and the entry itself says whether a claim is the caller's. Neither the model nor the node has to remember a fence.
 * Only the digest decides that, because a framework that starts `skein mcp` for each call gets a new name each time.
 */
import { hash } from 'node:crypto'
import { posix } from 'node:path'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { integer, invalid, listOf, object, string } from '../../base/schema.ts'
import type { ClaimState } from '../../crdt/types/claim.ts'
import { AdvisedError, defaultToolSpace, tool, unlessNotFound, type Tool, type ToolContext } from './tool.ts'

/** As long as the lease of a task over MCP. */
const defaultMinutes = 10
/** Bounds how long the claims of a lost agent block the others. */
const maxMinutes = 120
const maxKeysPerCall = 100
/** Keeps a listing below the size limit of a tool result. */
const maxListedClaims = 200
/** How often a call runs if its claims change between its read and its write. */
const maxRuns = 3

const sessionHint = 'If you have not passed the `session` that claim_keys returned, call again with it.'

const keyList = { ...listOf(string), minItems: 1, maxItems: maxKeysPerCall }
const duration = { ...integer, minimum: 1, maximum: maxMinutes }

interface KeyedClaim extends ClaimState {
  readonly key: string
}

export const claimTools: readonly Tool[] = [
  tool({
    name: 'claim_keys',
    access: 'add',
    session: 'optional',
    description: `Claim files or other keys before you work on them. You get all, or none if another agent holds one. Claims expire after \`minutes\` (${defaultMinutes}).`,
    input: object({
      keys: {
        ...keyList,
        description: 'Paths from the root of the repository, such as src/pay.ts. A folder does not cover its files',
      },
      'minutes?': duration,
      'space?': { ...string, description: 'Omit unless told: claims in different spaces do not exclude each other' },
    }),
    async run(context, { keys, minutes = defaultMinutes, space = defaultToolSpace }) {
      const owner = await ownerName(context)
      return withClaims(context, space, keys, async (claims) => {
        try {
          const expiry = await holdAll(context, space, owner, claims, minutes)
          return { claimed: keysOf(claims), holder: owner, ...expiry, session: context.session }
        } catch (error) {
          // The node judges whether a claim has expired, but its rejection names no key, and only one holder.
          const taken = splitByOwner(claims, owner).others.filter(isHeld)
          const isRefusal = error instanceof SkeinError && error.code === 'claim_held'
          throw isRefusal && taken.length > 0 ? heldByOthers(taken) : error
        }
      })
    },
  }),
  tool({
    name: 'renew_claims',
    access: 'add',
    session: 'required',
    description: `Keep your claims for at least \`minutes\` (${defaultMinutes}) from now. Fails if you have lost one.`,
    // `keys` has no default. Renewing whatever the agent still holds would succeed although it has lost a claim.
    input: object({ keys: keyList, 'minutes?': duration, 'space?': string }),
    async run(context, { keys, minutes = defaultMinutes, space = defaultToolSpace }) {
      const owner = await ownerName(context)
      return withClaims(context, space, keys, async (claims) => {
        const { own, others } = splitByOwner(claims, owner)
        const expiry = own.length > 0 && (await holdAll(context, space, owner, own, minutes))
        const result = { renewed: keysOf(own), ...expiry }
        if (others.length === 0) return result
        throw new AdvisedError(
          'stale_fence',
          `You do not hold all of these claims: ${others.map(claimText).join('; ')}.`,
          `${sessionHint} Otherwise, stop working on the keys in \`lost\`. Claim them again, then read them again: another agent may have changed them.`,
          { lost: keysOf(others), ...result },
        )
      })
    },
  }),
  tool({
    name: 'release_claims',
    access: 'add',
    session: 'required',
    description: 'Release your claims when you are done. Without `keys`, all of them.',
    input: object({ 'keys?': keyList, 'space?': string }),
    async run(context, { keys, space = defaultToolSpace }) {
      const owner = await ownerName(context)
      const release = async (claims: readonly KeyedClaim[]): Promise<object> => {
        const { own, others } = splitByOwner(claims, owner)
        const operations = own.map(({ key, fence, holder }) => ({
          key,
          type: 'claim',
          op: 'release',
          fence,
          owner: holder,
        }))
        for (let at = 0; at < operations.length; at += maxKeysPerCall)
          await context.write('transact', { space, operations: operations.slice(at, at + maxKeysPerCall) })
        return {
          released: keysOf(own),
          ...(others.length > 0 && { notYours: others.map(claimText) }),
          ...(own.length === 0 && { note: `Nothing was released. ${sessionHint}` }),
        }
      }
      if (keys !== undefined) return withClaims(context, space, keys, release)
      const own: string[] = []
      for await (const claim of scanClaims(context, space, '')) if (isOwn(claim, owner)) own.push(claim.key)
      return withClaims(context, space, own, release)
    },
  }),
  tool({
    name: 'list_claims',
    access: 'read',
    session: 'optional',
    description: 'List who holds which keys, and until when.',
    input: object({ 'prefix?': { ...string, description: 'Of the keys' }, 'space?': string }),
    async run(context, { prefix = '', space = defaultToolSpace }) {
      const owner = await ownerName(context)
      const claims: object[] = []
      for await (const claim of scanClaims(context, space, normalizePath('prefix', prefix))) {
        if (!isHeld(claim)) continue
        if (claims.length === maxListedClaims) return { claims, note: 'There are more. Pass a longer prefix.' }
        claims.push({ ...describeClaim(claim), ...(isOwn(claim, owner) && { isYours: true }) })
      }
      return { claims }
    },
  }),
]

/** Other agents see only a digest of the session, so a model cannot take their claims by copying from a listing. */
async function ownerName(context: ToolContext): Promise<string> {
  const { agent = context.agent ?? 'mcp' } = await context.read('me', {})
  return `${agent}#${hash('sha256', context.session, 'hex').slice(0, 8)}`
}

/** Reports whether a claim was acquired in the session of `owner`, under any name. */
function isOwn({ holder }: Pick<ClaimState, 'holder'>, owner: string): boolean {
  return holder?.endsWith(owner.slice(owner.lastIndexOf('#'))) === true
}

/** Gives the spellings of one path one form. A URL is no path, and stays as it is. */
function normalizePath(argument: string, path: string): string {
  if (/^https?:\/\//.test(path)) return path
  const normal = posix.normalize(path.replaceAll('\\', '/'))
  // Each agent may have its own checkout, so two absolute paths of one file would not exclude each other.
  if (/^(?:~|\.\.|file:|[a-z]:)?\//i.test(normal))
    throw invalid(argument, `must be relative to the root of the repository, such as src/pay.ts, but got ${path}`)
  return normal === '.' || normal === './' ? '' : normal
}

function claimKey(path: string): string {
  const key = normalizePath('keys', path)
  if (key !== '' && !key.endsWith('/') && !key.includes('*')) return key
  throw invalid('keys', `must name each file: a claim of "${path}" would not cover the files that it stands for`)
}

/** Reads the claims and passes them to `write`. If the node rejects that because one has changed, starts again. */
async function withClaims<T>(
  context: ToolContext,
  space: string,
  paths: readonly string[],
  write: (claims: readonly KeyedClaim[]) => Promise<T>,
): Promise<T> {
  const keys = [...new Set(paths.map(claimKey))]
  for (let run = 1; ; run++) {
    try {
      return await write(await Promise.all(keys.map((key) => readClaim(context, space, key))))
    } catch (error) {
      const hasChanged = error instanceof SkeinError && ['claim_held', 'stale_fence'].includes(error.code)
      if (!hasChanged || run === maxRuns) throw error
    }
  }
}

async function readClaim(context: ToolContext, space: string, key: string): Promise<KeyedClaim> {
  const entry = await unlessNotFound(context.read('get', { space, key }))
  if (entry === undefined) return { key, holder: null, fence: 0, until: 0 }
  if (entry.type === 'claim') return { key, ...(entry.value as ClaimState) }
  const action = `To guard that entry, claim lock/${key}. If it only imitates a claim, delete it.`
  throw new AdvisedError('type_mismatch', `${key} is a ${entry.type}, and cannot also be a claim.`, action, { key })
}

/** Yields the claims under a prefix that the caller may read, including expired and released ones. */
async function* scanClaims(context: ToolContext, space: string, within: string): AsyncGenerator<KeyedClaim> {
  for (const prefix of await readablePrefixes(context, context.spaceOf(space), within)) {
    let cursor: string | undefined
    do {
      const range = { space, prefix, limit: limits.pageItems, ...(cursor !== undefined && { cursor }) }
      const page = await unlessNotFound(context.read('list', range))
      for (const { key, type, value } of page?.entries ?? [])
        if (type === 'claim') yield { key, ...(value as ClaimState) }
      cursor = page?.cursor
    } while (cursor !== undefined)
  }
}

/** Narrows a prefix to the parts that a token covers. If there are none, it stays, so that the node says why. */
async function readablePrefixes(context: ToolContext, space: string, within: string): Promise<readonly string[]> {
  const { grants } = await context.read('me', {})
  const parts = grants
    .filter((grant) => [space, '*'].includes(grant.space) && grant.permissions.includes('read') && grant.isKey !== true)
    .map(({ prefix }) => (within.startsWith(prefix) ? within : prefix))
    .filter((prefix) => prefix.startsWith(within))
  const widest = parts.filter((part) => !parts.some((other) => other !== part && part.startsWith(other)))
  return widest.length === 0 ? [within] : [...new Set(widest)]
}

/** Renews the owner's claims and acquires the others, in one transaction. It shortens none. Returns the first expiry. */
async function holdAll(
  context: ToolContext,
  space: string,
  owner: string,
  claims: readonly KeyedClaim[],
  minutes: number,
): Promise<Expiry> {
  const lease = { type: 'claim', owner, ttlMs: minutes * 60_000 }
  const operations = claims.map(({ key, holder, fence, until }) =>
    isOwn({ holder }, owner)
      ? {
          key,
          op: 'renew',
          fence,
          ...lease,
          owner: holder,
          ttlMs: Math.max(lease.ttlMs, Math.floor(until - Date.now())),
        }
      : { key, op: 'acquire', ...lease },
  )
  const { results } = await context.write('transact', { space, operations })
  return expiryOf((results as readonly ClaimState[]).reduce((a, b) => (b.until < a.until ? b : a)))
}

function heldByOthers(taken: readonly KeyedClaim[]): AdvisedError {
  return new AdvisedError(
    'claim_held',
    `Nothing was claimed: ${taken.map(claimText).join('; ')}.`,
    'Do not work on these keys. Do other work, or try again later: the holder may release them early. If you wait, release your own claims first.',
    { held: taken.map(describeClaim) },
  )
}

function splitByOwner(claims: readonly KeyedClaim[], owner: string): Record<'own' | 'others', readonly KeyedClaim[]> {
  return {
    own: claims.filter((claim) => isOwn(claim, owner)),
    others: claims.filter((claim) => !isOwn(claim, owner)),
  }
}

function keysOf(claims: readonly KeyedClaim[]): readonly string[] {
  return claims.map(({ key }) => key)
}

function isHeld({ holder, until }: ClaimState): boolean {
  return holder !== null && until >= Date.now()
}

interface Expiry {
  readonly until: string
  /** A model does not know the time. */
  readonly secondsLeft: number
}

function expiryOf({ until }: ClaimState): Expiry {
  // A library can acquire a claim for longer than a date can express.
  const date = new Date(until).toJSON() as string | null
  return { until: date ?? 'further notice', secondsLeft: Math.ceil((until - Date.now()) / 1000) }
}

function describeClaim(claim: KeyedClaim): object {
  return { key: claim.key, holder: claim.holder, ...expiryOf(claim) }
}

function claimText(claim: KeyedClaim): string {
  const { key, holder } = claim
  return isHeld(claim) ? `${key} is held by ${holder} until ${expiryOf(claim).until}` : `${key} is free`
}
