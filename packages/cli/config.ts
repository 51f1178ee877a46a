/**
 * The settings of a node, in one table with one order of precedence: flag, environment variable, configuration file,
 * default. No other source is read. All errors are detected before anything is opened, and are reported together, each
 * with its source and a likely correction.
 *
 * The other spellings are derived from the name in the table: `keepMs` is `--keep-ms`, `SKEIN_KEEP_MS`, and `"keepMs"`
 * in the file. docs/reference/config.md is generated from this table.
 */
import { isLoopback } from '../../src/base/loopback.ts'
import { limits } from '../../src/base/limits.ts'
import { didYouMean } from '../../src/base/nearest.ts'
import {
  advertiseText,
  bytes,
  choice,
  countValue,
  duration,
  endpointText,
  hostOf,
  hostText,
  joinText,
  levelsText,
  listReader,
  removedSetting,
  listenText,
  multiaddress,
  namedEndpoint,
  originText,
  pattern,
  plainText,
  signingSecret,
  serviceKeyText,
  targetText,
  stringReader,
  urlText,
} from './config-values.ts'
import type { ListenAddress, ValueReader } from './config-values.ts'
import { hasPassword, placeOfArbiter } from '../../src/node/arbiter/place.ts'
import type { OpenOptions } from '../../src/node/open/open.ts'
import { isPrivateUrl } from '../../src/node/outgoing/address.ts'
import { parseFleetKey } from '../../src/node/security/fleet-key.ts'
import { placeOfBucket } from '../../src/transport/storage/place.ts'

const bucketText: ValueReader<string | undefined> = stringReader(
  'ADDRESS',
  'a text',
  (address) => placeOfBucket(address).name,
)

/** The address of an arbiter. Logs and status show it without the password. */
const arbiterText: ValueReader<string> = stringReader(
  'ADDRESS',
  'a text',
  (address) => placeOfArbiter(address) && address,
  (value) => (value === undefined ? '' : placeOfArbiter(value).name),
)

/** `parseFleetKey` reports errors without echoing the key. */
const keyText: ValueReader<string> = stringReader(
  'KEY',
  'a text',
  (key) => parseFleetKey(key) && key,
  () => '(set)',
)

export interface Setting<T> {
  readonly reader: ValueReader<T>
  /** The default, as a user would write it, if there is one. */
  readonly fallback?: string | readonly string[]
  /** A secret is never displayed. It has no flag, because command lines are visible to every user of the host. */
  readonly secret?: true
  readonly help: string
}

