/**
 * Mutual TLS 1.3 between nodes. A certificate is only a wrapper for the node's key: it is self-signed, never expires,
 * and is not checked against an authority. TLS proves that the peer owns the key, and `LinkAdmission` decides about it.
 */
import type { SecureContextOptions, TLSSocket } from 'node:tls'
import { fromHex, utf8 } from '../base/encoding/bytes.ts'
import { nodeIdOf, publicKeyHeader, type Identity } from './transport-interface.ts'

export interface NodeTlsOptions extends SecureContextOptions {
  readonly rejectUnauthorized: false
}

export function nodeTlsOptions(identity: Identity): NodeTlsOptions {
  return {
    cert: selfSignedCertificate(identity),
    key: identity.privateKeyPem(),
    minVersion: 'TLSv1.3',
    rejectUnauthorized: false,
  }
}

/** Returns the key that the peer has proven, or undefined if it has shown no certificate with an Ed25519 key. */
export function provenKeyOf(socket: TLSSocket): Uint8Array | undefined {
  try {
    const key = socket.getPeerX509Certificate()?.publicKey
    if (key?.asymmetricKeyType !== 'ed25519') return undefined
    return new Uint8Array(key.export({ type: 'spki', format: 'der' }).subarray(publicKeyHeader.length))
  } catch {
    return undefined
  }
}

/** The tags of DER (X.690) that a certificate needs. */
const tag = { bitString: 0x03, utf8String: 0x0c, utcTime: 0x17, generalizedTime: 0x18, sequence: 0x30, set: 0x31 }
const versionAndSerialNumber = fromHex('a003020102020101')
const ed25519Algorithm = fromHex('300506032b6570')
const commonNameId = fromHex('0603550403')

/** Builds an X.509 certificate (RFC 5280) in PEM, which `node:crypto` can parse but not create. */
function selfSignedCertificate(identity: Identity): string {
  const commonName = der(tag.sequence, commonNameId, der(tag.utf8String, utf8(nodeIdOf(identity.publicKey))))
  const name = der(tag.sequence, der(tag.set, commonName))
  const validity = der(
    tag.sequence,
    der(tag.utcTime, utf8('700101000000Z')),
    der(tag.generalizedTime, utf8('99991231235959Z')),
  )
  const key = Buffer.concat([publicKeyHeader, identity.publicKey])
  const body = der(tag.sequence, versionAndSerialNumber, ed25519Algorithm, name, validity, name, key)
  const signature = der(tag.bitString, Uint8Array.of(0), identity.sign(body))
  const lines =
    der(tag.sequence, body, ed25519Algorithm, signature)
      .toString('base64')
      .match(/.{1,64}/g) ?? []
  return ['-----BEGIN CERTIFICATE-----', ...lines, '-----END CERTIFICATE-----', ''].join('\n')
}

/** Encodes a value of less than 64 KiB. */
function der(type: number, ...parts: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(parts)
  const { length } = content
  const lengthBytes = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff]
  return Buffer.concat([Uint8Array.of(type, ...lengthBytes), content])
}
