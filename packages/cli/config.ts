/**
 * The settings of a node, in one table with one order of precedence: flag, environment variable, configuration file,
 * default. No other source is read. All errors are detected before anything is opened, and are reported together, each
 * with its source and a likely correction.
 *
 * The other spellings are derived from the name in the table: `retentionMs` is `--retention-ms`, `SKEIN_RETENTION_MS`, and `"retentionMs"`
 * in the file. docs/reference/config.md is generated from this table.
 */
import { getNodeValue, parseTree, printParseErrorCode, type ParseError } from 'jsonc-parser'
import type { MemoryOptions } from '@skein/memory/plugin'
import { didYouMean, limits, SkeinError } from '@skein/core/base'
import { isLoopback } from '@skein/core/primitives'
import {
  advertiseText,
  choice,
  countValue,
  endpointText,
  hostOf,
  hostText,
  joinText,
  levelsText,
  listReader,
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
} from './config-value-parsers.ts'
import type { ListenAddress } from './config-value-parsers.ts'
import { bytes, duration, type ValueReader } from './parse-sizes-and-durations.ts'
import { hasPassword, parseArbiterUrl } from '@skein/core/tasks/arbiter'
import { isPrivateUrl, parseJoinToken } from '@skein/core/keys'

/** The address of an arbiter. Logs and status show it without the password. */
const arbiterText: ValueReader<string> = stringReader(
  'ADDRESS',
  'a string',
  (address) => parseArbiterUrl(address) && address,
  (value) => (value === undefined ? '' : parseArbiterUrl(value).name),
)