export const settings = {
  dir: {
    reader: plainText('DIR'),
    fallback: '~/.skein',
    help: 'The data directory. It is created if it does not exist.',
  },
  listen: {
    reader: listenText,
    fallback: '127.0.0.1:7400',
    help: 'Where other nodes reach this one. Port 0 takes a free port, `none` does not listen.',
  },
  http: {
    reader: listenText,
    fallback: '127.0.0.1:7401',
    help: 'Where programs and the command line reach the node. With `none`, only the socket in the data directory is left.',
  },
  ui: {
    reader: choice(['console', 'none']),
    fallback: 'console',
    help: 'What browsers get at the HTTP address: the web console, or nothing.',
  },
  httpCert: {
    reader: plainText('FILE'),
    help: 'Certificate chain (PEM). With it the port speaks HTTPS.',
  },
  httpKey: { reader: plainText('FILE'), help: 'Private key of the certificate (PEM).' },
  httpNames: {
    reader: listReader(hostText),
    fallback: [],
    help: 'Host names that HTTP requests may use, in addition to loopback names and the address it listens on.',
  },
  httpOrigins: {
    reader: listReader(originText),
    fallback: [],
    help: 'Web pages that may send requests, such as `https://ops.example`. All others are refused.',
  },
  httpRate: {
    reader: countValue,
    fallback: String(limits.httpRequestsPerSecond),
    help: 'Requests that one token may send in a second, over HTTP and the stream. Beyond that it gets `rate_limited`.',
  },
  metrics: {
    reader: removedSetting(
      'there is no port for metrics any more: Prometheus reads /metrics at --http, with the token that `skein key metrics FILE` prints',
    ),
    help: 'Gone since version 0.3: [Prometheus reads `/metrics` at the HTTP address](metrics.md#let-prometheus-read-them).',
  },
  join: {
    reader: listReader(joinText),
    fallback: [],
    help: 'Nodes to contact first: `ws://host:7400`, `host:7400`, or `dns:name:7400` for all addresses of a name. Repeat the flag, or separate them with commas.',
  },
  bucket: {
    reader: bucketText,
    help: 'A bucket through which members converge that cannot connect to each other: `s3://BUCKET/PREFIX`. Its keys come from `AWS_ACCESS_KEY_ID` and the other variables that S3 tools read.',
  },
  advertise: {
    reader: advertiseText,
    help: 'The address that other nodes use for this one, if it differs from `listen`: `host:7400`, or `wss://host:7400` with TLS.',
  },
  fleetKey: {
    reader: keyText,
    secret: true,
    help: 'The key that all nodes of a fleet share. It has no flag: use `fleetKeyFile` or the environment.',
  },
  fleetKeyFile: {
    reader: plainText('FILE'),
    help: 'A file with the fleet key in its first line. Keys in further lines are accepted too. `skein key new` makes the file.',
  },
  oldFleetKeys: {
    reader: listReader(keyText),
    fallback: [],
    secret: true,
    help: 'Further keys that are accepted while the fleet changes its key. It has no flag.',
  },
  tlsCert: { reader: plainText('FILE'), help: 'Certificate chain (PEM) for links between nodes.' },
  tlsKey: { reader: plainText('FILE'), help: 'Private key of the certificate (PEM).' },
  tlsCa: {
    reader: plainText('FILE'),
    help: 'Certificates (PEM) of the authorities that signed those of other nodes, if the system does not know them.',
  },
  tlsMutual: {
    reader: choice(['off', 'on']),
    fallback: 'off',
    help: 'Nodes that connect to this one must show a certificate too, signed by an authority in `tlsCa`. Give every node a certificate before you turn this on.',
  },
  name: {
    reader: plainText('NAME'),
    help: 'The name of the node. By default that of its host.',
  },
  zone: {
    reader: plainText('NAME', 'may be empty'),
    fallback: '',
    help: 'The location of the node, such as a rack or a data centre. There are fewer links between zones, and their traffic is compressed.',
  },
  spaces: {
    reader: listReader(pattern),
    fallback: ['*'],
    help: 'The spaces of other nodes that this one holds: names, or prefixes that end in `*`. It always holds its own.',
  },
  durability: {
    reader: choice(['memory', 'os', 'disk']),
    fallback: 'disk',
    help: 'What `durable` means by default: `disk` survives a power cut, `os` the end of the process, `memory` neither.',
  },
  keepMs: {
    reader: duration,
    fallback: '1d',
    help: 'How long history is kept. A node that is away for longer catches up by a comparison.',
  },
  keepBytes: {
    reader: bytes,
    fallback: '64MiB',
    help: 'How much history each space keeps. It can be four times as much while a node is away, and more if no other disk has the changes.',
  },
  auditMs: {
    reader: duration,
    help: 'How long the audit is kept, such as `365d`. Without it, its newest 500,000 lines are.',
  },
  tasksMs: {
    reader: duration,
    fallback: '30d',
    help: 'How long finished tasks are kept. Those with a receipt are kept for ten years.',
  },
  cacheBytes: { reader: bytes, fallback: '32MiB', help: 'Memory for the cache of entries.' },
  log: {
    reader: levelsText,
    fallback: 'info',
    help: 'The level of the log, for all parts or for single ones: `info,gossip=debug`.',
  },
  transport: {
    reader: choice(['ws', 'libp2p']),
    fallback: 'ws',
    help: 'The protocol of `listen`. Addresses that start with a slash always use libp2p.',
  },
  libp2pListen: {
    reader: listReader(multiaddress),
    fallback: [],
    help: 'An additional address over libp2p: `/ip4/0.0.0.0/tcp/7402`, or through a relay `/ip4/…/tcp/…/p2p/…/p2p-circuit`.',
  },
  libp2pRelay: {
    reader: choice(['off', 'on']),
    fallback: 'off',
    help: 'Relays connections of other nodes over libp2p. They listen at the address that this node prints at its start, followed by `/p2p-circuit`.',
  },
  libp2pDiscover: {
    reader: choice(['off', 'on']),
    fallback: 'off',
    help: 'Finds nodes of the fleet on the local network by mDNS.',
  },
  conflictTargets: {
    reader: listReader(targetText),
    fallback: [],
    help: 'Where conflicts are reported: `https://…`, `command:/path/of/a/program` or `log`. The first target is told when a conflict is raised, each further one when it is overdue. Set the same on all nodes.',
  },
  conflictResolvers: {
    reader: listReader(namedEndpoint),
    fallback: [],
    help: 'Services that propose decisions, by the names that policies use: `model=https://…`.',
  },
  conflictDetectors: {
    reader: listReader(namedEndpoint),
    fallback: [],
    help: 'Services that judge whether two writes contradict each other, by the names that `meaning` rules use: `nli=https://…`.',
  },
  conflictModel: {
    reader: plainText('NAME'),
    help: 'A chat model that serves as the detector and the resolver named `chat`. It needs `conflictModelUrl` and `conflictModelTokens`.',
  },
  conflictModelUrl: {
    reader: urlText,
    help: 'The OpenAI-compatible API that has the model: `http://127.0.0.1:11434/v1` for Ollama. It receives the values that rules and policies send to `chat`.',
  },
  conflictModelKey: {
    reader: serviceKeyText,
    secret: true,
    help: 'The key for `conflictModelUrl`. It has no flag: use the environment or the file.',
  },
  conflictModelTokens: {
    reader: countValue,
    help: 'The most tokens that this node spends on `conflictModel` in one UTC day.',
  },
  conflictActions: {
    reader: listReader(namedEndpoint),
    fallback: [],
    help: 'Services that undo an effect, by the names that decisions use: `refund-back=https://…`.',
  },
  conflictSecret: {
    reader: signingSecret,
    secret: true,
    help: 'Signs requests to webhooks (HMAC-SHA256). It has no flag: use the environment or the file.',
  },
  conflictPrivate: {
    reader: choice(['off', 'on']),
    fallback: 'off',
    help: 'Allows webhooks on this host and in its own network.',
  },
  consoleUrl: {
    reader: urlText,
    help: 'Where people open the console, such as `https://skein.example/`. Notices of conflicts then link to it.',
  },
  customRules: {
    reader: listReader(plainText('FILE')),
    fallback: [],
    help: 'Modules that export `customRules`, the functions of custom rules. Set the same on all nodes.',
  },
  embeddingsModel: {
    reader: plainText('NAME'),
    help: 'The model that compares the meaning of memories, such as `Xenova/all-MiniLM-L6-v2`. Without `embeddingsUrl` it runs on this host, which needs the package `@huggingface/transformers`.',
  },
  embeddingsUrl: {
    reader: urlText,
    help: 'An endpoint that has the model, in the form of OpenAI: `http://127.0.0.1:11434/v1` for Ollama. It gets the text of every memory.',
  },
  embeddingsKey: {
    reader: serviceKeyText,
    secret: true,
    help: 'The key for `embeddingsUrl`. It has no flag: use the environment or the file.',
  },
  arbiter: {
    reader: arbiterText,
    help: 'Storage that decides which node may do an exclusive task: `s3://BUCKET/PREFIX`, `postgres://USER@HOST/DATABASE`, or `node:` and the id of a node. Set the same on all nodes.',
  },
  arbiterKeyFile: {
    reader: plainText('FILE'),
    help: 'A file with the keys of the arbiter, in lines such as `AWS_ACCESS_KEY_ID=…` or `PGPASSWORD=…`. By default they are taken from the environment.',
  },
} satisfies Readonly<Record<string, Setting<unknown>>>

