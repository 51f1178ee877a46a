/** Loads TLS certificates from files, and reloads them if they are renewed while the node runs. */
import { X509Certificate, createPrivateKey } from 'node:crypto'
import { createSecureContext } from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import { readTextFile } from './read-files.ts'

/** A TLS certificate and its private key. The fields hold either file paths or the files' contents (PEM). */
export interface Certificates {
  readonly cert: string | undefined
  readonly key: string | undefined
}

/**
 * Interval for polling the files. A short delay is harmless, because certificates are renewed well before they expire.
 */
const pollIntervalMs = 2_000

/** Reads and validates the files. Throws if their contents are unusable. */
export function readCertificates(files: Certificates): Certificates {
  const [cert, key] = [files.cert, files.key].map((path) => (path === undefined ? path : readTextFile(path)))
  if (cert !== undefined && key !== undefined) {
    const privateKey = parseOrThrow(files.key, () => createPrivateKey(key))
    if (!parseOrThrow(files.cert, () => new X509Certificate(cert)).checkPrivateKey(privateKey)) {
      throw new Error(`${files.key} is not the private key of ${files.cert}`)
    }
    parseOrThrow(files.cert, () => createSecureContext({ cert, key }))
  }
  return { cert, key }
}

/** Returns the certificate's expiry time, in milliseconds since the Unix epoch. */
export function expiryMs(cert: string): number {
  return new X509Certificate(cert).validToDate.getTime()
}

/** Returns a warning if the certificate is expired or not yet valid, and undefined otherwise. */
export function validityWarning(path: string | undefined, { cert }: Certificates): string | undefined {
  if (cert === undefined) return undefined
  const { validFromDate: from, validToDate: to } = new X509Certificate(cert)
  const now = new Date()
  if (from <= now && now <= to) return undefined
  return `${path} is valid only from ${from.toISOString()} to ${to.toISOString()}, so clients currently reject it`
}

/**
 * Reads the certificate files and watches them for renewal. The returned object is updated in place, so new connections
 * use the new certificates. If only the certificate or only its private key has been replaced so far, the previous pair
 * stays in use.
 */
export function watchCertificates(
  files: Certificates,
  report: (message: string, isProblem: boolean) => void,
): Certificates {
  const current = readCertificates(files)
  let last = { ...current }
  let lastWarning: string | undefined = validityWarning(files.cert, current)
  const warnOnce = (warning: string | undefined): void => {
    if (warning !== undefined && warning !== lastWarning) report(warning, true)
    lastWarning = warning
  }
  const poll = (): void => {
    try {
      const loaded = readCertificates(files)
      if (!isDeepStrictEqual(loaded, last)) {
        last = loaded
        Object.assign(current, loaded)
        report(`${files.cert} was renewed and reloaded`, false)
      }
      warnOnce(validityWarning(files.cert, loaded))
    } catch (error) {
      warnOnce(`${(error as Error).message}; the previous certificate stays in use`)
    }
  }
  setInterval(poll, pollIntervalMs).unref()
  return current
}

function parseOrThrow<Parsed>(path: string | undefined, parse: () => Parsed): Parsed {
  try {
    return parse()
  } catch (error) {
    throw new Error(`cannot load ${path}: ${(error as Error).message}`, { cause: error })
  }
}