/** A join token. It is validated with `parseJoinToken`, whose errors do not echo the key. */
const keyText: ValueReader<string> = stringReader(
  'KEY',
  'a string',
  (key) => parseJoinToken(key) && key,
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
    help: 'The listen address for peers. Port 0 picks a free port, and `none` disables listening.',
  },
  http: {
    reader: listenText,
    fallback: '127.0.0.1:7401',
    help: 'The listen address for clients and the command line. With `none`, only the socket in the data directory is served.',
  },
  httpAuth: {
    reader: choice(['token', 'none']),
    fallback: 'token',
    help: 'Whether requests to the HTTP address need a token. With `none`, every user of this host has all permissions, and the address must be loopback.',
  },
  httpCert: {
    reader: plainText('FILE'),
    help: 'Certificate chain (PEM). Enables HTTPS on the HTTP port.',
  },
  httpKey: { reader: plainText('FILE'), help: 'Private key of the certificate (PEM).' },
  httpNames: {
    reader: listReader(hostText),
    fallback: [],
    help: 'Host names that HTTP requests may use, in addition to loopback names and the listen address.',
  },
  httpOrigins: {
    reader: listReader(originText),
    fallback: [],
    help: 'Origins of web pages that may send requests, such as `https://ops.example`. All others are rejected.',
  },
  tokenFile: {
    reader: plainText('FILE'),
    help: 'A file of [tokens that you provide](security.md#tokens-from-a-file), one `AGENT TOKEN GRANT...` per line. Changes take effect without a restart.',
  },
  httpRate: {
    reader: countValue,
    fallback: String(limits.httpRequestsPerSecond),
    help: 'The rate limit of each token, in requests per second over HTTP and the stream. Excess requests get `rate_limited`.',
  },
  jwtKeys: {
    reader: plainText('FILE'),
    help: 'Accept signed tokens (JWTs) that one of these public keys verifies. The file holds PEM keys or a JSON Web Key Set, and changes apply without a restart.',
  },
  jwtAudience: {
    reader: plainText('NAME'),
    fallback: 'skein',
    help: 'The `aud` claim that signed tokens must have. Give each fleet its own if one issuer serves several.',
  },
  join: {
    reader: listReader(joinText),
    fallback: [],
    help: 'Seed nodes: `ws://host:7400`, `host:7400`, or `dns:name:7400` for all addresses of a name. Repeat the flag, or separate them with commas.',
  },
  advertise: {
    reader: advertiseText,
    help: 'The address that peers dial, if it differs from `listen`: `host:7400`, or the `wss://` URL of an HTTPS proxy in front of it.',
  },
  joinToken: {
    reader: keyText,
    secret: true,
    help: 'The secret with which a node joins its fleet. It has no flag: use `joinTokenFile` or the environment.',
  },
  joinTokenFile: {
    reader: plainText('FILE'),
    help: 'A file with the join token. `skein join-token new` creates the file.',
  },
  name: {
    reader: plainText('NAME'),
    help: 'The name of the node. The default is the host name.',
  },
  uniqueName: {
    reader: choice(['off', 'on']),
    fallback: 'off',
    help: 'No other node has this name, so peers forget any earlier node of that name, such as the one whose disk was replaced.',
  },
  zone: {
    reader: plainText('NAME', 'may be empty'),
    fallback: '',
    help: 'The location of the node, such as a rack or a data centre. Nodes open fewer links across zones, and compress the traffic on them.',
  },
  spaces: {
    reader: listReader(pattern),
    fallback: ['*'],
    help: 'The spaces that this node holds: names, or prefixes that end in `*`. Any other space fails with `not_held`, unless it is already on disk.',
  },
  durability: {
    reader: choice(['memory', 'os', 'disk']),
    fallback: 'disk',
    help: 'The default durability level: `disk` survives a power failure, `os` a process crash, `memory` neither.',
  },
  retentionMs: {
    reader: duration,
    fallback: '1d',
    help: 'How long the log is retained. A node that is unreachable for longer catches up by Merkle-tree comparison.',
  },
  retentionBytes: {
    reader: bytes,
    help: 'The size of the log that each space retains. The default is 1 GiB where the disk allows, and at least 64 MiB. It can grow to four times as much while a node is unreachable, and further if no other disk has the changes.',
  },
  auditMs: {
    reader: duration,
    help: 'How long the audit log is retained, such as `365d`. By default, its newest 500,000 lines are retained.',
  },
  tasksMs: {
    reader: duration,
    fallback: '30d',
    help: 'How long finished tasks are retained. Those with a receipt are retained for ten years.',
  },
  cacheBytes: { reader: bytes, fallback: '32MiB', help: 'The size of the entry cache.' },
  documentCacheBytes: {
    reader: bytes,
    fallback: '512MiB',
    help: 'Memory for the documents that editors have open and for long lists, in addition to the entry cache.',
  },
  documentBytes: {
    reader: bytes,
    fallback: '64MiB',
    help: 'The memory that one Yjs or Automerge document may take. Use the same value on every node.',
  },
  log: {
    reader: levelsText,
    fallback: 'info',
    help: 'The log level, overall or per component: `info,gossip=debug`. With `--json`, each line of the log is JSON.',
  },
  transport: {
    reader: choice(['ws', 'libp2p']),
    fallback: 'ws',
    help: 'The protocol of `listen`, and of a plain `host:port` in `join`. Addresses that start with a slash always use libp2p.',
  },
  libp2pListen: {
    reader: listReader(multiaddress),
    fallback: [],
    help: 'An additional address over libp2p: `/ip4/0.0.0.0/tcp/7402`, or through a relay `/ip4/…/tcp/…/p2p/…/p2p-circuit`.',
  },
  libp2pRelay: {
    reader: choice(['off', 'on']),
    fallback: 'off',
    help: 'Relay libp2p connections for other nodes. They listen on the address that this node prints at startup, followed by `/p2p-circuit`.',
  },
  libp2pDiscover: {
    reader: choice(['off', 'on']),
    fallback: 'off',
    help: 'Discover nodes of the fleet on the local network by mDNS.',
  },
  conflictTargets: {
    reader: listReader(targetText),
    fallback: [],
    help: 'Where conflict notifications are sent: `https://…`, `command:/path/to/program` or `log`. The first target is notified when a conflict is raised, and each further one when it is overdue. Use the same value on all nodes.',
  },
  conflictResolvers: {
    reader: listReader(namedEndpoint),
    fallback: [],
    help: 'Services that propose decisions, by the names that policies use: `model=https://…`.',
  },
  conflictDetectors: {
    reader: listReader(namedEndpoint),
    fallback: [],
    help: 'Services that check whether two writes contradict each other, by the names that `meaning` rules use: `nli=https://…`. The first one also receives the memories of agents.',
  },
  conflictModel: {
    reader: plainText('NAME'),
    help: 'The model that finds contradictions, such as `Xenova/DeBERTa-v3-base-mnli-fever-anli`, or its folder. It runs locally as the detector `nli`, which requires the package `@huggingface/transformers`. With `conflictModelUrl` and `conflictModelTokens`, it is a chat model instead, which serves as the detector and the resolver named `chat`.',
  },
  conflictModelUrl: {
    reader: urlText,
    help: 'The OpenAI-compatible API that serves a chat model: `http://127.0.0.1:11434/v1` for Ollama. It receives the values that rules and policies send to `chat`, and the memories of agents unless there is another detector.',
  },
  conflictModelKey: {
    reader: serviceKeyText,
    secret: true,
    help: 'The key for `conflictModelUrl`. It has no flag: use the environment or the file.',
  },
  conflictModelTokens: {
    reader: countValue,
    help: 'The maximum number of tokens that this node spends on the chat model per UTC day.',
  },
  conflictActions: {
    reader: listReader(namedEndpoint),
    fallback: [],
    help: 'Services that undo an effect, by the names that decisions use: `refund-back=https://…`.',
  },
  conflictSecret: {
    reader: signingSecret,
    secret: true,
    help: 'The secret that signs webhook requests (HMAC-SHA256). It has no flag: use the environment or the file.',
  },
  conflictPrivate: {
    reader: choice(['off', 'on']),
    fallback: 'off',
    help: 'Allow webhooks to loopback and private network addresses.',
  },
  consoleUrl: {
    reader: urlText,
    help: 'The public URL of the console, such as `https://skein.example/`. Conflict notifications then link to it.',
  },
  embeddingsModel: {
    reader: plainText('NAME'),
    help: 'The embedding model for semantic search of memories, such as `Xenova/all-MiniLM-L6-v2`. Without `embeddingsUrl` it runs locally, which requires the package `@huggingface/transformers`.',
  },
  embeddingsUrl: {
    reader: urlText,
    help: 'An OpenAI-compatible endpoint that serves the model: `http://127.0.0.1:11434/v1` for Ollama. It receives the text of every memory.',
  },
  embeddingsKey: {
    reader: serviceKeyText,
    secret: true,
    help: 'The key for `embeddingsUrl`. It has no flag: use the environment or the file.',
  },
  arbiter: {
    reader: arbiterText,
    help: 'The storage that holds the locks of exclusive tasks: `postgres://USER@HOST/DATABASE`, or `node:` and the id of a node. Use the same value on all nodes.',
  },
  arbiterKeyFile: {
    reader: plainText('FILE'),
    help: "A file with the arbiter's password, in a line `PGPASSWORD=…`. By default it comes from the environment.",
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

/** Returns the flag name without its leading dashes, such as `retention-ms`, or undefined for a secret. */
export function flagOf(name: SettingName): string | undefined {
  return 'secret' in settings[name] ? undefined : name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)
}

