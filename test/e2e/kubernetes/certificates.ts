/** A certificate authority that writes Secrets as cert-manager does. */
import { X509Certificate } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setDefaultCACertificates } from 'node:tls'
import { run } from '../../support/containers/private-host.ts'

/** Creates the authority in `work`. From then on, this process trusts no other. */
export async function createAuthority(work: string): Promise<void> {
  await newCertificate(work, 'ca', [])
  setDefaultCACertificates([await readFile(join(work, 'ca.crt'), 'utf8')])
}

/** Creates or renews the Secret, with a new private key. Returns the serial number of its certificate. */
export async function issueCertificate(work: string, secret: string, dnsNames: readonly string[]): Promise<string> {
  const issuer = ['-CA', join(work, 'ca.crt'), '-CAkey', join(work, 'ca.key')]
  const names = `subjectAltName=${dnsNames.map((name) => `DNS:${name}`).join()}`
  await newCertificate(work, 'tls', [...issuer, '-addext', 'basicConstraints=CA:FALSE', '-addext', names])
  const files = ['tls.crt', 'tls.key', 'ca.crt'].map((file) => `--from-file=${join(work, file)}`)
  const options = ['--type=kubernetes.io/tls', '--dry-run=client', '--output=json']
  const manifest = await run('kubectl', ['create', 'secret', 'generic', secret, ...files, ...options])
  await run('kubectl', ['apply', '--filename=-'], manifest)
  return new X509Certificate(await readFile(join(work, 'tls.crt'))).serialNumber
}

async function newCertificate(work: string, name: string, options: readonly string[]): Promise<void> {
  const files = ['-out', join(work, `${name}.crt`), '-keyout', join(work, `${name}.key`)]
  await run('openssl', ['req', '-x509', '-newkey', 'rsa:2048', '-noenc', '-subj', `/CN=${name}`, ...files, ...options])
}
