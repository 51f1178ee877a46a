#!/usr/bin/env node
/**
 * Health probe for the local node: `probe.js /healthz`, `probe.js '/readyz?gaps=1000'`. Exits with 0 if the check
 * passes. Unless SKEIN_NODE is set, it uses the socket in the data directory, which works with any HTTP configuration.
 * It imports nothing, because it runs every few seconds.
 */
const path = process.argv[2] ?? '/readyz'
const address = process.env.SKEIN_NODE || `unix:${process.env.SKEIN_DIR || 'skein-data'}/node.sock`
const [, socketPath] = /^unix:(?:\/\/)?(.+)$/.exec(address) ?? []
const url = new URL(path, socketPath === undefined ? address : 'http://localhost')
// Do not import node:http: that evaluates all its exports, including a WebSocket client that costs 14 MB and 30 ms.
const { get } = process.getBuiltinModule(url.protocol === 'https:' ? 'node:https' : 'node:http')

get(url, { timeout: 5000, socketPath }, (response) => {
  response.resume()
  process.exitCode = response.statusCode === 200 ? 0 : 1
})
  .on('timeout', () => process.exit(1))
  .on('error', () => process.exit(1))
