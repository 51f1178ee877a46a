/**
 * Fakes the part of the Docker Engine API that starts and stops containers, following the specification of version
 * 1.44.
 */
import { Fake, type FakeResponse, type FakeApi, type FakeRequest } from './fake-server.ts'

export interface FakeContainer {
  readonly Id: string
  /** Begins with a slash. */
  Name: string
  readonly Created: string
  /** Restarts since the last explicit start. */
  RestartCount: number
  readonly Config: { readonly Image: string; readonly Labels: Readonly<Record<string, string>> }
  readonly HostConfig: { readonly AutoRemove?: boolean; readonly Mounts?: readonly FakeMount[] }
  readonly State: {
    Running: boolean
    Paused: boolean
    /** The container has exited, and Docker will restart it. It counts as running. */
    Restarting: boolean
    StartedAt: string
    Health?: { Status: 'starting' | 'healthy' | 'unhealthy' }
  }
}

interface FakeMount {
  readonly Source: string
  readonly VolumeOptions?: { readonly Labels?: Readonly<Record<string, string>> }
}

interface FakeVolume {
  readonly Name: string
  readonly CreatedAt: string
  readonly Labels: Readonly<Record<string, string>>
}

export interface FakeDockerState {
  readonly containers: FakeContainer[]
  readonly volumes: FakeVolume[]
  /** The images that the host does not have yet. It has all other images. */
  readonly missingImages: string[]
  /** The images that the host can pull from a registry. */
  readonly remoteImages: string[]
  /** The highest API version that the host supports. */
  apiVersion: string
}

/** Starts a fake Docker host, on loopback or on a Unix socket. Nothing runs in its containers. */
export function fakeDocker(socket?: string): Promise<Fake<FakeDockerState>> {
  return new Fake(api).listen(socket)
}

const api: FakeApi<FakeDockerState> = {
  initialState: () => ({ containers: [], volumes: [], missingImages: [], remoteImages: [], apiVersion: '1.44' }),
  errorBody: (_status, message) => ({ message }),
  handle(state, request) {
    const { method, path } = request
    const { apiVersion } = state
    const [, minor = '', kind, name = '', verb] = /^\/v1\.(\d+)\/(\w+)\/([\w.-]+)(?:\/(\w+))?$/.exec(path) ?? []
    if (Number(minor) > Number(apiVersion.slice(2))) {
      const message = `client version 1.${minor} is too new. Maximum supported API version is ${apiVersion}`
      return { ...errorResponse(400, message), headers: { 'api-version': apiVersion } }
    }
    const call = `${method} ${verb ?? ''}`
    if (kind === 'images') return pull(state, request)
    if (path.endsWith('/volumes')) {
      return { body: { Volumes: state.volumes.filter(({ Labels }) => hasLabels(Labels, request)) } }
    }
    if (kind === 'volumes') {
      state.volumes.splice(state.volumes.findIndex(({ Name }) => Name === name) >>> 0, 1)
      return { status: 204 }
    }
    if (method === 'GET' && name === 'json') return { body: list(state, request) }
    if (method === 'POST' && name === 'create') return create(state, request)
    const container = state.containers.find(({ Id, Name }) => Id === name || Name === `/${name}`)
    if (container === undefined) return errorResponse(404, `No such container: ${name}`)
    const { State } = container
    switch (call) {
      case 'GET json':
        return { body: container }
      case 'POST start':
      case 'POST stop': {
        const shouldRun = verb === 'start'
        if (State.Running === shouldRun) return { status: 304 }
        if (shouldRun) start(container)
        else Object.assign(State, { Running: false, Restarting: false, Paused: false })
        return { status: 204 }
      }
      case 'POST restart':
        start(container)
        return { status: 204 }
      case 'POST wait':
        remove(state, container)
        return { body: { StatusCode: 0 } }
      case 'POST update':
        return { body: { Warnings: [] } }
      case 'POST rename':
        container.Name = `/${request.params['name'] ?? ''}`
        return { status: 204 }
      case 'DELETE ':
        if (State.Running)
          return errorResponse(409, `cannot remove container "${container.Name}": container is running`)
        if (container.HostConfig.AutoRemove === true && container.State.StartedAt !== neverStarted)
          return errorResponse(409, `removal of container ${name} is already in progress`)
        remove(state, container)
        return { status: 204 }
      default:
        return errorResponse(404, 'page not found')
    }
  },
}

