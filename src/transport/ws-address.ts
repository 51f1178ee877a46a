/** Addresses of WebSocket links: `ws://host:port` for a node, and `wss://host/path` for an HTTPS proxy in front of one. */
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'

export interface WsAddress {
  readonly text: string
  readonly isProxied: boolean
  /** A name or an IP address, without brackets. */
  readonly host: string
  readonly port: number
}

/** Used if the address has no port. */
const defaultPorts = { node: 7400, proxy: 443 }

export function parseWsAddress(text: string): WsAddress {
  const fail = (reason: string): never => {
    throw new SkeinError(
      'invalid_argument',
      `${JSON.stringify(text.slice(0, 100))} is not a valid address: ${reason}`,
      {
        address: text.slice(0, 100),
      },
    )
  }
  if (text.length > limits.memberTextLength) fail(`it is longer than ${limits.memberTextLength} characters`)
  if (!/^wss?:\/\//i.test(text)) fail('it must start with ws:// or wss://')
  let url: URL
  try {
    url = new URL(text)
  } catch {
    return fail('it must have the form ws://host:7400')
  }
  if (url.username !== '' || url.password !== '') fail('it must not have a user name or a password')
  if (url.hash !== '' || url.search !== '') fail('it must not have a query or a fragment')
  const host = url.hostname.startsWith('[') ? url.hostname.slice(1, -1) : url.hostname
  // URL drops the default port of a scheme, so read the port from the text.
  const written = /^wss?:\/\/(?:\[[^\]]*\]|[^/:]*):(\d+)/i.exec(text)?.[1]
  const isProxied = url.protocol === 'wss:'
  return { text, isProxied, host, port: Number(written ?? defaultPorts[isProxied ? 'proxy' : 'node']) }
}

export function wsAddressText(host: string, port: number): string {
  return `ws://${host.includes(':') ? `[${host}]` : host}:${port}`
}
