/**
 * Stores the infrastructure that OpenTofu modules create for agents: their state files, which are replicated encrypted,
 * and their outputs, which agents receive as secrets.
 */
import { createHmac } from 'node:crypto'
import { gunzipSync, gzipSync } from 'node:zlib'
import type { Fields, Value } from '../../../src/base/value.ts'
import type { ClientSpace } from '../../client/space.ts'
import { Seal } from '../../../src/transport/bucket/seal.ts'
import { fieldsIn } from '../../../src/tasks/drift/known.ts'
import type { InfrastructureState, InfrastructureStore } from '../../world/systems/opentofu.ts'
import { memoizeByIdentity, type SpaceEntries } from './entries.ts'

/** `outside/<module>/<agent>` */
export const outsidePrefix = 'outside/'
/** The passphrase must be long, because key derivation does nothing to slow down guessing. */
const minPassphraseLength = 32

export class OpenTofuStateStore {
  readonly #space: ClientSpace
  readonly #entries: SpaceEntries
  readonly #passphrase: string
  readonly #seal: Seal

  constructor(space: ClientSpace, entries: SpaceEntries, passphrase: string) {
    if (passphrase.length < minPassphraseLength)
      throw new TypeError(`the passphrase of agents.systems.opentofu has fewer than ${minPassphraseLength} characters`)
    this.#space = space
    this.#entries = entries
    this.#passphrase = passphrase
    this.#seal = new Seal([Buffer.from(passphrase)])
  }

  statesOf(module: string): InfrastructureStore {
    const prefix = `${outsidePrefix}${module}/`
    const record = (id: string) => this.#space.record(prefix + id)
    return {
      ids: () => this.#entries.below(prefix),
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
      hold: (id, work, signal) => this.#space.claim(`applies/${module}/${id}`).hold(work, { signal }),
    }
  }

  /** Returns the output with the secret name `AGENT.MODULE.OUTPUT`. */
  readonly output = (name: string): string | undefined => {
    const [agent = '', module = '', output = ''] = name.split('.')
    const { value } = fieldsIn(this.#parseOutputs(this.#entries.read(`${outsidePrefix}${module}/${agent}`))[output])
    return value === undefined || typeof value === 'string' ? value : JSON.stringify(value)
  }

  /** Returns a keyed hash that changes with the values without revealing them. */
  markOf(values: readonly string[]): string {
    return createHmac('sha256', this.#passphrase).update(JSON.stringify(values)).digest('hex').slice(0, 16)
  }

  readonly #parseOutputs = memoizeByIdentity((value): Fields => {
    try {
      return fieldsIn((JSON.parse(this.#parseState(value).state || '{}') as Fields)['outputs'])
    } catch {
      // The state was sealed with a different passphrase, which the next observation of the resource reports.
      return {}
    }
  })

  #parseState(value: unknown): InfrastructureState {
    const { state, ...cells } = fieldsIn(value)
    const parts = Object.entries(cells).map(([name, cell]) => [
      name,
      Array.isArray(cell) ? (cell[0] as Value) : undefined,
    ])
    return { variables: {}, ...(Object.fromEntries(parts) as object), state: this.#decrypt(state) }
  }

  #encrypt(state: string): string {
    return Buffer.from(this.#seal.seal(outsidePrefix, gzipSync(state))).toString('base64')
  }

  #decrypt(sealed: unknown): string {
    if (typeof sealed !== 'string') return ''
    const plain = this.#seal.open(outsidePrefix, Buffer.from(sealed, 'base64'))
    if (typeof plain === 'string') throw new Error('the passphrase of agents.systems.opentofu does not open this state')
    return gunzipSync(plain).toString()
  }
}
