/**
 * A minimal S3 client that signs requests with Signature Version 4. It uses path-style URLs, which every server
 * supports.
 * https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-header-based-auth.html
 */
import { createHash, createHmac } from 'node:crypto'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { SkeinError } from '../base/errors.ts'

export interface Bucket {
  /** The server and the bucket: `https://s3.eu-central-1.amazonaws.com/acme-skein`. */
  readonly url: string
  readonly region: string
  /** Returns the credentials. Called for each request, because temporary credentials rotate every few hours. */
  keys(): Promise<BucketCredentials> | BucketCredentials
}

export interface BucketCredentials {
  readonly id: string
  readonly secret: string
  /** Set for temporary credentials. */
  readonly sessionToken?: string | undefined
}

export interface S3Request {
  readonly method: 'GET' | 'PUT' | 'DELETE'
  /** Empty for the bucket itself. No segment may be `.` or `..`, which URLs cannot express. */
  readonly key: string
  readonly query?: Readonly<Record<string, string>>
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Uint8Array<ArrayBuffer>
  readonly timeoutMs: number
  /** The maximum size of the response body. A longer body makes the request fail. */
  readonly maxBytes: number
}

export interface S3Response {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
  /** The S3 error code, such as `AccessDenied`. Empty if the response is not an error or has no code. */
  readonly code: string
}

/**
 * Sends a signed request. Throws if there is no response, in which case the server may have executed the request or may
 * still do so.
 */
export async function sendToBucket(bucket: Bucket, request: S3Request): Promise<S3Response> {
  const { method, key, query = {}, headers = {}, body = noBytes, timeoutMs, maxBytes } = request
  const path = key.split('/').map(uriEncode).join('/')
  const search = Object.entries(query)
    .map(([name, value]) => `${uriEncode(name)}=${uriEncode(value)}`)
    .toSorted()
    .join('&')
  const url = new URL(`${bucket.url}${path === '' ? '' : `/${path}`}${search === '' ? '' : `?${search}`}`)
  const authHeaders = signature(bucket.region, await bucket.keys(), { method, url, body, now: new Date() })
  const options = { method, headers: { ...headers, ...authHeaders }, signal: AbortSignal.timeout(timeoutMs) }
  // Avoid `fetch`, because loading it costs a tenth of a short job's CPU time. Load `node:http` dynamically, because a
  // static import of that module would load `fetch` too.
  const { request: send } = process.getBuiltinModule(url.protocol === 'https:' ? 'node:https' : 'node:http')
  const incoming = await new Promise<IncomingMessage>((resolve, reject) => {
    const sent = send(url, options, (response) => {
      // Do not reuse the connection after a rejected write, because MinIO then closes it without notice.
      if (method === 'PUT' && response.statusCode !== 200) sent.shouldKeepAlive = false
      resolve(response)
    }).on('error', reject)
    sent.end(method === 'PUT' ? body : undefined)
  })
  const parts: Uint8Array[] = []
  let bytes = 0
  for await (const part of incoming as AsyncIterable<Uint8Array>) {
    bytes += part.length
    if (bytes > maxBytes) throw new SkeinError('too_large', `the response from ${url.host} exceeds ${maxBytes} bytes`)
    parts.push(part)
  }
  const responseBody = Buffer.concat(parts)
  const { statusCode: status = 0 } = incoming
  const code = status < 300 ? '' : (/<Code>(\w{1,64})<\/Code>/.exec(responseBody.toString('latin1'))?.[1] ?? '')
  return { status, headers: incoming.headers, body: responseBody, code }
}

/** Remedies for permanent errors, by S3 error code. */
const remedies: Readonly<Record<string, string>> = {
  AccessDenied: 'Allow these credentials to read and write objects (s3:GetObject, s3:PutObject and s3:ListBucket)',
  ExpiredToken: 'Renew the temporary credentials',
  InvalidAccessKeyId: 'Correct AWS_ACCESS_KEY_ID',
  NoSuchBucket: 'Create the bucket, or correct its name',
  NotImplemented: 'This server does not support conditional writes: use another',
  RequestTimeTooSkewed: 'Correct the clock of this host',
  SignatureDoesNotMatch: 'Correct AWS_SECRET_ACCESS_KEY',
}

/** Describes a rejected request and how to fix it. */
export function describeS3Rejection(operation: string, { status, code, headers }: S3Response): string {
  const region = headers['x-amz-bucket-region']
  const isElsewhere = status === 301 || status === 307 || code === 'AuthorizationHeaderMalformed'
  const remedy = isElsewhere
    ? `Set AWS_REGION to the region of the bucket${region === undefined ? '' : `: ${String(region)}`}`
    : remedies[code]
  const message = `the bucket rejected a ${operation}: ${status}${code === '' ? '' : ` ${code}`}`
  return remedy === undefined ? message : `${message}. ${remedy}`
}

interface RequestToSign {
  readonly method: string
  /** Its path and query must already be encoded as the signature requires. */
  readonly url: URL
  readonly body: Uint8Array
  readonly now: Date
}

/** Returns the headers that authenticate the request. */
export function signature(
  region: string,
  { id, secret, sessionToken }: BucketCredentials,
  { method, url, body, now }: RequestToSign,
): Readonly<Record<string, string>> {
  const time = now.toISOString().replaceAll(/[-:]|\.\d+/g, '')
  const scope = `${time.slice(0, 8)}/${region}/s3/aws4_request`
  const digest = sha256(body)
  const sent = {
    'x-amz-content-sha256': digest,
    'x-amz-date': time,
    ...(sessionToken !== undefined && { 'x-amz-security-token': sessionToken }),
  }
  const signed = Object.entries({ host: url.host, ...sent })
  const names = signed.map(([name]) => name).join(';')
  const lines = signed.map(([name, value]) => `${name}:${value}\n`).join('')
  const canonical = [method, url.pathname, url.search.slice(1), lines, names, digest].join('\n')
  const proof = hmac(
    signingKey(secret, [time.slice(0, 8), region, 's3', 'aws4_request']),
    ['AWS4-HMAC-SHA256', time, scope, sha256(canonical)].join('\n'),
  ).toString('hex')
  return {
    ...sent,
    authorization: `AWS4-HMAC-SHA256 Credential=${id}/${scope}, SignedHeaders=${names}, Signature=${proof}`,
  }
}

const noBytes = new Uint8Array(0)

/**
 * Caches the last signing key. The key is valid for a day, and deriving it is most of the work of signing a request.
 */
let lastKey = { of: '', key: noBytes as Uint8Array }

function signingKey(secret: string, scope: readonly string[]): Uint8Array {
  const of = [secret, ...scope].join('\n')
  if (lastKey.of !== of) lastKey = { of, key: scope.reduce<string | Uint8Array>(hmac, `AWS4${secret}`) as Uint8Array }
  return lastKey.key
}

/** Like `encodeURIComponent`, but also encodes the five characters `!'()*`. */
function uriEncode(text: string): string {
  return encodeURIComponent(text).replaceAll(/[!'()*]/g, (mark) => `%${mark.charCodeAt(0).toString(16).toUpperCase()}`)
}

function sha256(data: string | Uint8Array): string {
  return createHash('sha256').update(data).digest('hex')
}

function hmac(key: string | Uint8Array, data: string): Buffer {
  return createHmac('sha256', key).update(data).digest()
}
