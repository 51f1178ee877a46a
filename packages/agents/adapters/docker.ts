/** Resource adapter for the containers of a Docker host. See docs/agents/adapters.md. */
import type { Fields } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { urlToHttpOptions } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import { RejectedError } from '@skein/worker/effect'
import type { ListOptions, ResourceAdapter } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'
import { registryAuthHeaders, pullQuery, untilPulled } from './docker-images.ts'
import { parseErrorBody } from './provider-http.ts'
import { environmentOf, lastLines, parseRuntime, pickRuntimeFields, type RuntimeOptions } from './runtime-fields.ts'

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
  readonly onProgress?: (id: string, message: string) => void
}

interface ContainerBody {
  readonly Env?: readonly string[]
  readonly Labels?: Readonly<Record<string, string>>
  readonly HostConfig?: Readonly<Record<string, unknown>>
  readonly [name: string]: unknown
}

/**
 * The Engine API version that this adapter was written for, which is that of Docker 25. If the engine rejects this
 * version, the adapter switches to the version that the engine offers.
 */
const defaultApiVersion = '1.44'
/** The longest time that Docker waits before it restarts a container that keeps exiting. */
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
  /** The image name, or the image id if that name now refers to another image. */
  readonly Image: string
  readonly State: string
  /** Human-readable, such as `Up 5 minutes (healthy)`. */
  readonly Status: string
  /** The creation time, in seconds since the Unix epoch. */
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
  readonly allowedStatuses?: readonly number[]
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
    const { allowedStatuses = [] } = options
    const response = await this.send(method, path, options)
    const { statusCode: status = 0 } = response
    const bytes = await buffer(response)
    const offered = response.headers['api-version']
    const isOlder = status === 400 && bytes.includes('client version') && offered !== this.#version
    if (isOlder && typeof offered === 'string') {
      this.#version = offered
      return this.call(method, path, options)
    }
    if (status >= 400 && !allowedStatuses.includes(status))
      throw new Error(`docker: ${status} ${parseErrorBody(bytes.toString()).message}`)
    return { status, bytes }
  }

  /** Fetches an object, or returns undefined if it does not exist. */
  async read<T>(path: string, signal: AbortSignal): Promise<T | undefined> {
    const { status, bytes } = await this.call('GET', path, { signal, allowedStatuses: [404] })
    return status === 404 ? undefined : (JSON.parse(bytes.toString()) as T)
  }

  /** Lists all objects with the label, or only those of one desired-state id. */
  async tagged<T>(path: string, { signal, only }: ListOptions): Promise<T> {
    const filters = JSON.stringify({ label: [only === undefined ? this.label : `${this.label}=${only.desiredId}`] })
    return (await this.read<T>(`${path}filters=${encodeURIComponent(filters)}`, signal)) as T
  }
}