export function variableOf(name: SettingName): string {
  return `SKEIN_${name.replaceAll(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()}`
}

/** Environment variables of the CLI that are not node settings. */
const otherVariables: readonly string[] = ['SKEIN_CONFIG', 'SKEIN_NODE', 'SKEIN_TOKEN', 'SKEIN_AGENT', 'SKEIN_SPACE']
/**
 * Matches the environment variables that Kubernetes injects into containers if a service is named `skein` or `skein-…`.
 * They start with `SKEIN_`, but must not be reported as unknown settings.
 */
const kubernetesVariables = /_(SERVICE_HOST|SERVICE_PORT\w*|PORT(_\d+_\w+)?)$|^SKEIN_PORT$/

/** A human-readable description of where a value came from. */
type Source = string

export interface ConfigProblem {
  readonly setting: SettingName | undefined
  readonly source: Source
  readonly message: string
}

interface KeyFile {
  readonly text: string
  readonly isPrivate: boolean
}

interface ConfigSources {
  /** The values of command-line flags, keyed by setting name. A repeated flag has several values. */
  readonly flags?: Readonly<Partial<Record<SettingName, readonly string[]>>>
  readonly environment?: Readonly<Record<string, string | undefined>>
  readonly file?: { readonly path: string; readonly text: string }
  /** Reads the file that the `joinTokenFile` setting names. Throws if the file is unreadable. */
  readonly readKeyFile?: (path: string) => KeyFile
}

