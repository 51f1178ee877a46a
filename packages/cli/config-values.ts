/**
 * Parsers for setting values: addresses, sizes, durations, choices and lists. A reader accepts a string from a flag or
 * environment variable, or JSON from the configuration file, and throws a readable error if the value is invalid.
 */
import { isIP } from 'node:net'
import { isAbsolute } from 'node:path'
import { limits } from '../../src/base/limits.ts'
import { didYouMean } from '../../src/base/nearest.ts'
import { utf8Length } from '../../src/base/bytes.ts'
import { logLevels, logParts, type LogLevel, type LogLevels, type LogPart } from './observe/levels.ts'
import type { CommandOptions, WebhookOptions } from '../../src/node/conflicts/job-options.ts'
import { isMultiaddress, parseMultiaddress } from '../../src/transport/multiaddress.ts'

export interface ValueReader<T> {
  /** The placeholder for the value in help texts: `DIR`, `HOST:PORT`. */
  readonly takes: string
  readonly many?: true
  read(value: unknown): T
  show(value: T): string
}

/**
 * Creates a reader for a string value. `expected` describes valid input in error messages. By default the value is
 * displayed as it was parsed.
 */
export function stringReader<T>(
  takes: string,
  expected: string,
  read: (input: string) => T,
  show: (value: T) => string = (value) => String(value ?? ''),
): ValueReader<T> {
  return { takes, read: (value) => read(requireString(value, expected)), show }
}

export interface ListenAddress {
  readonly host: string
  readonly port: number
}

function requireString(value: unknown, expected: string): string {
  if (typeof value !== 'string') throw new TypeError(`it must be ${expected}, not ${JSON.stringify(value)}`)
  const trimmed = value.trim()
  if (/\p{Cc}/u.test(trimmed)) throw new TypeError('it holds a control character')
  return trimmed
}

export function plainText(takes: string, empty?: 'may be empty'): ValueReader<string> {
  return stringReader(takes, 'a text', (input) => {
    if (input === '' && empty === undefined) throw new TypeError('it is empty')
    if (utf8Length(input) > limits.zoneBytes && empty !== undefined) {
      throw new TypeError(`it is longer than ${limits.zoneBytes} bytes`)
    }
    return input
  })
}

export function listReader<T>(itemReader: ValueReader<T>): ValueReader<readonly T[]> {
  return {
    takes: itemReader.takes,
    many: true,
    read: (value) => {
      const items: unknown[] = Array.isArray(value) ? value : requireString(value, 'a text or a list').split(',')
      return items.filter((item) => typeof item !== 'string' || item.trim() !== '').map((item) => itemReader.read(item))
    },
    show: (values) => values.map((value) => itemReader.show(value)).join(','),
  }
}

export function choice<const T extends string>(choices: readonly T[]): ValueReader<T> {
  const read = (input: string): T => {
    const match = choices.find((word) => word === input)
    if (match !== undefined) return match
    throw new TypeError(`${input} is not one of ${choices.join(', ')}.${didYouMean(input, choices)}`)
  }
  return stringReader(choices.join('|'), `one of ${choices.join(', ')}`, read)
}

type Units = readonly (readonly [name: string, factor: number])[]

const sizeUnits: Units = [
  ['B', 1],
  ['kB', 1e3],
  ['MB', 1e6],
  ['GB', 1e9],
  ['KiB', 2 ** 10],
  ['MiB', 2 ** 20],
  ['GiB', 2 ** 30],
  ['TiB', 2 ** 40],
]

const timeUnits: Units = [
  ['ms', 1],
  ['s', 1000],
  ['m', 60_000],
  ['h', 3_600_000],
  ['d', 86_400_000],
]

function quantityReader(takes: string, example: string, units: Units): ValueReader<number> {
  return {
    takes,
    read: (value) => {
      if (typeof value === 'number') return requireNonNegativeInteger(value)
      const input = requireString(value, `a number, or a text such as ${example}`)
      const [, number, unit = ''] = /^(\d[\d_]*(?:\.\d+)?)\s*([a-z]*)$/i.exec(input) ?? []
      if (number === undefined) throw new TypeError(`${input} is not a number, or a text such as ${example}`)
      const matchedUnit = unit === '' ? units[0] : units.find(([name]) => name.toLowerCase() === unit.toLowerCase())
      if (matchedUnit === undefined) {
        throw new TypeError(`${unit} is no unit; there are ${units.map(([name]) => name).join(', ')}`)
      }
      return requireNonNegativeInteger(Math.round(Number(number.replaceAll('_', '')) * matchedUnit[1]))
    },
    show: (value) => {
      const exactUnits = units.filter(([, factor]) => value >= factor && value % factor === 0)
      const [name, factor] = exactUnits.reduce((largest, unit) => (unit[1] > largest[1] ? unit : largest), [
        '',
        1,
      ] as const)
      return `${value / factor}${name}`
    },
  }
}