export function docker(options: DockerOptions = {}): Required<Omit<ResourceAdapter, 'match'>> {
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
      // Report the image that the container really uses if it differs from the image in the labels. Another tool may
      // have recreated the container with the old labels and a new image.
      ...((fields === undefined || image !== actualImage) && { image: actualImage }),
    }
  }

  async function toResource(listed: ListedContainer, signal: AbortSignal): Promise<ObservedResource | undefined> {
    const { Id, Names, State, Status, Created, Labels, Image } = listed
    const name = Names.find((candidate) => candidate.lastIndexOf('/') === 0)?.slice(1) ?? Id
    const hasQuarantineName = isInQuarantine(name)
    if (stoppedStates.includes(State) && !hasQuarantineName) return undefined
    // Decide whether the container must be inspected, because the listing lacks two facts: whether a recently started
    // container is crash-looping, and the original name of an image that has lost its tag.
    const upMs = parseUptimeMs(Status)
    const isConclusive = State === 'running' && upMs > maxRestartBackoffMs && Labels[`${label}.image`] === Image
    const details = isConclusive ? undefined : await inspect(Id, signal)
    if (!isConclusive && details === undefined) return undefined
    const startedMs = details === undefined ? Date.now() - upMs : Date.parse(details.State.StartedAt)
    const isFailing =
      State === 'restarting' ||
      (details !== undefined && details.RestartCount > 0 && Date.now() - startedMs < maxRestartBackoffMs)
    const problem = isFailing ? 'keeps ending' : /\((unhealthy|Paused)\)/.exec(Status)?.[1]?.toLowerCase()
    const { [label]: desiredId } = Labels
    return {
      id: name,
      createdMs: 1_000 * Created,
      ...(desiredId !== undefined && { desiredId }),
      fields: { ...fieldsOf(Labels, details?.Config.Image ?? Image), ...(problem !== undefined && { problem }) },
      activity: {
        lastHeartbeatMs: problem === undefined ? Date.now() : 0,
        ...(!isFailing && { lastProgressMs: startedMs }),
      },
      ...(hasQuarantineName && details?.State.Running === false && { isQuarantined: true }),
    }
  }

  /**
   * Selects the desired fields that are compared with a container: the runtime fields, or with the `container` option
   * all fields except `problem`.
   */
  function relevantFields({ problem: _problem, ...fields }: Fields): Fields {
    return { ...(container !== undefined && fields), ...pickRuntimeFields(fields) }
  }

  /**
   * Creates the container, unless an earlier call has already created it. The container's name is unique, so it serves
   * as the idempotency key.
   */
  async function createContainer(name: string, desiredId: string, fields: Fields, signal: AbortSignal): Promise<void> {
    const runtime = parseRuntime(fields)
    const { image, command, memory, cpus, volume } = runtime
    const { Env = [], Labels, HostConfig, ...more } = container?.(desiredId, relevantFields(fields)) ?? {}
    const Image = (more['Image'] as string | undefined) ?? image
    if (Image === undefined) throw new RejectedError(`docker: ${desiredId} has no image`)
    const variables = Object.entries(await environmentOf(desiredId, runtime, rest)).map((entry) => entry.join('='))
    const Mounts = [
      { Type: 'volume', Source: nameOf(desiredId), Target: volume, VolumeOptions: { Labels: { [label]: desiredId } } },
    ]
    const body = {
      ...(command !== undefined && { Cmd: command }),
      ...more,
      Image,
      Env: [...variables, ...Env],
      Labels: {
        ...Labels,
        [label]: desiredId,
        [`${label}.fields`]: JSON.stringify(relevantFields(fields)),
        [`${label}.image`]: Image,
      },
      HostConfig: {
        ...(memory !== undefined && { Memory: memory }),
        ...(cpus !== undefined && { NanoCpus: Math.round(cpus * 1e9) }),
        ...(volume !== undefined && { Mounts }),
        // Set a restart policy unless `AutoRemove` is set, because Docker rejects that combination.
        ...(HostConfig?.['AutoRemove'] !== true && { RestartPolicy: { Name: 'unless-stopped' } }),
        ...HostConfig,
      },
    }
    const create = (allowedStatuses: readonly number[]) =>
      engine.call('POST', `containers/create?name=${name}`, { signal, body, allowedStatuses })
    if ((await create([404, 409])).status !== 404) return
    const path = `images/create?${pullQuery(Image)}`
    const pulling = await engine.send('POST', path, { signal }, await registryAuthHeaders(Image))
    await untilPulled(Image, pulling, (progress) => onProgress?.(desiredId, progress))
    await create([409])
  }

  /** Removes a container with its anonymous volumes, which nothing else can use. */
  async function remove(name: string, signal: AbortSignal): Promise<void> {
    await engine.call('POST', `containers/${name}/stop`, { signal, allowedStatuses: [404] })
    const { status } = await engine.call('DELETE', `containers/${name}?v=true`, { signal, allowedStatuses: [404, 409] })
    // A 409 means that Docker is already removing the container because of `AutoRemove`. Wait until it has finished.
    if (status === 409)
      await engine.call('POST', `containers/${name}/wait?condition=removed`, { signal, allowedStatuses: [404] })
  }

  return {
    visibilityDelayMs: 0,
    async *list(listOptions) {
      for (const listed of await engine.tagged<readonly ListedContainer[]>('containers/json?all=true&', listOptions)) {
        const resource = await toResource(listed, listOptions.signal)
        if (resource !== undefined) yield resource
      }
    },
    async create(desiredId, fields, { signal }) {
      const name = nameOf(desiredId)
      await createContainer(name, desiredId, fields, signal)
      const created = await inspect(name, signal)
      if (created?.Config.Labels?.[label] !== desiredId)
        throw new Error(`docker: the name ${name} is in use by another container`)
      if (
        !created.State.Running &&
        !isDeepStrictEqual(fieldsOf(created.Config.Labels, created.Config.Image), relevantFields(fields))
      ) {
        // The existing container is stopped and was created from an older desired state, so replace it instead of
        // starting it.
        await remove(name, signal)
        await createContainer(name, desiredId, fields, signal)
      }
      await engine.call('POST', `containers/${name}/start`, { signal })
      const current = (await inspect(name, signal)) ?? created
      return { id: name, desiredId, fields: fieldsOf(current.Config.Labels, current.Config.Image) }
    },
    /** Replaces the container, since it cannot be modified. The old one is removed only once the new one exists. */
    async update({ id, desiredId = '', fields: before }, fields, { signal }) {
      const next = `${id}.next`
      await remove(next, signal)
      await createContainer(next, desiredId, { ...before, ...fields }, signal)
      await remove(id, signal)
      await engine.call('POST', `containers/${next}/rename?name=${id}`, { signal })
      await engine.call('POST', `containers/${id}/start`, { signal })
    },
    remove: ({ id }, { signal }) => remove(id, signal),
    restart: ({ id }, { signal }) => engine.call('POST', `containers/${id}/restart`, { signal }),
    /**
     * Stops the container, and marks it as quarantined by renaming it, because Docker cannot change labels. The
     * container is renamed before it is stopped. `list` omits a stopped container that still has its ordinary name, so
     * in the opposite order the container would briefly appear to be gone.
     */
    async quarantine({ id }, { signal }) {
      const details = await inspect(id, signal)
      if (details === undefined) return
      if (details.HostConfig.AutoRemove === true)
        throw new RejectedError(`docker: cannot quarantine ${id}, because AutoRemove would delete it when it stops`)
      await engine.call('POST', `containers/${details.Id}/update`, { signal, body: { RestartPolicy: { Name: 'no' } } })
      const name = `${id}${quarantineInfix}${details.Id.slice(0, 6)}`
      if (!isInQuarantine(details.Name))
        await engine.call('POST', `containers/${details.Id}/rename?name=${name}`, { signal })
      await engine.call('POST', `containers/${details.Id}/stop`, { signal })
    },
    async logs({ id }, { lines, signal }) {
      // The id may come from a replicated record, which must not select another container or another API path.
      const name = encodeURIComponent(id)
      if ((await inspect(name, signal))?.Config.Labels?.[label] === undefined)
        throw new RejectedError(`docker: there is no container ${id} with the label ${label}`)
      const path = `containers/${name}/logs?stdout=true&stderr=true&tail=${lines}`
      return lastLines(decodeLogStream((await engine.call('GET', path, { signal })).bytes), lines)
    },
  }
}