export interface ResolvedConfig {
  readonly config: ConfigValues
  readonly sources: Readonly<Record<SettingName, Source>>
  /** Errors that prevent the node from starting. */
  readonly errors: readonly ConfigProblem[]
  /** Problems that the operator should know of, but that do not prevent startup. */
  readonly warnings: readonly ConfigProblem[]
}

export function resolveConfig({ flags = {}, environment = {}, file, readKeyFile }: ConfigSources): ResolvedConfig {
  const errors: ConfigProblem[] = []
  const warnings: ConfigProblem[] = []
  const fileValues = file === undefined ? {} : parseConfigFile(file, errors)
  const values: Record<string, unknown> = {}
  const sources: Record<string, Source> = {}
  for (const name of settingNames) {
    const { reader, fallback }: Setting<unknown> = settings[name]
    const read = (source: Source, value: unknown): void => {
      sources[name] = source
      try {
        values[name] = reader.read(value)
      } catch (error) {
        errors.push({ setting: name, source, message: (error as Error).message })
        values[name] = fallback === undefined ? undefined : reader.read(fallback)
      }
    }
    const [flag, variable] = [flags[name], variableOf(name)]
    if (flag !== undefined) read(`--${flagOf(name) ?? name}`, flag.join(','))
    // Ignore an empty environment variable, because many tools use the empty string to mean "unset".
    else if (environment[variable] !== undefined && environment[variable] !== '') read(variable, environment[variable])
    else if (Object.hasOwn(fileValues, name)) read(`${file?.path ?? ''}: ${name}`, fileValues[name])
    else {
      sources[name] = 'default'
      // Use the setting's default, or undefined if it has none. List settings declare an empty list as their default,
      // so they are never undefined.
      values[name] = fallback === undefined ? undefined : reader.read(fallback)
    }
  }
  for (const name of Object.keys(environment)) {
    if (!name.startsWith('SKEIN_') || otherVariables.includes(name) || kubernetesVariables.test(name)) continue
    const settingVariables = settingNames.map(variableOf)
    if (settingVariables.includes(name)) continue
    const message = `unknown setting ${name}.${didYouMean(name, settingVariables)}`
    warnings.push({ setting: undefined, source: name, message })
  }
  const config = values as unknown as ConfigValues
  const withKeys = readKeyFile === undefined ? config : keysFromFile(config, sources, readKeyFile, errors, warnings)
  checkCombinations(withKeys, sources, errors, warnings)
  return { config: withKeys, sources: sources as Record<SettingName, Source>, errors, warnings }
}