function requireNonNegativeInteger(value: number): number {
  if (!Number.isSafeInteger(value) || value < 0) throw new TypeError(`${value} is not a whole number from 0`)
  return value
}

/** A count of at least 1. */
export const countValue: ValueReader<number> = {
  takes: 'NUMBER',
  read: (value) => {
    const count =
      typeof value === 'number' ? value : Number(requireString(value, 'a whole number from 1').replaceAll('_', ''))
    if (!Number.isSafeInteger(count) || count < 1)
      throw new TypeError(`${JSON.stringify(value)} is not a whole number from 1`)
    return count
  },
  show: String,
}

export const bytes: ValueReader<number> = quantityReader('SIZE', '64MiB', sizeUnits)
export const duration: ValueReader<number> = quantityReader('TIME', '24h', timeUnits)

function parseEndpoint(input: string): ListenAddress {
  const [, bracketed, plainHost, port] = /^(?:\[([^\]]+)\]|([^:/\s]*)):(\d{1,5})$/.exec(input) ?? []
  const host = bracketed ?? plainHost
  if (host === undefined || port === undefined)
    throw new TypeError(`${input} is not HOST:PORT, such as 127.0.0.1:7400 or [::1]:7400`)
  if (Number(port) > 65_535) throw new TypeError(`${port} is no port: they end at 65535`)
  if (bracketed !== undefined && isIP(bracketed) !== 6) throw new TypeError(`${bracketed} is no IPv6 address`)
  if (!/^[\w.:%-]*$/.test(host)) throw new TypeError(`${host} is no host name`)
  return { host, port: Number(port) }
}

export function endpointText({ host, port }: ListenAddress): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`
}

export const listenText: ValueReader<ListenAddress | undefined> = stringReader(
  'HOST:PORT',
  'HOST:PORT or none',
  (input) => {
    if (input === 'none') return undefined
    const address = parseEndpoint(input.replace(/^(?:wss?|https?):\/\//, '').replace(/\/$/, ''))
    return address.host === '' ? { ...address, host: '0.0.0.0' } : address
  },
  (value) => (value === undefined ? 'none' : endpointText(value)),
)

const schemes: readonly string[] = ['ws', 'wss']

/** A seed node. With `dns:`, every address that the name resolves to is a seed. */
export const joinText: ValueReader<string> = stringReader('ADDRESS', 'an address', (input) => {
  if (isMultiaddress(input)) return parseMultiaddress(input).text
  const [, scheme = 'ws', dns, rest = ''] = /^(?:(\w+):\/\/|(dns:))?(.*?)\/?$/.exec(input) ?? []
  if (!schemes.includes(scheme)) {
    throw new TypeError(`${scheme}:// is not spoken here: write ws://HOST:PORT, wss://HOST:PORT or dns:NAME:PORT`)
  }
  const address = parseEndpoint(rest)
  if (address.host === '' || address.port === 0) throw new TypeError(`${input} names no host and port to dial`)
  return `${dns ?? `${scheme}://`}${endpointText(address)}`
})

/** A host name as in the Host header, without the port. */
export const hostText: ValueReader<string> = stringReader('NAME', 'a name', (input) => {
  const name = input.replace(/^\[(.*)\]$/, '$1')
  if (isIP(name) === 6 || /^[^\s:/]+$/.test(name)) return name
  throw new TypeError(`${input} is not a name alone, such as host-a`)
})

/**
 * A web origin, normalized as browsers send it. Origins of browser extensions are not web URLs and are kept unchanged.
 */
export const originText: ValueReader<string> = stringReader('ORIGIN', 'an origin', (input) => {
  const url = /^[\w+.-]+:\/\//.test(input) && URL.canParse(input) ? new URL(input) : undefined
  if (url === undefined || !['', '/'].includes(url.pathname + url.search + url.hash)) {
    throw new TypeError(`${input} is not like https://ops.example`)
  }
  return url.origin === 'null' ? input : url.origin
})

/** A libp2p multiaddress, such as `/ip4/0.0.0.0/tcp/7402`. */
export const multiaddress: ValueReader<string> = stringReader('MULTIADDR', 'an address', (input) => {
  if (!isMultiaddress(input)) throw new TypeError(`${input} is not like /ip4/127.0.0.1/tcp/7402`)
  return parseMultiaddress(input).text
})

