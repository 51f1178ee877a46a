/**
 * Stores the infrastructure that OpenTofu modules create for agents: their state files, which are replicated encrypted,
 * and their outputs, which agents receive as secrets.
 */
import { createCipheriv, createDecipheriv, createHmac, hkdfSync, randomBytes } from 'node:crypto'
import { gunzipSync, gzipSync } from 'node:zlib'
import { asFields, type Fields, type Value } from '@skein/core/base'
import type { ClientSpace } from '@skein/client'
import type { InfrastructureState, InfrastructureStore } from '../adapters/opentofu.ts'
import { memoizeByIdentity, type WatchedEntries } from './watched-entry-cache.ts'

/** Key prefix of the stored OpenTofu states: `outside/<module>/<agent>`. */
export const infrastructurePrefix = 'outside/'
/**
 * Minimum length of the passphrase that encrypts the state files. It must be long, because the encryption key is
 * derived from it with a fast function that does not slow down guessing.
 */
const minPassphraseLength = 32
const nonceBytes = 12
const tagBytes = 16
/** Longer than the lease of a controller that was killed, so that a restart does not count as a failed repair. */
const claimWaitMs = 35_000

export class OpenTofuStateStore {
  readonly #space: ClientSpace
  readonly #entries: WatchedEntries
  readonly #passphrase: string
  readonly #key: Uint8Array

  constructor(space: ClientSpace, entries: WatchedEntries, passphrase: string) {
    if (passphrase.length < minPassphraseLength)
      throw new TypeError(`agents.adapters.opentofu.passphrase must have at least ${minPassphraseLength} characters`)
    this.#space = space
    this.#entries = entries
    this.#passphrase = passphrase
    this.#key = new Uint8Array(hkdfSync('sha256', passphrase, 'skein', 'opentofu state', 32))
  }

  storeFor(module: string): InfrastructureStore {
    const prefix = `${infrastructurePrefix}${module}/`
    const record = (id: string) => this.#space.record(prefix + id)
    return {
      ids: () => this.#entries.keysUnder(prefix),
      read: async (id) => {
        const { exists, value } = await record(id).get()
        return exists ? this.#parseState(value) : undefined
      },
      write: async (id, { state, ...parts }) => {
        const fields = Object.entries(parts).map(([name, part]) => [name, [part as Value]])
        const sealed = state === undefined ? {} : { state: this.#encrypt(state) }
        await record(id).set({ ...(Object.fromEntries(fields) as Fields), ...sealed }).durable
      },
      remove: (id) => record(id).delete().durable,
      hold: (id, work, signal) =>
        this.#space.claim(`applies/${module}/${id}`).hold(work, { signal, waitMs: claimWaitMs }),
    }
  }

  /**
   * Returns the OpenTofu output that a secret name of the form `AGENT.MODULE.OUTPUT` refers to, or undefined if there
   * is none.
   */
  readonly output = (name: string): string | undefined => {
    const [agent = '', module = '', output = ''] = name.split('.')
    const { value } = asFields(
      this.#parseOutputs(this.#entries.read(`${infrastructurePrefix}${module}/${agent}`))[output],
    )
    return value === undefined || typeof value === 'string' ? value : JSON.stringify(value)
  }

  /** Returns a keyed hash that changes with the values without revealing them. */
  fingerprintOf(values: readonly string[]): string {
    return createHmac('sha256', this.#passphrase).update(JSON.stringify(values)).digest('hex').slice(0, 16)
  }

  readonly #parseOutputs = memoizeByIdentity((value): Fields => {
    try {
      return asFields((JSON.parse(this.#parseState(value).state || '{}') as Fields)['outputs'])
    } catch {
      // The state was encrypted with a different passphrase. The next observation of the resource reports that error.
      return {}
    }
  })

  #parseState(value: unknown): InfrastructureState {
    const { state, ...cells } = asFields(value)
    const parts = Object.entries(cells).map(([name, cell]) => [
      name,
      Array.isArray(cell) ? (cell[0] as Value) : undefined,
    ])
    return { variables: {}, ...(Object.fromEntries(parts) as object), state: this.#decrypt(state) }
  }

  /** Returns the nonce, the ciphertext of the compressed state, and the authentication tag, in base64. */
  #encrypt(state: string): string {
    const nonce = randomBytes(nonceBytes)
    const cipher = createCipheriv('aes-256-gcm', this.#key, nonce)
    return Buffer.concat([nonce, cipher.update(gzipSync(state)), cipher.final(), cipher.getAuthTag()]).toString(
      'base64',
    )
  }

  #decrypt(encrypted: unknown): string {
    if (typeof encrypted !== 'string') return ''
    const bytes = Buffer.from(encrypted, 'base64')
    try {
      const decipher = createDecipheriv('aes-256-gcm', this.#key, bytes.subarray(0, nonceBytes), {
        authTagLength: tagBytes,
      })
      decipher.setAuthTag(bytes.subarray(-tagBytes))
      return gunzipSync(
        Buffer.concat([decipher.update(bytes.subarray(nonceBytes, -tagBytes)), decipher.final()]),
      ).toString()
    } catch (error) {
      throw new Error('cannot decrypt the OpenTofu state: agents.adapters.opentofu.passphrase is wrong', {
        cause: error,
      })
    }
  }
}