function keysFromFile(
  config: ConfigValues,
  sources: Record<string, Source>,
  readKeyFile: (path: string) => KeyFile,
  errors: ConfigProblem[],
  warnings: ConfigProblem[],
): ConfigValues {
  const { joinTokenFile } = config
  if (joinTokenFile === undefined) return config
  const source = sources['joinTokenFile'] ?? ''
  const fail = (message: string): ConfigValues => {
    errors.push({ setting: 'joinTokenFile', source, message })
    return config
  }
  if (config.joinToken !== undefined)
    return fail(`a join token is already set by ${sources['joinToken'] ?? ''}: use only one`)
  try {
    const { text, isPrivate } = readKeyFile(joinTokenFile)
    const joinToken = parseKeyFile(text)
    if (joinToken === undefined) return fail(`${joinTokenFile} contains no token; \`skein join-token new\` creates one`)
    if (!isPrivate) {
      const message = `other users can read ${joinTokenFile}: chmod 600 it`
      warnings.push({ setting: 'joinTokenFile', source, message })
    }
    sources['joinToken'] = joinTokenFile
    return { ...config, joinToken }
  } catch (error) {
    return fail((error as Error).message)
  }
}

/** Parses a key file: one key per line, of which the first is active. Lines that begin with # are comments. */
export function parseKeyFile(text: string): string | undefined {
  const lines = text.split('\n').map((line) => line.trim())
  const [key, ...more] = lines.filter((line) => line !== '' && !line.startsWith('#'))
  if (more.length > 0) throw new SkeinError('invalid_argument', 'a key file must contain only one key')
  return key === undefined ? undefined : keyText.read(key)
}

