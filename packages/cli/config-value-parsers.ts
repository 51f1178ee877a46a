/**
 * Parsers for setting values: addresses, choices and lists. A reader accepts a string from a flag or
 * environment variable, or JSON from the configuration file, and throws a readable error if the value is invalid.
 */
import { isIP } from 'node:net'
import { isAbsolute } from 'node:path'
import { didYouMean, limits } from '@skein/core/base'
import { utf8Length } from '@skein/core/primitives'
import { logLevels, logComponents, type LogLevel, type LogLevels, type LogComponent } from './telemetry/log-levels.ts'
import type { CommandOptions, WebhookOptions } from '@skein/core'
import { isMultiaddress, parseMultiaddress } from '@skein/core/multiaddress'
import { requireString, type ValueReader } from './parse-sizes-and-durations.ts'

/**
 * Creates a reader that parses a setting from a string. `expected` describes valid input in error messages. `show`
 * formats the parsed value for display, and defaults to plain string conversion.
 */
export function stringReader<T>(
  placeholder: string,
  expected: string,
  read: (input: string) => T,
  show: (value: T) => string = (value) => String(value ?? ''),
): ValueReader<T> {
  return { placeholder, read: (value) => read(requireString(value, expected)), show }
}

export interface ListenAddress {
  readonly host: string
  readonly port: number
}

export function plainText(placeholder: string, empty?: 'may be empty'): ValueReader<string> {
  return stringReader(placeholder, 'a string', (input) => {
    if (input === '' && empty === undefined) throw new TypeError('must not be empty')
    if (utf8Length(input) > limits.zoneBytes && empty !== undefined) {
      throw new TypeError(`must be at most ${limits.zoneBytes} bytes long`)
    }
    return input
  })
}