export type SettingName = keyof typeof settings

/** The values of all settings. Those without a default may be undefined. */
export type ConfigValues = {
  readonly [Name in SettingName]: (typeof settings)[Name] extends { reader: ValueReader<infer Value> }
    ? Value | ('fallback' extends keyof (typeof settings)[Name] ? never : undefined)
    : never
}

export const settingNames: readonly SettingName[] = Object.keys(settings) as SettingName[]

/** Returns the flag name without its leading dashes, such as `keep-ms`, or undefined for a secret. */
export function flagOf(name: SettingName): string | undefined {
  return 'secret' in settings[name] ? undefined : name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)
}

export function variableOf(name: SettingName): string {
  return `SKEIN_${name.replaceAll(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()}`
}

/** Environment variables of the CLI that are not node settings. */
const otherVariables: readonly string[] = ['SKEIN_CONFIG', 'SKEIN_NODE', 'SKEIN_TOKEN', 'SKEIN_AGENT']
/** Variables that Kubernetes injects into containers if a service is named `skein` or `skein-…`. */
const kubernetesVariables = /_(SERVICE_HOST|SERVICE_PORT\w*|PORT(_\d+_\w+)?)$|^SKEIN_PORT$/

/** A human-readable description of where a value came from. */
type Source = string

export interface ConfigProblem {
  readonly setting: SettingName | undefined
  readonly source: Source
  readonly what: string
}