/** Checks for settings that are valid individually, but invalid or unsafe in combination. */
function checkCombinations(
  config: ConfigValues,
  sources: Readonly<Record<string, Source>>,
  errors: ConfigProblem[],
  warnings: ConfigProblem[],
): void {
  const problemAt = (setting: SettingName, message: string): ConfigProblem => ({
    setting,
    source: sources[setting] ?? '',
    message,
  })
  const { listen, http, advertise, joinToken, join } = config
  const hasKey = joinToken !== undefined || config.joinTokenFile !== undefined
  if (listen !== undefined && !isLoopback(listen.host) && !hasKey) {
    const message = `${listen.host} is reachable from other hosts, and without a join token any of them could join and write. Create one with \`skein join-token new\` and pass it as --join-token-file, or listen on 127.0.0.1`
    errors.push(problemAt('listen', message))
  }
  const exposed = config.libp2pListen.find((address) => !isLoopback(hostOf(address)))
  if (exposed !== undefined && !hasKey) {
    errors.push(problemAt('libp2pListen', `${exposed} is reachable from other hosts, which requires a join token`))
  }
  if (config.libp2pDiscover === 'on' && !hasKey) {
    errors.push(
      problemAt('libp2pDiscover', 'discovery exposes this node to the local network, which requires a join token'),
    )
  }
  if (http !== undefined && !isLoopback(http.host) && config.httpAuth === 'none') {
    errors.push(problemAt('httpAuth', `${http.host} is reachable from other hosts, which requires tokens`))
  }
  if (http !== undefined && !isLoopback(http.host) && config.httpCert === undefined) {
    const message = `${http.host} is reachable from other hosts, and tokens travel in the clear: set a certificate with --http-cert and --http-key, or use a TLS-terminating proxy`
    warnings.push(problemAt('http', message))
  }
  if ((config.httpCert === undefined) !== (config.httpKey === undefined)) {
    const [present, missing] =
      config.httpCert === undefined ? (['httpKey', 'httpCert'] as const) : (['httpCert', 'httpKey'] as const)
    errors.push(problemAt(present, `also requires --${flagOf(missing) ?? ''}`))
  }
  const boundEndpoints = new Map<string, SettingName>()
  for (const [name, endpoint] of Object.entries({ listen, http }) as [SettingName, ListenAddress | undefined][]) {
    if (endpoint === undefined || endpoint.port === 0) continue
    const text = endpointText(endpoint)
    const other = boundEndpoints.get(text)
    if (other === undefined) boundEndpoints.set(text, name)
    else errors.push(problemAt(name, `--${other} already uses ${text}: choose another port`))
  }
  if (advertise === undefined && listen !== undefined && isWildcardHost(listen.host)) {
    const message =
      'the node listens on all interfaces and cannot tell which address peers can reach: set --advertise, or no peer will dial it'
    warnings.push(problemAt('listen', message))
  }
  const defaultTransport = config.transport
  const kind =
    advertise?.startsWith('/') === true ? 'libp2p' : advertise?.includes('://') === true ? 'ws' : defaultTransport
  const isListening =
    (kind === defaultTransport && listen !== undefined) || (kind === 'libp2p' && config.libp2pListen.length > 0)
  if (advertise !== undefined && !isListening) {
    warnings.push(problemAt('advertise', `this node does not listen over ${kind}, so peers cannot reach it there`))
  }
  const ownAddress = listen === undefined ? undefined : endpointText(listen)
  if (ownAddress !== undefined && (join.includes(ownAddress) || join.includes(`ws://${ownAddress}`))) {
    warnings.push(problemAt('join', `${ownAddress} is this node's own address`))
  }
  if (!hasKey && join.some((seed) => !isLoopback(hostOf(seed)))) {
    warnings.push(problemAt('join', 'without a join token, this node dials only loopback addresses'))
  }
  const webhooks = [
    ...config.conflictTargets.map((endpoint) => ['conflictTargets', endpoint] as const),
    ...config.conflictResolvers.map(({ at: endpoint }) => ['conflictResolvers', endpoint] as const),
    ...config.conflictDetectors.map(({ at: endpoint }) => ['conflictDetectors', endpoint] as const),
    ...config.conflictActions.map(({ at: endpoint }) => ['conflictActions', endpoint] as const),
  ].flatMap(([name, endpoint]) => (endpoint !== 'log' && 'url' in endpoint ? [{ name, url: endpoint.url }] : []))
  for (const { name, url } of webhooks) {
    if (config.conflictPrivate === 'on' || !isPrivateUrl(url)) continue
    const message = `${new URL(url).host} is a loopback or private address, to which webhooks are blocked: set --conflict-private on to allow it`
    errors.push(problemAt(name, message))
  }
  if (webhooks.length > 0 && config.conflictSecret === undefined) {
    warnings.push(
      problemAt(
        'conflictTargets',
        'webhooks are not signed: set conflictSecret, so that receivers can authenticate them',
      ),
    )
  }
  const isSet = (name: SettingName): boolean => config[name] !== undefined
  const chatSetting = (['conflictModelUrl', 'conflictModelTokens', 'conflictModelKey'] as const).find(isSet)
  const unset = (['conflictModel', 'conflictModelUrl', 'conflictModelTokens'] as const).filter((name) => !isSet(name))
  if (chatSetting !== undefined && unset.length > 0) {
    errors.push(problemAt(chatSetting, `${unset.join(' and ')} must be set as well`))
  }
  const isLocalModel = isSet('conflictModel') && chatSetting === undefined
  const [reserved, sharedSettings] = isLocalModel
    ? (['nli', ['conflictDetectors']] as const)
    : (['chat', ['conflictResolvers', 'conflictDetectors']] as const)
  for (const setting of sharedSettings) {
    if (config.conflictModel === undefined || !config[setting].some(({ name }) => name === reserved)) continue
    errors.push(problemAt(setting, `the name ${reserved} is reserved for conflictModel`))
  }
  if (isLocalModel && config.conflictDetectors.length > 0) {
    const message = 'memories go to the first of conflictDetectors, unless a `meaning` rule names the detector nli'
    warnings.push(problemAt('conflictModel', message))
  } else if (isLocalModel && !isSet('embeddingsModel')) {
    const message =
      'without --embeddings-model, fewer contradictions are found, and unrelated memories raise more false alarms'
    warnings.push(problemAt('conflictModel', message))
  }
  if (config.conflictModelUrl?.startsWith('http:') === true && !isPrivateUrl(config.conflictModelUrl)) {
    warnings.push(problemAt('conflictModelUrl', 'values and the key travel in the clear: use https://'))
  }
  const { embeddingsModel, embeddingsUrl, embeddingsKey } = config
  if (embeddingsUrl !== undefined && embeddingsModel === undefined) {
    errors.push(problemAt('embeddingsUrl', 'also requires --embeddings-model'))
  }
  if (embeddingsKey !== undefined && embeddingsUrl === undefined) {
    errors.push(problemAt('embeddingsKey', 'also requires --embeddings-url'))
  }
  if (embeddingsUrl?.startsWith('http:') === true && !isPrivateUrl(embeddingsUrl)) {
    warnings.push(problemAt('embeddingsUrl', 'memories travel in the clear: use https://'))
  }
  if (config.arbiter !== undefined && hasPassword(config.arbiter) && sources['arbiter']?.startsWith('--') === true) {
    const message =
      'every user on this host can read command lines: omit the password, and use PGPASSWORD or arbiterKeyFile'
    errors.push(problemAt('arbiter', message))
  }
  const prerequisites = [
    ['httpCert', http !== undefined, 'an address in http'],
    ['jwtAudience', config.jwtKeys !== undefined, 'jwtKeys'],
    ['arbiterKeyFile', config.arbiter?.startsWith('postgres') === true, 'a PostgreSQL arbiter'],
    ['consoleUrl', config.conflictTargets.length > 0, 'conflictTargets'],
    ['conflictSecret', webhooks.length > 0, 'a webhook'],
  ] as const
  for (const [setting, isMet, prerequisite] of prerequisites) {
    if (!isMet && sources[setting] !== 'default')
      warnings.push(problemAt(setting, `has no effect without ${prerequisite}`))
  }
  if (config.durability === 'memory') {
    warnings.push(
      problemAt('durability', 'writes count as durable before they reach any disk, so a crash may lose them'),
    )
  }
}

