/** The files of the web console. They hold no data and need no token; the page gets its data through the public API. */
import { gzipSync } from 'node:zlib'
import { SkeinError } from '../../base/errors.ts'
import type { IncomingRequest } from './request-mapping.ts'
import type { HttpCall } from './route.ts'

interface File {
  readonly media: string
  readonly zipped: Buffer
  readonly plain: Buffer
}

const mediaTypes: Readonly<Record<string, string>> = {
  html: 'text/html; charset=utf-8',
  js: 'text/javascript; charset=utf-8',
  css: 'text/css; charset=utf-8',
  svg: 'image/svg+xml',
}

const policy = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join('; ')

const headers = {
  'content-security-policy': policy,
  'cross-origin-opener-policy': 'same-origin',
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff',
  vary: 'accept-encoding',
}

/** Returns the handler for the file that the parameter `name` gives, or else for the page. */
export function consoleFiles(
  load: () => Promise<ReadonlyMap<string, string>>,
): (call: HttpCall, request: IncomingRequest) => Promise<Buffer> {
  let files: Promise<ReadonlyMap<string, File>> | undefined
  return async ({ response }, request) => {
    const { name = 'index.html' } = request.params
    files ??= load().then(compress)
    const file = (await files).get(name)
    if (file === undefined) throw new SkeinError('not_found', `the console has no file ${JSON.stringify(name)}`)
    const isZipped = /\bgzip\b/.test(String(request.headers['accept-encoding']))
    // Files other than index.html can be cached forever, because their names change with their content.
    const cacheControl = name === 'index.html' ? 'no-cache' : 'public, max-age=31536000, immutable'
    for (const [field, value] of Object.entries(headers)) response.setHeader(field, value)
    response.setHeader('content-type', file.media).setHeader('cache-control', cacheControl)
    if (isZipped) response.setHeader('content-encoding', 'gzip')
    return isZipped ? file.zipped : file.plain
  }
}

function compress(texts: ReadonlyMap<string, string>): ReadonlyMap<string, File> {
  return new Map(
    Array.from(texts, ([name, text]) => {
      const plain = Buffer.from(text)
      const media = mediaTypes[name.slice(name.lastIndexOf('.') + 1)] ?? 'application/octet-stream'
      return [name, { media, plain, zipped: gzipSync(plain, { level: 9 }) }]
    }),
  )
}