interface KeyFile {
  readonly text: string
  readonly isPrivate: boolean
}

interface ConfigSources {
  /** Keyed by setting name. A repeated flag has several values. */
  readonly flags?: Readonly<Partial<Record<SettingName, readonly string[]>>>
  readonly environment?: Readonly<Record<string, string | undefined>>
  readonly file?: { readonly path: string; readonly text: string }
  /** Reads `fleetKeyFile`. Throws if it is unreadable. */
  readonly readKeyFile?: (path: string) => KeyFile
}

export interface ResolvedConfig {
  readonly config: ConfigValues
  readonly sources: Readonly<Record<SettingName, Source>>
  /** Errors that prevent the node from starting. */
  readonly mistakes: readonly ConfigProblem[]
  /** Problems that the operator should know of, but that do not prevent startup. */
  readonly warnings: readonly ConfigProblem[]
}

export function resolveConfig({ flags = {}, environment = {}, file, readKeyFile }: ConfigSources): ResolvedConfig {
  const mistakes: ConfigProblem[] = []
  const warnings: ConfigProblem[] = []
  const fileValues = file === undefined ? {} : parseConfigFile(file, mistakes)
  const values: Record<string, unknown> = {}
  const sources: Record<string, Source> = {}
  for (const name of settingNames) {
    const { reader, fallback }: Setting<unknown> = settings[name]
    const read = (source: Source, value: unknown): void => {
      sources[name] = source
      try {
        values[name] = reader.read(value)
      } catch (error) {
        mistakes.push({ setting: name, source, what: (error as Error).message })
        values[name] = fallback === undefined ? undefined : reader.read(fallback)
      }
    }
    const [flag, variable] = [flags[name], variableOf(name)]
    if (flag !== undefined) read(`--${flagOf(name) ?? name}`, flag.join(','))
    // Many tools set a variable to the empty string to mean that it is unset.
    else if (environment[variable] !== undefined && environment[variable] !== '') read(variable, environment[variable])
    else if (Object.hasOwn(fileValues, name)) read(`${file?.path ?? ''}: ${name}`, fileValues[name])
    else {
      sources[name] = 'default'
      // A list setting defaults to an empty list, not to undefined.
      values[name] = fallback === undefined ? undefined : reader.read(fallback)
    }
  }
  for (const name of Object.keys(environment)) {
    if (!name.startsWith('SKEIN_') || otherVariables.includes(name) || kubernetesVariables.test(name)) continue
    const settingVariables = settingNames.map(variableOf)
    if (settingVariables.includes(name)) continue
    const what = `no setting is called ${name}.${didYouMean(name, settingVariables)}`
    warnings.push({ setting: undefined, source: name, what })
  }
  const config = values as unknown as ConfigValues
  const withKeys = readKeyFile === undefined ? config : keysFromFile(config, sources, readKeyFile, mistakes, warnings)
  checkCombinations(withKeys, sources, mistakes, warnings)
  return { config: withKeys, sources: sources as Record<SettingName, Source>, mistakes, warnings }
}

