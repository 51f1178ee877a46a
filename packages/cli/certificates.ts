/** Loads TLS certificates from files, and reloads them if they are renewed while the node runs. */
import { X509Certificate, createPrivateKey } from 'node:crypto'
import { createSecureContext } from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import { readTextFile } from './files.ts'

/** Paths of the files, or their contents (PEM). */
export interface Certificates {
  readonly cert: string | undefined
  readonly key: string | undefined
  /** The trusted certificate authorities. */
  readonly ca?: string | undefined
}

/** Interval for polling the files. Untuned; certificates are not renewed in their last seconds. */
const pollIntervalMs = 2_000

/** Reads and validates the files. Throws if their contents are unusable. */
export function certificatesIn(files: Certificates): Certificates {
  const [cert, key, ca] = [files.cert, files.key, files.ca].map((path) =>
    path === undefined ? path : readTextFile(path),
  )
  if (ca !== undefined) parseOrThrow(files.ca, () => new X509Certificate(ca))
  if (cert !== undefined && key !== undefined) {
    const privateKey = parseOrThrow(files.key, () => createPrivateKey(key))
    if (!parseOrThrow(files.cert, () => new X509Certificate(cert)).checkPrivateKey(privateKey)) {
      throw new Error(`${files.key} is not the key of ${files.cert}`)
    }
    parseOrThrow(files.cert, () => createSecureContext({ cert, key }))
  }
  return { cert, key, ca }
}

/** Returns the certificate's expiry time, in milliseconds since the Unix epoch. */
export function expiryMs(cert: string): number {
  return new X509Certificate(cert).validToDate.getTime()
}

/** Returns a warning if the certificate is expired or not yet valid, and undefined otherwise. */
export function outOfDate(path: string | undefined, { cert }: Certificates): string | undefined {
  if (cert === undefined) return undefined
  const { validFromDate: from, validToDate: to } = new X509Certificate(cert)
  const now = new Date()
  if (from <= now && now <= to) return undefined
  return `${path} is valid from ${from.toISOString()} to ${to.toISOString()}, so others refuse it now`
}

/**
 * Reads the files and watches them for renewal. The returned object is updated in place, so new connections use the new
 * certificates. While only half of a key pair has been replaced, the previous pair stays in use.
 */
export function watchCertificates(
  files: Certificates,
  report: (message: string, isProblem: boolean) => void,
): Certificates {
  const current = certificatesIn(files)
  let last = { ...current }
  let lastWarning: string | undefined = outOfDate(files.cert, current)
  const warnOnce = (warning: string | undefined): void => {
    if (warning !== undefined && warning !== lastWarning) report(warning, true)
    lastWarning = warning
  }
  const poll = (): void => {
    try {
      const loaded = certificatesIn(files)
      if (!isDeepStrictEqual(loaded, last)) {
        last = loaded
        Object.assign(current, loaded)
        report(`${files.cert ?? files.ca} was renewed, and is in use`, false)
      }
      warnOnce(outOfDate(files.cert, loaded))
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
    throw new Error(`${path} cannot be used: ${(error as Error).message}`, { cause: error })
  }
}
