/**
 * Resolves agents' secrets, each from a file of that name or from an environment variable of the controller. Secrets
 * are read when they are used, and never persisted.
 */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { RejectedError } from '@skein/worker/effect'
import type { Credential } from './settings.ts'

/** Environment variables that processes need or that locate a service. They cannot be used as secrets. */
const reservedVariable = /^(?:PATH|HOME|USER|LOGNAME|SHELL|LANG|TZ|TERM|TMPDIR|(?:LC|XDG|NODE|SKEIN|DOCKER)_.*)$/

export class Secrets {
  readonly #folder: string | undefined
  /**
   * The values of secrets that were read from environment variables. Each variable is then removed from the
   * environment, so that the third-party processes that the controller starts do not inherit it.
   */
  readonly #variables = new Map<string, string>()

  /**
   * The names of the controller's own credentials. They are refused as agents' secrets, since any agent could otherwise
   * request them in its manifest.
   */
  readonly #own = new Set<string>()
  /** Returns the value of a secret that is the output of an OpenTofu module, or undefined for any other secret. */
  output: (name: string) => string | undefined = () => undefined

  constructor(folder: string | undefined) {
    this.#folder = folder
  }

  readonly read = async (name: string): Promise<string> => {
    const reason = this.missing(name)
    if (reason !== undefined) throw new RejectedError(reason)
    return this.output(name) ?? this.#valueOf(name)
  }

  async #valueOf(name: string): Promise<string> {
    return this.#folder === undefined ? this.#variable(name) : (await readFile(join(this.#folder, name), 'utf8')).trim()
  }

  /** Returns why a secret is unavailable, or undefined if it is available. */
  missing(name: string): string | undefined {
    if (!/^[\w-][\w.-]*$/.test(name)) return `invalid secret name ${name}`
    if (this.output(name) !== undefined) return undefined
    if (this.#own.has(name) || (this.#folder === undefined && reservedVariable.test(name)))
      return `the secret ${name} is missing: the name is reserved for the controller`
    if (this.#folder === undefined)
      return this.#variable(name) === ''
        ? `the secret ${name} is missing: no such environment variable is set, and agents.secrets names no directory`
        : undefined
    const file = join(this.#folder, name)
    return existsSync(file) ? undefined : `the secret ${name} is missing: file ${file} does not exist`
  }

  async credential({ env, secret }: Credential): Promise<string> {
    this.#own.add(secret ?? env ?? '')
    if (secret !== undefined) return this.#valueOf(secret)
    const value = this.#variable(env ?? '')
    if (value === '')
      throw new TypeError(`environment variable ${env} must be set: an adapter of the controller uses it`)
    return value
  }

  #variable(name: string): string {
    const value = this.#variables.get(name) ?? process.env[name] ?? ''
    if (value !== '') this.#variables.set(name, value)
    Reflect.deleteProperty(process.env, name)
    return value
  }
}