function keysFromFile(
  config: ConfigValues,
  sources: Record<string, Source>,
  readKeyFile: (path: string) => KeyFile,
  mistakes: ConfigProblem[],
  warnings: ConfigProblem[],
): ConfigValues {
  const { fleetKeyFile } = config
  if (fleetKeyFile === undefined) return config
  const source = sources['fleetKeyFile'] ?? ''
  const fail = (what: string): ConfigValues => {
    mistakes.push({ setting: 'fleetKeyFile', source, what })
    return config
  }
  if (config.fleetKey !== undefined)
    return fail(`there is a fleet key already, from ${sources['fleetKey'] ?? ''}: keep one`)
  try {
    const { text, isPrivate } = readKeyFile(fleetKeyFile)
    const [fleetKey, ...more] = keysIn(text)
    if (fleetKey === undefined) return fail(`${fleetKeyFile} holds no key; \`skein key new\` makes one`)
    if (!isPrivate) {
      const what = `others on this host can read ${fleetKeyFile}: chmod 600 it`
      warnings.push({ setting: 'fleetKeyFile', source, what })
    }
    sources['fleetKey'] = fleetKeyFile
    return { ...config, fleetKey, oldFleetKeys: [...config.oldFleetKeys, ...more] }
  } catch (error) {
    return fail((error as Error).message)
  }
}

/** Parses a key file: one key per line, of which the first is active. Lines that begin with # are comments. */
export function keysIn(text: string): string[] {
  const lines = text.split('\n').map((line) => line.trim())
  return lines.filter((line) => line !== '' && !line.startsWith('#')).map((line) => keyText.read(line))
}

