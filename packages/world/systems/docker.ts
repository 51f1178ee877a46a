/** Resource adapter for the containers of a Docker host. See docs/reference/systems.md. */
import type { Fields } from '../../../src/base/value.ts'
import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { urlToHttpOptions } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import { checkOptions } from '../../../src/base/options.ts'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { NotDone } from '../effect.ts'
import type { ListOptions, System } from '../system.ts'
import { registryAuthHeaders, pullQuery, untilPulled } from './docker-images.ts'
import { parseErrorBody } from './http.ts'
import { environmentOf, lastLines, parseRuntime, pickRuntimeFields, type RuntimeOptions } from './runtime.ts'

export interface DockerOptions extends RuntimeOptions {
  /** The label that holds the desired-state id, also used as the prefix of container names. `skein` by default. */
  readonly label?: string
  /**
   * Returns additional parameters for `POST /containers/create` of the Engine API. With this option, all desired fields
   * are compared. Without it, only the runtime fields are: `image`, `command`, `memory`, `cpus`, `volume` and `env`.
   */
  readonly container?: (id: string, fields: Fields) => ContainerBody
  /** `/var/run/docker.sock` by default. */
  readonly socket?: string
  /** A TCP endpoint to use instead of the socket, such as `http://127.0.0.1:2375`. */
  readonly url?: string
  /** Receives progress messages while an image is pulled, such as `pulling agent:1.4: 40 of 120 MB`. */
  readonly onProgress?: (id: string, says: string) => void
}

interface ContainerBody {
  readonly Env?: readonly string[]
  readonly Labels?: Readonly<Record<string, string>>
  readonly HostConfig?: Readonly<Record<string, unknown>>
  readonly [name: string]: unknown
}

/**
 * The Engine API version that this adapter was written for, that of Docker 25. Another is used if the engine requires
 * it.
 */
const defaultApiVersion = '1.44'
/** Docker backs off for up to a minute before restarting a container that keeps exiting. */
const maxRestartBackoffMs = 60_000

/** A container, as the Engine API describes it on inspection. */
interface Container {
  readonly Id: string
  readonly Name: string
  readonly RestartCount: number
  readonly Config: { readonly Image: string; readonly Labels: Labels | null }
  readonly HostConfig: { readonly AutoRemove?: boolean }
  readonly State: { readonly Running: boolean; readonly StartedAt: string }
}

type Labels = Readonly<Record<string, string>>

interface ListedContainer {
  readonly Id: string
  /** Each begins with a slash. */
  readonly Names: readonly string[]
  /** The image id, if the name now refers to another image. */
  readonly Image: string
  readonly State: string
  /** Human-readable, such as `Up 5 minutes (healthy)`. */
  readonly Status: string
  /** In seconds. */
  readonly Created: number
  readonly Labels: Labels
}

interface Volume {
  readonly Name: string
  readonly CreatedAt: string
  readonly Labels: Labels | null
}

const stoppedStates: readonly string[] = ['created', 'exited', 'dead', 'removing']
const quarantineInfix = '.quarantine-'

function isInQuarantine(name: string): boolean {
  return name.includes(quarantineInfix)
}

interface EngineRequest {
  readonly signal: AbortSignal
  readonly body?: object
  /** Status codes that are not treated as errors. */
  readonly but?: readonly number[]
}

type HostOptions = Pick<DockerOptions, 'label' | 'socket' | 'url'>

/** A client for the Docker Engine API. */
class Engine {
  readonly label: string
  readonly #host: object
  #version = defaultApiVersion

  constructor({ label = 'skein', socket: socketPath = '/var/run/docker.sock', url }: HostOptions) {
    this.label = label
    this.#host = url === undefined ? { socketPath } : urlToHttpOptions(new URL(url))
  }

