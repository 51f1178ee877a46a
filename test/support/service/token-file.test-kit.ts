/** A token file whose grants a test can change while its nodes run. */
import { createHash } from 'node:crypto'
import { renameSync, writeFileSync } from 'node:fs'
import { ProvisionedTokens } from '../../../src/service/auth/provisioned-tokens.ts'
import { TokenStore } from '../../../src/service/auth/tokens.ts'
import { temporaryDir } from './http/server.test-kit.ts'

type GrantsByAgent = Readonly<Record<string, readonly string[]>>

export interface TokenFile extends AsyncDisposable {
  readonly tokens: TokenStore
  /** Replaces the grants of these agents, which keep their tokens. */
  grant(changes: GrantsByAgent): void
}

export function fileTokenOf(agent: string): string {
  return `skt1_${createHash('sha256').update(agent).digest('base64url')}`
}

export function bearerOf(agent: string): { readonly authorization: string } {
  return { authorization: `Bearer ${fileTokenOf(agent)}` }
}

export async function writeTokenFile(initial: GrantsByAgent): Promise<TokenFile> {
  const folder = await temporaryDir()
  const path = folder.path('provisioned')
  const all: Record<string, readonly string[]> = {}
  const grant = (changes: GrantsByAgent): void => {
    const lines = Object.entries(Object.assign(all, changes)).map(([agent, grants]) =>
      [agent, fileTokenOf(agent), ...grants].join(' '),
    )
    writeFileSync(`${path}.new`, lines.join('\n'))
    renameSync(`${path}.new`, path)
  }
  grant(initial)
  const tokens = new TokenStore(folder.path('tokens.json'), undefined, undefined, new ProvisionedTokens(path))
  return { tokens, grant, [Symbol.asyncDispose]: folder[Symbol.asyncDispose] }
}