/** The start time of a container that has never started. */
const neverStarted = '0001-01-01T00:00:00Z'

function start(container: FakeContainer): void {
  container.RestartCount = 0
  Object.assign(container.State, {
    Running: true,
    Restarting: false,
    Paused: false,
    StartedAt: new Date().toISOString(),
  })
}

function remove({ containers }: FakeDockerState, container: FakeContainer): void {
  containers.splice(containers.indexOf(container), 1)
}

function stateOf({ Running, Paused, Restarting, StartedAt, Health }: FakeContainer['State']): object {
  if (!Running) return { State: StartedAt === neverStarted ? 'created' : 'exited', Status: 'Exited (0) 5 seconds ago' }
  if (Restarting) return { State: 'restarting', Status: 'Restarting (1) 5 seconds ago' }
  const seconds = Math.floor((Date.now() - Date.parse(StartedAt)) / 1_000)
  const time =
    seconds < 60 ? `${seconds} seconds` : seconds < 120 ? 'About a minute' : `${Math.floor(seconds / 60)} minutes`
  const note = Paused ? 'Paused' : Health?.Status
  return { State: Paused ? 'paused' : 'running', Status: `Up ${time}${note === undefined ? '' : ` (${note})`}` }
}

/**
 * Handles an image pull. Responds with 200 even if the registry lacks the image, and reports the error in the body.
 * Docker does the same, because it sends the status before it knows the outcome.
 */
function pull({ missingImages, remoteImages }: FakeDockerState, { params }: FakeRequest): FakeResponse {
  const { fromImage = '', tag = '' } = params
  const image = `${fromImage}:${tag}`
  if (!remoteImages.includes(image)) return { body: { error: `manifest for ${image} not found: manifest unknown` } }
  missingImages.splice(missingImages.indexOf(image), 1)
  return { body: { status: 'Downloading', id: '1', progressDetail: { current: 40e6, total: 120e6 } } }
}

/** Reports whether the labels match the request's filter. */
function hasLabels(labels: Readonly<Record<string, string>>, { params }: FakeRequest): boolean {
  const { label = [] } = JSON.parse(params['filters'] ?? '{}') as { readonly label?: readonly string[] }
  return label.every((filter) =>
    Object.entries(labels).some(([key, value]) => [key, `${key}=${value}`].includes(filter)),
  )
}

/** Lists containers: only running ones, unless `all` is set. */
function list({ containers }: FakeDockerState, request: FakeRequest): readonly object[] {
  return containers
    .filter(
      ({ State, Config: { Labels } }) =>
        (State.Running || request.params['all'] === 'true') && hasLabels(Labels, request),
    )
    .map(({ Id, Name, Created, Config, State }) => {
      return { Id, Names: [Name], Created: Math.floor(Date.parse(Created) / 1_000), ...Config, ...stateOf(State) }
    })
}

function create({ containers, volumes, missingImages }: FakeDockerState, { params, body }: FakeRequest): FakeResponse {
  const {
    Image,
    Labels = {},
    HostConfig = {},
    ...more
  } = JSON.parse(body) as Partial<FakeContainer['Config']> & Partial<Pick<FakeContainer, 'HostConfig'>>
  const { name = '' } = params
  if (!/^[a-zA-Z0-9][a-zA-Z0-9_.-]+$/.test(name)) return errorResponse(400, `Invalid container name (${name})`)
  if (Image === undefined || missingImages.includes(Image)) return errorResponse(404, `No such image: ${Image ?? ''}`)
  const before = containers.find(({ Name }) => Name === `/${name}`)
  if (before !== undefined) {
    return errorResponse(409, `Conflict. The container name "/${name}" is already in use by container "${before.Id}".`)
  }
  const Id = crypto.randomUUID().replaceAll('-', '')
  const State = { Running: false, Paused: false, Restarting: false, StartedAt: neverStarted }
  const Created = new Date().toISOString()
  const Config = { ...more, Image, Labels }
  for (const { Source, VolumeOptions } of HostConfig.Mounts ?? []) {
    if (volumes.some(({ Name }) => Name === Source)) continue
    volumes.push({ Name: Source, CreatedAt: Created, Labels: VolumeOptions?.Labels ?? {} })
  }
  containers.push({ Id, Name: `/${name}`, Created, RestartCount: 0, Config, HostConfig, State })
  return { status: 201, body: { Id, Warnings: [] } }
}

function errorResponse(status: number, message: string): FakeResponse {
  return { status, body: { message } }
}
