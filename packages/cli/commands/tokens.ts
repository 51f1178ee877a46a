/**
 * Commands that manage agents' tokens for the HTTP API. Tokens are stored in a file in the data directory, and a
 * running node picks up changes to it.
 */
import { existsSync } from 'node:fs'
import { parseGrant, rights, type Grant } from '../../../src/service/rights.ts'
import type { TokenStore } from '../../../src/service/tokens.ts'
import { countText } from '../../../src/base/readable.ts'
import { UnreachableError, UsageError, dirOption, type Call, type Command } from '../command.ts'
import { programName } from '../program.ts'
import { tokensPath } from '../../../src/node/storage/data-dir.ts'
import { renderResultPage } from '../told.ts'
import { parseDurationArgument } from './entries.ts'
import { dirOf } from '../reach-node.ts'

export const tokenCommands: readonly Command[] = [
  {
    name: 'key agent new',
    says: 'create a token for an agent',
    more: 'The token is shown once. As soon as a node has one, every HTTP request to it needs a token. The socket in the data directory needs none. Rights are read, write, work (on tasks), spend (from budgets), resolve, run (programs on hosts, by the records of agents and plans) and admin, for all spaces, for one SPACE, or for keys that begin with PREFIX.',
    args: [{ name: 'AGENT' }],
    options: {
      ...dirOption,
      grant: { takes: 'RIGHTS[:SPACE[/PREFIX]]', many: true, help: 'Its rights (default: read,write for all spaces).' },
      expires: { takes: 'TIME', help: 'The token expires after this time, such as `30d`.' },
    },
    examples: ['skein key agent new agent-7', 'skein key agent new reader --grant read:tasks --expires 30d'],
    local: true,
    async run(call) {
      const [agent = ''] = call.args
      const grants = call.texts('grant').map(parseGrantOption)
      const expires = call.text('expires')
      const created = (await openTokenStore(call)).create({
        agent,
        ...(grants.length > 0 && { grants }),
        ...(expires !== undefined && { expiresMs: Date.now() + parseDurationArgument(expires, 'ms') }),
      })
      return { data: created, text: created.token, note: `token ${created.id} of ${agent}: it is not shown again` }
    },
  },
  {
    name: 'key agent list',
    says: 'list the tokens of agents',
    options: dirOption,
    examples: ['skein key agent list'],
    local: true,
    async run(call) {
      const store = await openTokenStore(call)
      const all = store.list()
      const rows = all.map(({ id, agent, grants, createdMs, expiresMs }) => ({
        id,
        agent,
        may: grants.map(grantText).join(' '),
        made: { time: createdMs },
        expires: expiresMs === undefined ? 'never' : { time: expiresMs },
      }))
      const says = store.everMade
        ? 'No tokens are left, but requests still need one'
        : 'There are no tokens: every program on this host may do everything'
      const none = { says, does: 'make one', command: 'key agent new', args: ['AGENT'] }
      return renderResultPage(call, all, { title: [countText(all.length, 'token')], lists: [{ rows, none }] })
    },
  },
  {
    name: 'key agent revoke',
    says: 'revoke a token; nodes refuse it within a second',
    args: [{ name: 'ID' }],
    options: dirOption,
    examples: ['skein key agent revoke 1f2e3d4c5b6a'],
    local: true,
    async run(call) {
      const [id = ''] = call.args
      const revoked = (await openTokenStore(call)).revoke(id)
      return { data: { id, revoked }, text: revoked ? `${id} is revoked` : `there is no token ${id}`, yes: revoked }
    },
  },
]

const grantText = ({ rights: permissions, space, prefix }: Grant): string =>
  `${permissions.join(',')}:${space}${prefix === '' ? '' : `/${prefix}`}`

function parseGrantOption(text: string): Partial<Grant> & Pick<Grant, 'rights'> {
  const grant = parseGrant(text)
  if (grant === undefined)
    throw new UsageError(`${text} is not RIGHTS[:SPACE[/PREFIX]]; rights are ${rights.join(', ')}`)
  const { space = '' } = grant
  const [name = '', ...others] = space.split(',')
  if (others.some((word) => parseGrant(word) !== undefined)) {
    const suggestion = `--grant ${grant.rights.join(',')}:${name} --grant ${others.join(',')}`
    throw new UsageError(`${space} is not the name of a space. Give --grant once for each: ${suggestion}`)
  }
  return grant
}

async function openTokenStore(call: Call): Promise<TokenStore> {
  const dir = dirOf(call)
  if (!existsSync(dir)) {
    throw new UnreachableError(
      'store_foreign',
      `there is no data directory ${dir}`,
      `Name it with --dir, or create one with \`${programName} up\`.`,
    )
  }
  // Loaded on demand, because it validates agent names and so imports all CRDT types.
  const { TokenStore } = await import('../../../src/service/tokens.ts')
  return new TokenStore(tokensPath(dir))
}
