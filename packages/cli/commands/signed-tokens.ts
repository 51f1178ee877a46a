/** Commands for signed tokens (JWTs), which every node with the issuer's public key accepts. */
import { createPrivateKey, generateKeyPairSync, randomUUID, type KeyObject } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { SkeinError } from '@skein/core/base'
import { UsageError, type Command } from '../command.ts'
import { programName } from '../program-name.ts'
import { parseDurationArgument } from './entries.ts'
import { writeNew } from './join-tokens.ts'
import { allowanceOf, allowanceOption, parseGrantOption } from './tokens.ts'

export const signedTokenCommands: readonly Command[] = [
  {
    name: 'jwt keygen',
    summary: 'create a key pair for signing tokens that every node accepts',
    description:
      'Writes an Ed25519 private key to FILE, and its public key to FILE.pub. Give the private key to the backend that issues tokens, and start every node with --jwt-keys FILE.pub. Existing files are never overwritten.',
    args: [{ name: 'FILE' }],
    examples: ['skein jwt keygen issuer.key'],
    local: true,
    async run({ args: [file = ''] }) {
      const { privateKey, publicKey } = generateKeyPairSync('ed25519')
      const publicFile = `${file}.pub`
      await writeNew(file, privateKey.export({ type: 'pkcs8', format: 'pem' }).toString())
      await writeNew(publicFile, publicKey.export({ type: 'spki', format: 'pem' }).toString(), 0o644)
      return {
        data: { file, publicFile },
        text: `Keep ${file} secret, and start every node with --jwt-keys ${publicFile}`,
      }
    },
  },
  {
    name: 'jwt sign',
    summary: 'issue a signed token for an agent or a person',
    description:
      'No node is needed. A backend can issue the same tokens with any JWT library. Grants are written as for `key agent new`.',
    args: [{ name: 'AGENT' }],
    options: {
      key: { placeholder: 'FILE', help: 'The private key from `jwt keygen`.' },
      grant: {
        placeholder: 'PERMISSIONS[:SPACE[/PREFIX]]',
        repeatable: true,
        help: 'Its permissions (default: read,write for all spaces).',
      },
      kind: {
        placeholder: 'agent|person',
        help: "Whose edits the holder's Yjs client makes (person). An agent's can be undone.",
      },
      expires: { placeholder: 'TIME', help: 'The token expires after this time (1h).' },
      ...allowanceOption,
      audience: { placeholder: 'NAME', help: 'The --jwt-audience of the nodes (skein).' },
    },
    examples: ['skein jwt sign agent-7 --kind agent --key issuer.key --grant read,write:tasks --expires 8h'],
    local: true,
    async run(call) {
      const [agent = ''] = call.args
      const grants = call.texts('grant')
      for (const grant of grants) parseGrantOption(grant)
      const kind = call.text('kind') ?? 'person'
      if (kind !== 'agent' && kind !== 'person') throw new UsageError('--kind must be agent or person')
      const lifetimeMs = parseDurationArgument(call.text('expires') ?? '1h', 's')
      const key = await readPrivateKey(call.text('key'))
      const { SignJWT } = await import('jose')
      const id = randomUUID()
      // `iat` keeps its fraction of a second, so that a token issued right after a revocation is valid.
      const issuedMs = Date.now()
      const token = await new SignJWT({
        kind,
        allowance: allowanceOf(call),
        grants: grants.length > 0 ? grants : ['read,write'],
      })
        .setProtectedHeader({ alg: 'EdDSA', typ: 'JWT' })
        .setSubject(agent)
        .setAudience(call.text('audience') ?? 'skein')
        .setJti(id)
        .setIssuedAt(issuedMs / 1000)
        .setExpirationTime(Math.ceil((issuedMs + lifetimeMs) / 1000))
        .sign(key)
      return { data: { token, id, agent, expiresMs: issuedMs + lifetimeMs }, text: token }
    },
  },
]

async function readPrivateKey(file: string | undefined): Promise<KeyObject> {
  if (file === undefined) throw new UsageError(`--key is required; \`${programName} jwt keygen FILE\` creates a key`)
  const pem = await readFile(file).catch((error: unknown) => {
    throw new SkeinError('file_failed', `${file} cannot be read`, {}, error)
  })
  const key = pem.includes('BEGIN PRIVATE KEY') ? createPrivateKey(pem) : undefined
  if (key?.asymmetricKeyType !== 'ed25519') throw new UsageError(`${file} must contain an Ed25519 private key in PEM`)
  return key
}
