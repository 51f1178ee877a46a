/** Pulls images from their registries to a Docker host. */
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { RejectedError } from '@skein/worker/effect'

/** The name of Docker Hub in the file that `docker login` writes. */
const defaultRegistry = 'https://index.docker.io/v1/'
/** Minimum interval between progress reports. */
const progressIntervalMs = 1_000

/**
 * Returns the query string for `POST /images/create`. It always names a tag, because Docker would otherwise pull every
 * tag of the image.
 */
export function pullQuery(image: string): string {
  const [, name = image, tag = 'latest'] = /^(.+):([^/:@]+)$/.exec(image) ?? []
  return new URLSearchParams(image.includes('@') ? { fromImage: image } : { fromImage: name, tag }).toString()
}

/**
 * Returns the authentication header for a pull, from the credentials that `docker login` stored for the image's
 * registry.
 */
export async function registryAuthHeaders(image: string): Promise<Readonly<Record<string, string>>> {
  const [first = '', ...rest] = image.split('/')
  const registry = rest.length > 0 && /[.:]|^localhost$/.test(first) ? first : defaultRegistry
  const file = join(process.env['DOCKER_CONFIG'] ?? join(homedir(), '.docker'), 'config.json')
  const config = await readFile(file, 'utf8').catch(() => '{}')
  const { auths } = JSON.parse(config) as { readonly auths?: Readonly<Record<string, { readonly auth?: string }>> }
  const login = auths?.[registry]?.auth
  if (login === undefined) return {}
  const [, username, password] = /^([^:]*):(.*)$/s.exec(Buffer.from(login, 'base64').toString()) ?? []
  const header = JSON.stringify({ username, password, serveraddress: registry })
  return { 'x-registry-auth': Buffer.from(header).toString('base64url') }
}

interface PullEvent {
  readonly id?: string
  readonly progressDetail?: { readonly current?: number; readonly total?: number }
  readonly error?: string
  /** Set in a response that rejects the pull. */
  readonly message?: string
}

/** Reads the response stream of a pull until it completes, and reports its progress. */
export async function untilPulled(
  image: string,
  response: IncomingMessage,
  onProgress: (progress: string) => void,
): Promise<void> {
  const layers = new Map<string, { readonly current?: number; readonly total?: number }>()
  let reportedMs = 0
  const lines = createInterface({ input: response })
  const closed = once(lines, 'close')
  for await (const line of lines) {
    const { id = '', progressDetail = {}, error, message = error } = JSON.parse(line) as PullEvent
    if (message !== undefined) throw new RejectedError(`${image} cannot be pulled: ${reasonFor(message)}`)
    if (progressDetail.total === undefined) continue
    layers.set(id, progressDetail)
    if (Date.now() - reportedMs < progressIntervalMs) continue
    reportedMs = Date.now()
    const sum = (field: 'current' | 'total'): number =>
      [...layers.values()].reduce((total, layer) => total + (layer[field] ?? 0), 0)
    onProgress(`pulling ${image}: ${Math.round(sum('current') / 1e6)} of ${Math.round(sum('total') / 1e6)} MB`)
  }
  await closed
}

const reasons: readonly (readonly [RegExp, string])[] = [
  [/no space left/i, 'the disk of this host is full'],
  [
    /denied|unauthorized|authentication/i,
    'the registry does not have the image, or requires authentication: run docker login on this host',
  ],
  [/not found|manifest unknown/i, 'there is no such image'],
]

function reasonFor(message: string): string {
  const match = reasons.find(([pattern]) => pattern.test(message))
  return match === undefined ? message : `${match[1]} (${message})`
}
