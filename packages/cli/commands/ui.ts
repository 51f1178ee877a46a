/** Prints a link that opens a node's console in a browser, without exposing a token in the URL. */
import { dirname } from 'node:path'
import { rights } from '../../../src/service/access-rights.ts'
import { liveOwner, tokensPath } from '../../../src/node/storage/data-dir.ts'
import { Client } from '../client.ts'
import { CommandRejectedError, dirOption, type Call, type Command } from '../command.ts'
import { dirOf, explicitNodeOf, toDialableUrl, defaultNodeUrl } from '../reach-node.ts'

/** About one working day. Untuned. */
const tokenLifetimeMs = 12 * 60 * 60_000

export const uiCommand: Command = {
  name: 'ui',
  says: 'print a link that opens the console of a node in a browser',
  more: 'If the node needs a token, the link works once, within a minute. It stands for the token in SKEIN_TOKEN. Without one, the command makes a token with all rights for 12 hours, if it may write to the data directory of the node.',
  options: dirOption,
  examples: ['skein ui', 'skein ui --node https://node-5.internal:7401 --agent ann'],
  async run(call) {
    const { environment } = call
    const explicitNode = explicitNodeOf(call)
    const socket = /^unix:(?:\/\/)?(.+)$/.exec(explicitNode ?? '')?.[1]
    const dir = socket === undefined ? dirOf(call) : dirname(socket)
    const node =
      socket === undefined && explicitNode !== undefined
        ? explicitNode
        : toDialableUrl(liveOwner(dir)?.http ?? defaultNodeUrl)
    const isNodeDir = explicitNode === undefined || socket !== undefined
    const token = environment['SKEIN_TOKEN'] || (await createConsoleToken(call, node, dir, isNodeDir))
    const page = `${node.replace(/^(?!\w+:\/\/)/, 'http://').replace(/\/$/, '')}/`
    if (token === undefined) return { data: { url: page }, text: page }
    // Not an operation: the code is exchanged for the token in the request header, which operations cannot see.
    const response = new Client({ node, token, agent: undefined }).json('POST', '/v1/codes')
    const { code } = (await response) as { readonly code: string }
    const url = `${page}#code=${code}`
    return { data: { url }, text: url, note: 'the link works once, within a minute' }
  },
}

/**
 * Creates a token for the console, or returns undefined if the node requires none. `isNodeDir` is true if `dir` is
 * known to be that node's data directory.
 */
async function createConsoleToken(
  call: Call,
  node: string,
  dir: string,
  isNodeDir: boolean,
): Promise<string | undefined> {
  // Loaded on demand, because it validates agent names and so imports all CRDT types.
  const { TokenStore } = await import('../../../src/service/tokens.ts')
  const store = new TokenStore(tokensPath(dir))
  // Check the store rather than the node, which may take a second to notice its first token.
  if (isNodeDir && !store.everMade) return undefined
  if (!isNodeDir) {
    try {
      await new Client({ node, token: undefined, agent: undefined }).call('me')
      return undefined
    } catch (error) {
      // If the directory has never had a token, it belongs to another node, and creating the first would lock out that
      // node's clients.
      if (!(error instanceof CommandRejectedError) || error.code !== 'unauthenticated' || !store.everMade) throw error
    }
  }
  const agent = call.text('agent') ?? (call.environment['SKEIN_AGENT'] || 'operator')
  return store.create({ agent, grants: [{ rights }], expiresMs: Date.now() + tokenLifetimeMs }).token
}
