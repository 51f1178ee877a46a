import { expect, test } from 'vitest'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'

test("a new token names the agent's other tokens, which stay valid", async () => {
  await using folder = await temporaryDir()
  const create = async (agent: string, grant: string): Promise<string> =>
    (await skein(['key', 'agent', 'new', agent, '--grant', grant, '--dir', folder.dir])).err
  const [, id] = /token (\S+) for ada/.exec(await create('ada', 'read,write:shop')) ?? []
  expect(await create('bob', 'read')).not.toContain('stays valid')
  expect(await create('ada', 'read:shop/public/')).toMatch(
    new RegExp(`Its token with read,write:shop stays valid. To end it: .* revoke --token-id ${id}`),
  )
})