export function listReader<T>(itemReader: ValueReader<T>): ValueReader<readonly T[]> {
  return {
    placeholder: itemReader.placeholder,
    repeatable: true,
    read: (value) => {
      const items: unknown[] = Array.isArray(value) ? value : requireString(value, 'a string or a list').split(',')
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

/** A count of at least 1. */
export const countValue: ValueReader<number> = {
  placeholder: 'NUMBER',
  read: (value) => {
    const count =
      typeof value === 'number' ? value : Number(requireString(value, 'a positive integer').replaceAll('_', ''))
    if (!Number.isSafeInteger(count) || count < 1)
      throw new TypeError(`must be a positive integer, not ${JSON.stringify(value)}`)
    return count
  },
  show: String,
}

function parseEndpoint(input: string): ListenAddress {
  const [, bracketed, plainHost, port] = /^(?:\[([^\]]+)\]|([^:/\s]*)):(\d{1,5})$/.exec(input) ?? []
  const host = bracketed ?? plainHost
  if (host === undefined || port === undefined)
    throw new TypeError(`${input} is not HOST:PORT, such as 127.0.0.1:7400 or [::1]:7400`)
  if (Number(port) > 65_535) throw new TypeError(`invalid port ${port}: must be at most 65535`)
  if (bracketed !== undefined && isIP(bracketed) !== 6) throw new TypeError(`${bracketed} is not an IPv6 address`)
  if (!/^[\w.:%-]*$/.test(host)) throw new TypeError(`${host} is not a valid host name`)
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

/**
 * Reads the address of a seed node. For an address of the form `dns:NAME:PORT`, every IP address that the name resolves
 * to is a seed. A plain `HOST:PORT` stays without a scheme, because its protocol depends on `transport`.
 */
export const joinText: ValueReader<string> = stringReader('ADDRESS', 'an address', (input) => {
  if (isMultiaddress(input)) return parseMultiaddress(input).text
  const [, scheme, dns, rest = ''] = /^(?:(\w+):\/\/|(dns:))?(.*?)\/?$/.exec(input) ?? []
  if (scheme !== undefined && !schemes.includes(scheme)) {
    throw new TypeError(`unsupported scheme ${scheme}://: use ws://HOST:PORT, wss://PROXY/PATH or dns:NAME:PORT`)
  }
  // The URL of a proxy may have a path, and needs no port.
  if (scheme === 'wss' && URL.canParse(input)) return input
  const address = parseEndpoint(rest)
  if (address.host === '' || address.port === 0) throw new TypeError(`${input} must have a host and a port to dial`)
  return `${scheme === undefined ? (dns ?? '') : `${scheme}://`}${endpointText(address)}`
})

/** A host name as in the Host header, without the port. */
export const hostText: ValueReader<string> = stringReader('NAME', 'a name', (input) => {
  const name = input.replace(/^\[(.*)\]$/, '$1')
  if (isIP(name) === 6 || /^[^\s:/]+$/.test(name)) return name
  throw new TypeError(`${input} is not a bare host name, such as host-a`)
})

/**
 * A web origin, normalized as browsers send it. Origins of browser extensions are not web URLs and are kept unchanged.
 */
export const originText: ValueReader<string> = stringReader('ORIGIN', 'an origin', (input) => {
  const url = /^[\w+.-]+:\/\//.test(input) && URL.canParse(input) ? new URL(input) : undefined
  if (url === undefined || !['', '/'].includes(url.pathname + url.search + url.hash)) {
    throw new TypeError(`${input} is not an origin, such as https://ops.example`)
  }
  return url.origin === 'null' ? input : url.origin
})

/** A libp2p multiaddress, such as `/ip4/0.0.0.0/tcp/7402`. */
export const multiaddress: ValueReader<string> = stringReader('MULTIADDR', 'an address', (input) => {
  if (!isMultiaddress(input)) throw new TypeError(`${input} is not a multiaddress, such as /ip4/127.0.0.1/tcp/7402`)
  return parseMultiaddress(input).text
})

/**
 * Reads the address that this node advertises to peers. If the address has no scheme (such as `ws://`), none is added
 * here. The node later fills in the protocol on which it listens.
 */
export const advertiseText: ValueReader<string | undefined> = stringReader('ADDRESS', 'an address', (input) => {
  const address = joinText.read(input)
  if (address.startsWith('dns:')) throw new TypeError('must be a single address, not a dns: name')
  return address
})

/** An external endpoint: a webhook or a command. */
export type ExternalEndpoint = Pick<WebhookOptions, 'url'> | CommandOptions

function parseExternalEndpoint(input: string): ExternalEndpoint {
  const [, command] = /^command:(.*)$/s.exec(input) ?? []
  if (command !== undefined) {
    const words = command.trim().split(/\s+/)
    if (!isAbsolute(words[0] ?? ''))
      throw new TypeError('a command must be an absolute path, optionally followed by arguments')
    return { command: words }
  }
  if (!/^https?:\/\//.test(input) || !URL.canParse(input)) {
    throw new TypeError('must be https://… or command:/path/to/program')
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
    if (name.trim() === '') throw new TypeError('must be NAME=https://… or NAME=command:/path')
    return { name: name.trim(), at: parseExternalEndpoint(rest.trim()) }
  },
  ({ name, at }) => `${name}=${formatExternalEndpoint(at)}`,
)

export const urlText: ValueReader<string | undefined> = stringReader('URL', 'a URL', (url) => {
  if (/^https?:\/\//.test(url) && URL.canParse(url)) return url
  throw new TypeError('must begin with https:// or http://')
})

/** The API key of an external service, in any format. */
export const serviceKeyText: ValueReader<string | undefined> = { ...plainText('KEY'), show: () => '(set)' }

/** Reads the secret that signs webhook requests. A minimum length is required so that the secret cannot be guessed. */
export const signingSecret: ValueReader<string | undefined> = stringReader(
  'SECRET',
  'a string',
  (secret) => {
    if (secret.length >= 16) return secret
    throw new TypeError('must be at least 16 characters long')
  },
  () => '(set)',
)

/** Returns the host of a dial address. */
export function hostOf(address: string): string {
  if (isMultiaddress(address)) return parseMultiaddress(address).host
  return /^(?:dns:|\w+:\/\/)?\[?(.*?)\]?:\d+$/.exec(address)?.[1] ?? ''
}

export const pattern: ValueReader<string> = stringReader('SPACE', 'a name', (input) => {
  if (/\*./.test(input)) throw new TypeError(`${input}: * is allowed only at the end`)
  return input
})

export const levelsText: ValueReader<LogLevels> = {
  placeholder: 'LEVELS',
  read: (value) => {
    let all: LogLevel = 'info'
    const components: Partial<Record<LogComponent, LogLevel>> = {}
    for (const word of requireString(value, 'levels such as info,gossip=debug').split(',')) {
      const [first = '', second] = word.trim().split('=')
      if (second === undefined) all = choice(logLevels).read(first)
      else components[choice(logComponents).read(first)] = choice(logLevels).read(second)
    }
    return { all, components }
  },
  show: ({ all, components }) =>
    [all, ...Object.entries(components).map(([part, level]) => `${part}=${level}`)].join(','),
}