/** Checks for settings that are valid individually, but invalid or unsafe in combination. */
function checkCombinations(
  config: ConfigValues,
  sources: Readonly<Record<string, Source>>,
  mistakes: ConfigProblem[],
  warnings: ConfigProblem[],
): void {
  const problemAt = (setting: SettingName, what: string): ConfigProblem => ({
    setting,
    source: sources[setting] ?? '',
    what,
  })
  const { listen, http, advertise, fleetKey, oldFleetKeys, join } = config
  const hasKey = fleetKey !== undefined || config.fleetKeyFile !== undefined
  if (listen !== undefined && !isLoopback(listen.host) && !hasKey) {
    const what = `${listen.host} can be reached from other hosts, and without a fleet key everybody there could join and write. Make one with \`skein key new\` and give it as --fleet-key-file, or listen on 127.0.0.1`
    mistakes.push(problemAt('listen', what))
  }
  const exposed = config.libp2pListen.find((address) => !isLoopback(hostOf(address)))
  if (exposed !== undefined && !hasKey) {
    mistakes.push(problemAt('libp2pListen', `${exposed} can be reached from other hosts: that needs a fleet key`))
  }
  if (config.libp2pDiscover === 'on' && !hasKey) {
    mistakes.push(
      problemAt('libp2pDiscover', 'others on the local network would find this node: that needs a fleet key'),
    )
  }
  if (http !== undefined && !isLoopback(http.host) && config.httpCert === undefined) {
    const what = `${http.host} can be reached from other hosts, and tokens travel in the clear: give it a certificate with --http-cert and --http-key, or put a proxy before it that speaks TLS`
    warnings.push(problemAt('http', what))
  }
  if (oldFleetKeys.length > 0 && !hasKey)
    mistakes.push(problemAt('oldFleetKeys', 'there are old keys, but none in use: set the fleet key'))
  for (const [cert, key] of [
    ['tlsCert', 'tlsKey'],
    ['httpCert', 'httpKey'],
  ] as const) {
    if ((config[cert] === undefined) === (config[key] === undefined)) continue
    const [present, missing] = config[cert] === undefined ? [key, cert] : [cert, key]
    mistakes.push(problemAt(present, `it needs --${flagOf(missing) ?? ''} beside it`))
  }
  if (config.tlsMutual === 'on' && config.tlsCert === undefined) {
    mistakes.push(problemAt('tlsMutual', 'certificates are shown over TLS: that needs --tls-cert and --tls-key'))
  } else if (config.tlsMutual === 'on' && config.tlsCa === undefined) {
    const what = 'a certificate of any authority that the system trusts is enough to reach the check of the fleet key'
    warnings.push(problemAt('tlsMutual', `${what}: set --tls-ca`))
  }
  const boundEndpoints = new Map<string, SettingName>()
  for (const [name, endpoint] of Object.entries({ listen, http }) as [SettingName, ListenAddress | undefined][]) {
    if (endpoint === undefined || endpoint.port === 0) continue
    const text = endpointText(endpoint)
    const other = boundEndpoints.get(text)
    if (other === undefined) boundEndpoints.set(text, name)
    else mistakes.push(problemAt(name, `--${other} is ${text} already: take another port`))
  }
  if (advertise === undefined && listen !== undefined && isWildcardHost(listen.host)) {
    const what = `it listens on all addresses and cannot tell which of them others reach: set --advertise, or nobody dials it`
    warnings.push(problemAt('listen', what))
  }
  const defaultTransport = config.transport
  const kind =
    advertise?.startsWith('/') === true ? 'libp2p' : advertise?.includes('://') === true ? 'ws' : defaultTransport
  const isListening =
    (kind === defaultTransport && listen !== undefined) || (kind === 'libp2p' && config.libp2pListen.length > 0)
  if (advertise !== undefined && !isListening) {
    warnings.push(problemAt('advertise', `this node does not listen over ${kind}: nobody reaches it there`))
  }
  const ownAddress = listen === undefined ? undefined : `ws://${endpointText(listen)}`
  if (ownAddress !== undefined && join.includes(ownAddress)) {
    warnings.push(problemAt('join', `${ownAddress} is this node itself`))
  }
  if (!hasKey && join.some((seed) => !isLoopback(hostOf(seed)))) {
    warnings.push(problemAt('join', 'there is no fleet key: without one this node dials nobody beyond this host'))
  }
  const webhooks = [
    ...config.conflictTargets.map((endpoint) => ['conflictTargets', endpoint] as const),
    ...config.conflictResolvers.map(({ at: endpoint }) => ['conflictResolvers', endpoint] as const),
    ...config.conflictDetectors.map(({ at: endpoint }) => ['conflictDetectors', endpoint] as const),
    ...config.conflictActions.map(({ at: endpoint }) => ['conflictActions', endpoint] as const),
  ].flatMap(([name, endpoint]) => (endpoint !== 'log' && 'url' in endpoint ? [{ name, url: endpoint.url }] : []))
  for (const { name, url } of webhooks) {
    if (config.conflictPrivate === 'on' || !isPrivateUrl(url)) continue
    const what = `${new URL(url).host} is on this host or in its own network, where no webhook is called: set --conflict-private on to allow it`
    mistakes.push(problemAt(name, what))
  }
  if (webhooks.length > 0 && config.conflictSecret === undefined) {
    warnings.push(
      problemAt('conflictTargets', 'webhooks are not signed: set conflictSecret, or they cannot tell who asks'),
    )
  }
  const modelSettings = ['conflictModel', 'conflictModelUrl', 'conflictModelTokens'] as const
  const modelSetting = [...modelSettings, 'conflictModelKey' as const].find((name) => config[name] !== undefined)
  const unset = modelSettings.filter((name) => config[name] === undefined)
  if (modelSetting !== undefined && unset.length > 0) {
    mistakes.push(problemAt(modelSetting, `${unset.join(' and ')} must be set as well`))
  }
  for (const setting of ['conflictResolvers', 'conflictDetectors'] as const) {
    if (config.conflictModel === undefined || !config[setting].some(({ name }) => name === 'chat')) continue
    mistakes.push(problemAt(setting, 'the name must not be chat, which conflictModel takes'))
  }
  if (config.conflictModelUrl?.startsWith('http:') === true && !isPrivateUrl(config.conflictModelUrl)) {
    warnings.push(problemAt('conflictModelUrl', 'values and the key travel in the clear: use https://'))
  }
  const { embeddingsModel, embeddingsUrl, embeddingsKey } = config
  if (embeddingsUrl !== undefined && embeddingsModel === undefined) {
    mistakes.push(problemAt('embeddingsUrl', 'it needs --embeddings-model beside it'))
  }
  if (embeddingsKey !== undefined && embeddingsUrl === undefined) {
    mistakes.push(problemAt('embeddingsKey', 'it needs --embeddings-url beside it'))
  }
  if (embeddingsUrl?.startsWith('http:') === true && !isPrivateUrl(embeddingsUrl)) {
    warnings.push(problemAt('embeddingsUrl', 'memories travel in the clear: use https://'))
  }
  if (config.arbiter !== undefined && hasPassword(config.arbiter) && sources['arbiter']?.startsWith('--') === true) {
    const what =
      'everybody on this host can read command lines: leave the password out, and use PGPASSWORD or arbiterKeyFile'
    mistakes.push(problemAt('arbiter', what))
  }
  if (config.durability === 'memory') {
    warnings.push(problemAt('durability', 'a write counts as durable before any disk has it: a crash may lose it'))
  }
}