/** An address without a scheme uses the protocol on which the node listens. */
export const advertiseText: ValueReader<string | undefined> = stringReader('ADDRESS', 'an address', (input) => {
  const address = joinText.read(input)
  if (address.startsWith('dns:')) throw new TypeError('others dial one address, not a name with many')
  return isMultiaddress(input) || input.includes('://')
    ? address
    : endpointText(parseEndpoint(input.replace(/\/$/, '')))
})

/** An external endpoint: a webhook or a command. */
export type ExternalEndpoint = Pick<WebhookOptions, 'url'> | CommandOptions

function parseExternalEndpoint(input: string): ExternalEndpoint {
  const [, command] = /^command:(.*)$/s.exec(input) ?? []
  if (command !== undefined) {
    const words = command.trim().split(/\s+/)
    if (!isAbsolute(words[0] ?? '')) throw new TypeError('a command is an absolute path, and arguments')
    return { command: words }
  }
  if (!/^https?:\/\//.test(input) || !URL.canParse(input)) {
    throw new TypeError('it is neither https://… nor command:/path/of/a/program')
  }
  return { url: input }
}

/** Formats an endpoint. Only the origin of a webhook is shown, because the full URL may be a credential. */
function formatExternalEndpoint(target: ExternalEndpoint): string {
  if ('command' in target) return `command:${target.command.join(' ')}`
  const { origin, href } = new URL(target.url)
  return href === `${origin}/` ? origin : `${origin}/…`
}

export const targetText: ValueReader<ExternalEndpoint | 'log'> = stringReader(
  'TARGET',
  'a target',
  (input) => (input === 'log' ? input : parseExternalEndpoint(input)),
  (target) => (target === 'log' ? target : formatExternalEndpoint(target)),
)

export interface NamedEndpoint {
  readonly name: string
  readonly at: ExternalEndpoint
}

export const namedEndpoint: ValueReader<NamedEndpoint> = stringReader(
  'NAME=TARGET',
  'NAME=https://…',
  (input) => {
    const [, name = '', rest = ''] = /^([^=]+)=(.*)$/s.exec(input) ?? []
    if (name.trim() === '') throw new TypeError('it is not NAME=https://… or NAME=command:/path')
    return { name: name.trim(), at: parseExternalEndpoint(rest.trim()) }
  },
  ({ name, at }) => `${name}=${formatExternalEndpoint(at)}`,
)

export const urlText: ValueReader<string | undefined> = stringReader('URL', 'a URL', (url) => {
  if (/^https?:\/\//.test(url) && URL.canParse(url)) return url
  throw new TypeError('it does not begin with https:// or http://')
})

/** The API key of an external service, in any format. */
export const serviceKeyText: ValueReader<string | undefined> = { ...plainText('KEY'), show: () => '(set)' }

/** The secret that signs webhooks. The minimum length prevents guessing. */
export const signingSecret: ValueReader<string | undefined> = stringReader(
  'SECRET',
  'a text',
  (secret) => {
    if (secret.length >= 16) return secret
    throw new TypeError('it is shorter than 16 characters')
  },
  () => '(set)',
)

/** Returns the host of a dial address. */
export function hostOf(address: string): string {
  if (isMultiaddress(address)) return parseMultiaddress(address).host
  return /^(?:dns:|\w+:\/\/)\[?(.*?)\]?:\d+$/.exec(address)?.[1] ?? ''
}

export const pattern: ValueReader<string> = stringReader('SPACE', 'a name', (input) => {
  if (/\*./.test(input)) throw new TypeError(`${input}: a star stands at the end only`)
  return input
})

/**
 * Creates a reader for a setting that has been removed. It rejects any value but `none`, with a message that names the
 * replacement.
 */
export const removedSetting = (instead: string): ValueReader<undefined> => ({
  takes: 'none',
  read: (value) => {
    if (value !== 'none') throw new TypeError(instead)
  },
  show: () => 'none',
})

export const levelsText: ValueReader<LogLevels> = {
  takes: 'LEVELS',
  read: (value) => {
    let all: LogLevel = 'info'
    const parts: Partial<Record<LogPart, LogLevel>> = {}
    for (const word of requireString(value, 'levels such as info,gossip=debug').split(',')) {
      const [first = '', second] = word.trim().split('=')
      if (second === undefined) all = choice(logLevels).read(first)
      else parts[choice(logParts).read(first)] = choice(logLevels).read(second)
    }
    return { all, parts }
  },
  show: ({ all, parts }) => [all, ...Object.entries(parts).map(([part, level]) => `${part}=${level}`)].join(','),
}