function isWildcardHost(host: string): boolean {
  return host === '0.0.0.0' || host === '::'
}

/** Parses the configuration file, which is JSON with comments and trailing commas. */
function parseConfigFile(
  { path, text }: { path: string; text: string },
  errors: ConfigProblem[],
): Record<string, unknown> {
  const fail = (message: string): Record<string, unknown> => {
    errors.push({ setting: undefined, source: path, message })
    return {}
  }
  const syntaxErrors: ParseError[] = []
  const tree = parseTree(text, syntaxErrors, { allowTrailingComma: true })
  if (syntaxErrors[0] !== undefined) return fail(`invalid JSON: ${describeSyntaxError(syntaxErrors[0], text)}`)
  const parsed: unknown = tree && getNodeValue(tree)
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed))
    return fail('the file must contain one object')
  const values: Record<string, unknown> = {}
  for (const [key, value] of Object.entries(parsed)) {
    // `$schema` is not a setting. Editors use this key to find the JSON Schema of the file.
    if (key === '$schema') continue
    if (Object.hasOwn(settings, key)) values[key] = value
    else
      errors.push({
        setting: undefined,
        source: `${path}: ${key}`,
        message: `unknown setting ${key}.${didYouMean(key, settingNames)}`,
      })
  }
  return values
}

/** Returns a text such as `colon expected, line 3, column 9`. */
function describeSyntaxError({ error, offset }: ParseError, text: string): string {
  const reason = printParseErrorCode(error)
    .replaceAll(/(?<=[a-z])(?=[A-Z])/g, ' ')
    .toLowerCase()
  const before = text.slice(0, offset).split('\n')
  return `${reason}, line ${before.length}, column ${(before.at(-1) ?? '').length + 1}`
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

/** Returns the node's embedding options, or undefined if no model is configured. */
export function embeddingsOf({
  embeddingsModel,
  embeddingsUrl,
  embeddingsKey,
}: ConfigValues): MemoryOptions['embeddings'] {
  if (embeddingsModel === undefined) return undefined
  const url = embeddingsUrl === undefined ? {} : { url: embeddingsUrl }
  return { model: embeddingsModel, ...url, ...(embeddingsKey !== undefined && { key: embeddingsKey }) }
}