function isWildcardHost(host: string): boolean {
  return host === '0.0.0.0' || host === '::'
}

/** Parses the configuration file, which is JSON with `//` and block comments. */
function parseConfigFile(
  { path, text }: { path: string; text: string },
  mistakes: ConfigProblem[],
): Record<string, unknown> {
  const fail = (what: string): Record<string, unknown> => {
    mistakes.push({ setting: undefined, source: path, what })
    return {}
  }
  let parsed: unknown
  try {
    parsed = JSON.parse(stripComments(text))
  } catch (error) {
    return fail(`it is not JSON: ${withLineAndColumn((error as Error).message, text)}`)
  }
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) return fail('it must hold one object')
  const values: Record<string, unknown> = {}
  for (const [key, value] of Object.entries(parsed)) {
    // Editors use this key to find the schema of the file.
    if (key === '$schema') continue
    if (Object.hasOwn(settings, key)) values[key] = value
    else
      mistakes.push({
        setting: undefined,
        source: `${path}: ${key}`,
        what: `no setting is called ${key}.${didYouMean(key, settingNames)}`,
      })
  }
  return values
}

/** Replaces comments by spaces, so that positions in the text do not change. */
function stripComments(text: string): string {
  return text.replaceAll(/"(?:[^"\\\n]|\\.)*"|\/\/[^\n]*|\/\*[\s\S]*?\*\//g, (part) =>
    part.startsWith('"') ? part : part.replaceAll(/[^\n]/g, ' '),
  )
}

/** Replaces V8's `at position 17` by line and column. */
function withLineAndColumn(message: string, text: string): string {
  const [, position] = /at position (\d+)/.exec(message) ?? []
  const bareMessage = message.replace(/ in JSON at position \d+.*$| \(line \d+ column \d+\)$/s, '')
  if (position === undefined) return bareMessage
  const before = text.slice(0, Number(position)).split('\n')
  return `${bareMessage}, line ${before.length}, column ${(before.at(-1) ?? '').length + 1}`
}

/** Formats a value as a user would write it. A secret is shown only as `(set)`. */
export function showSetting(name: SettingName, config: ConfigValues): string {
  const value = config[name]
  if ('secret' in settings[name]) {
    const isSet = Array.isArray(value) ? value.length > 0 : value !== undefined
    return isSet ? '(set)' : ''
  }
  return (settings[name] as Setting<unknown>).reader.show(value)
}

/** Returns the node's embedding options; empty if no model is configured. */
export function embeddingsOf({
  embeddingsModel,
  embeddingsUrl,
  embeddingsKey,
}: ConfigValues): Pick<OpenOptions, 'embeddings'> {
  if (embeddingsModel === undefined) return {}
  const url = embeddingsUrl === undefined ? {} : { url: embeddingsUrl }
  return { embeddings: { model: embeddingsModel, ...url, ...(embeddingsKey !== undefined && { key: embeddingsKey }) } }
}