/**
 * Creates an adapter for what agents leave behind: volumes, and containers that an operator has stopped. Each
 * resource's field `is` is `volume` or `container`. A volume can be removed once no container uses it.
 */
export function dockerLeftovers(options: HostOptions = {}): ResourceAdapter {
  const engine = new Engine(checkOptions(options, ['label', 'socket', 'url']))
  const tagOf = (labels: Labels | null) => ({ desiredId: labels?.[engine.label] ?? '' })
  return {
    visibilityDelayMs: 0,
    async *list(listOptions) {
      const containers = await engine.tagged<readonly ListedContainer[]>('containers/json?all=true&', listOptions)
      for (const { Id, Names, Labels, State, Created } of containers) {
        if (!stoppedStates.includes(State) || Names.some(isInQuarantine)) continue
        yield { id: `containers/${Id}`, ...tagOf(Labels), createdMs: 1_000 * Created, fields: { is: 'container' } }
      }
      const { Volumes } = await engine.tagged<{ readonly Volumes: readonly Volume[] | null }>('volumes?', listOptions)
      for (const { Name, Labels, CreatedAt } of Volumes ?? []) {
        const createdMs = Date.parse(CreatedAt)
        yield { id: `volumes/${Name}`, ...tagOf(Labels), createdMs, fields: { is: 'volume' } }
      }
    },
    remove: ({ id }, { signal }) => engine.call('DELETE', id, { signal, allowedStatuses: [404] }),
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