  async send(
    method: string,
    path: string,
    { signal, body }: EngineRequest,
    extraHeaders: Labels = {},
  ): Promise<IncomingMessage> {
    signal.throwIfAborted()
    const headers = { 'content-type': 'application/json', ...extraHeaders }
    const outgoing = request({ ...this.#host, method, path: `/v${this.#version}/${path}`, signal, headers })
    outgoing.end(body && JSON.stringify(body))
    const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
    return response
  }

  async call(method: string, path: string, options: EngineRequest): Promise<{ status: number; bytes: Buffer }> {
    const { but = [] } = options
    const response = await this.send(method, path, options)
    const { statusCode: status = 0 } = response
    const bytes = await buffer(response)
    const offered = response.headers['api-version']
    const isOlder = status === 400 && bytes.includes('client version') && offered !== this.#version
    if (isOlder && typeof offered === 'string') {
      this.#version = offered
      return this.call(method, path, options)
    }
    if (status >= 400 && !but.includes(status))
      throw new Error(`docker: ${status} ${parseErrorBody(bytes.toString()).message}`)
    return { status, bytes }
  }

  /** Fetches an object, or returns undefined if it does not exist. */
  async read<T>(path: string, signal: AbortSignal): Promise<T | undefined> {
    const { status, bytes } = await this.call('GET', path, { signal, but: [404] })
    return status === 404 ? undefined : (JSON.parse(bytes.toString()) as T)
  }

  /** Lists all objects with the label, or only those of one desired-state id. */
  async tagged<T>(path: string, { signal, only }: ListOptions): Promise<T> {
    const filters = JSON.stringify({ label: [only === undefined ? this.label : `${this.label}=${only.of}`] })
    return (await this.read<T>(`${path}filters=${encodeURIComponent(filters)}`, signal)) as T
  }
}

export function docker(options: DockerOptions = {}): Required<Omit<System, 'match'>> {
  const { container, onProgress, ...rest } = checkOptions(options, [
    'label',
    'container',
    'socket',
    'url',
    'secret',
    'env',
    'onProgress',
  ])
  const engine = new Engine(rest)
  const { label } = engine
  const nameOf = (id: string): string => `${label}-${id}`.replaceAll(/[^\w.-]/g, '_')

  const inspect = (name: string, signal: AbortSignal): Promise<Container | undefined> =>
    engine.read(`containers/${name}/json`, signal)

  function fieldsOf(labels: Labels | null, actualImage: string): Fields {
    const { [`${label}.fields`]: fields, [`${label}.image`]: image = actualImage } = labels ?? {}
    return {
      ...relevantFields(fields === undefined ? {} : (JSON.parse(fields) as Fields)),
      // The container may have been recreated out of band with the old labels and another image.
      ...((fields === undefined || image !== actualImage) && { image: actualImage }),
    }
  }

  async function toResource(listed: ListedContainer, signal: AbortSignal): Promise<Found | undefined> {
    const { Id, Names, State, Status, Created, Labels, Image } = listed
    const name = Names.find((candidate) => candidate.lastIndexOf('/') === 0)?.slice(1) ?? Id
    const hasQuarantineName = isInQuarantine(name)
    if (stoppedStates.includes(State) && !hasQuarantineName) return undefined
    // Only an inspection reveals whether a recently started container is crash-looping, and the name of an image that
    // has lost its tag.
    const upMs = parseUptimeMs(Status)
    const isConclusive = State === 'running' && upMs > maxRestartBackoffMs && Labels[`${label}.image`] === Image
    const details = isConclusive ? undefined : await inspect(Id, signal)
    if (!isConclusive && details === undefined) return undefined
    const startedMs = details === undefined ? Date.now() - upMs : Date.parse(details.State.StartedAt)
    const isFailing =
      State === 'restarting' ||
      (details !== undefined && details.RestartCount > 0 && Date.now() - startedMs < maxRestartBackoffMs)
    const problem = isFailing ? 'keeps ending' : /\((unhealthy|Paused)\)/.exec(Status)?.[1]?.toLowerCase()
    const { [label]: of } = Labels
    return {
      id: name,
      bornMs: 1_000 * Created,
      ...(of !== undefined && { of }),
      fields: { ...fieldsOf(Labels, details?.Config.Image ?? Image), ...(problem !== undefined && { problem }) },
      activity: { seenMs: problem === undefined ? Date.now() : 0, ...(!isFailing && { movedMs: startedMs }) },
      ...(hasQuarantineName && details?.State.Running === false && { isQuarantined: true }),
    }
  }

  /** Returns the fields that apply to a container. */
  function relevantFields({ problem: _problem, ...fields }: Fields): Fields {
    return { ...(container !== undefined && fields), ...pickRuntimeFields(fields) }
  }

  /** Creates the container unless an earlier call has. The name serves as the idempotency key. */
  async function createContainer(name: string, of: string, fields: Fields, signal: AbortSignal): Promise<void> {
    const runtime = parseRuntime(fields)
    const { image, command, memory, cpus, volume } = runtime
    const { Env = [], Labels, HostConfig, ...more } = container?.(of, relevantFields(fields)) ?? {}
    const Image = (more['Image'] as string | undefined) ?? image
    if (Image === undefined) throw new NotDone(`docker: ${of} has no image`)
    const variables = Object.entries(await environmentOf(of, runtime, rest)).map((entry) => entry.join('='))
    const Mounts = [{ Type: 'volume', Source: nameOf(of), Target: volume, VolumeOptions: { Labels: { [label]: of } } }]
    const body = {
      ...(command !== undefined && { Cmd: command }),
      ...more,
      Image,
      Env: [...variables, ...Env],
      Labels: {
        ...Labels,
        [label]: of,
        [`${label}.fields`]: JSON.stringify(relevantFields(fields)),
        [`${label}.image`]: Image,
      },
      HostConfig: {
        ...(memory !== undefined && { Memory: memory }),
        ...(cpus !== undefined && { NanoCpus: Math.round(cpus * 1e9) }),
        ...(volume !== undefined && { Mounts }),
        // Docker rejects a restart policy together with `AutoRemove`.
        ...(HostConfig?.['AutoRemove'] !== true && { RestartPolicy: { Name: 'unless-stopped' } }),
        ...HostConfig,
      },
    }
    const create = (but: readonly number[]) =>
      engine.call('POST', `containers/create?name=${name}`, { signal, body, but })
    if ((await create([404, 409])).status !== 404) return
    const path = `images/create?${pullQuery(Image)}`
    const pulling = await engine.send('POST', path, { signal }, await registryAuthHeaders(Image))
    await untilPulled(Image, pulling, (progress) => onProgress?.(of, progress))
    await create([409])
  }

  /** Removes a container with its anonymous volumes, which nothing else can use. */
  async function remove(name: string, signal: AbortSignal): Promise<void> {
    await engine.call('POST', `containers/${name}/stop`, { signal, but: [404] })
    const { status } = await engine.call('DELETE', `containers/${name}?v=true`, { signal, but: [404, 409] })
    // With `AutoRemove`, Docker is already removing it.
    if (status === 409) await engine.call('POST', `containers/${name}/wait?condition=removed`, { signal, but: [404] })
  }

  return {
    findAfterMs: 0,
    async *list(listOptions) {
      for (const listed of await engine.tagged<readonly ListedContainer[]>('containers/json?all=true&', listOptions)) {
        const resource = await toResource(listed, listOptions.signal)
        if (resource !== undefined) yield resource
      }
    },
    async create(of, fields, { signal }) {
      const name = nameOf(of)
      await createContainer(name, of, fields, signal)
      const created = await inspect(name, signal)
      if (created?.Config.Labels?.[label] !== of) throw new Error(`docker: another container has the name ${name}`)
      if (
        !created.State.Running &&
        !isDeepStrictEqual(fieldsOf(created.Config.Labels, created.Config.Image), relevantFields(fields))
      ) {
        // The container is stopped, and the desired state has changed since it was created.
        await remove(name, signal)
        await createContainer(name, of, fields, signal)
      }
      await engine.call('POST', `containers/${name}/start`, { signal })
      const current = (await inspect(name, signal)) ?? created
      return { id: name, of, fields: fieldsOf(current.Config.Labels, current.Config.Image) }
    },
    /** Replaces the container, since it cannot be modified. The old one is removed only once the new one exists. */
    async update({ id, of = '', fields: before }, fields, { signal }) {
      const next = `${id}.next`
      await remove(next, signal)
      await createContainer(next, of, { ...before, ...fields }, signal)
      await remove(id, signal)
      await engine.call('POST', `containers/${next}/rename?name=${id}`, { signal })
      await engine.call('POST', `containers/${id}/start`, { signal })
    },
    remove: ({ id }, { signal }) => remove(id, signal),
    restart: ({ id }, { signal }) => engine.call('POST', `containers/${id}/restart`, { signal }),
    /**
     * Marks the quarantine in the name, because labels are immutable. The rename comes before the stop, or the stopped
     * container would appear to be gone.
     */
    async quarantine({ id }, { signal }) {
      const details = await inspect(id, signal)
      if (details === undefined) return
      if (details.HostConfig.AutoRemove === true) throw new NotDone(`docker: ${id} removes itself when it is stopped`)
      await engine.call('POST', `containers/${details.Id}/update`, { signal, body: { RestartPolicy: { Name: 'no' } } })
      const name = `${id}${quarantineInfix}${details.Id.slice(0, 6)}`
      if (!isInQuarantine(details.Name))
        await engine.call('POST', `containers/${details.Id}/rename?name=${name}`, { signal })
      await engine.call('POST', `containers/${details.Id}/stop`, { signal })
    },
    async logs({ id }, { lines, signal }) {
      const path = `containers/${id}/logs?stdout=true&stderr=true&tail=${lines}`
      return lastLines(decodeLogStream((await engine.call('GET', path, { signal })).bytes), lines)
    },
  }
}

/**
 * Adapter for what agents leave behind: volumes, and containers that an operator has stopped. The field `is` tells
 * which. A volume can be removed once no container uses it.
 */
export function dockerLeftovers(options: HostOptions = {}): System {
  const engine = new Engine(checkOptions(options, ['label', 'socket', 'url']))
  const tagOf = (labels: Labels | null) => ({ of: labels?.[engine.label] ?? '' })
  return {
    findAfterMs: 0,
    async *list(listOptions) {
      const containers = await engine.tagged<readonly ListedContainer[]>('containers/json?all=true&', listOptions)
      for (const { Id, Names, Labels, State, Created } of containers) {
        if (!stoppedStates.includes(State) || Names.some(isInQuarantine)) continue
        yield { id: `containers/${Id}`, ...tagOf(Labels), bornMs: 1_000 * Created, fields: { is: 'container' } }
      }
      const { Volumes } = await engine.tagged<{ readonly Volumes: readonly Volume[] | null }>('volumes?', listOptions)
      for (const { Name, Labels, CreatedAt } of Volumes ?? []) {
        const bornMs = Date.parse(CreatedAt)
        yield { id: `volumes/${Name}`, ...tagOf(Labels), bornMs, fields: { is: 'volume' } }
      }
    },
    remove: ({ id }, { signal }) => engine.call('DELETE', id, { signal, but: [404] }),
  }
}

const unitMs: Readonly<Record<string, number>> = {
  second: 1_000,
  minute: 60_000,
  hour: 3_600_000,
  day: 86_400_000,
  week: 604_800_000,
  month: 2_592_000_000,
  year: 31_536_000_000,
}

/**
 * Parses the uptime from a status such as `Up About a minute` or `Up 5 hours (healthy)`. Returns 0 if there is none.
 */
function parseUptimeMs(status: string): number {
  const [, count = '1', unit = ''] = /^Up (?:About )?(?:an?|(\d+)) (\w+?)s?\b/.exec(status) ?? []
  return Number(count) * (unitMs[unit] ?? 0)
}

/**
 * Decodes a log stream. Without a TTY, each chunk has an 8-byte header: the stream type, and the length in the last
 * four bytes.
 */
function decodeLogStream(bytes: Buffer): string {
  const chunks: Buffer[] = []
  let at = 0
  while (at + 8 <= bytes.length && bytes.readUInt32BE(at) >>> 24 <= 2 && (bytes.readUInt32BE(at) & 0xffffff) === 0) {
    const end = at + 8 + bytes.readUInt32BE(at + 4)
    chunks.push(bytes.subarray(at + 8, end))
    at = end
  }
  return Buffer.concat(at === 0 ? [bytes] : chunks).toString()
}
