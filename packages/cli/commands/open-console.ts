/** Prints a link that opens a node's console in a browser, without exposing a token in the URL. */
import { dirname } from 'node:path'
import { allPermissions } from '@skein/core/permissions'
import { liveOwner, tokensPath } from '@skein/core/data-dir'
import { Client } from '../http-client.ts'
import { CommandRejectedError, dirOption, type Call, type Command } from '../command.ts'
import { defaultNodeUrl, dirOf, explicitNodeOf, toDialableUrl } from '@skein/client/discovery'

/** Lifetime of the token that `skein ui` creates for the console: about one working day. Untuned. */
const tokenLifetimeMs = 12 * 60 * 60_000

export const uiCommand: Command = {
  name: 'ui',
  summary: 'print a link that opens the console of a node in a browser',
  description:
    "If the node requires a token, the link contains a single-use login code, valid for one minute, for the token in SKEIN_TOKEN. If that is not set, the command creates a 12-hour token with all permissions, provided that it can write to the node's data directory.",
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
    // Request a single-use login code that stands for this request's token. This needs its own HTTP route, because
    // operations run by `client.call` cannot see the token in the request header.
    const response = new Client({ node, token, agent: undefined }).json('POST', '/v1/codes')
    const { code } = (await response) as { readonly code: string }
    const url = `${page}#code=${code}`
    return { data: { url }, text: url, note: 'the link is single-use and expires in one minute' }
  },
}

/**
 * Creates a token for the console, or returns undefined if the node at the address `node` requires no token.
 * `isNodeDir` is true if `dir` is known to be the data directory of that node.
 */
async function createConsoleToken(
  call: Call,
  node: string,
  dir: string,
  isNodeDir: boolean,
): Promise<string | undefined> {
  // Loaded on demand, because it validates agent names and so imports all CRDT types.
  const { TokenStore } = await import('@skein/core/auth')
  const store = new TokenStore(tokensPath(dir))
  // To learn whether tokens are required, check the token file rather than ask the node. The node may take a second to
  // notice that its first token was created.
  if (isNodeDir && !store.isEnforced) return undefined
  if (!isNodeDir) {
    try {
      await new Client({ node, token: undefined, agent: undefined }).call('me')
      return undefined
    } catch (error) {
      // If the node requires a token but `dir` has no tokens, then `dir` belongs to a different node, so give up.
      // Creating the first token in `dir` would turn on authentication for that other node and lock out its clients.
      if (!(error instanceof CommandRejectedError) || error.code !== 'unauthenticated' || !store.isEnforced) throw error
    }
  }
  const agent = call.text('agent') ?? (call.environment['SKEIN_AGENT'] || 'operator')
  return store.create({ agent, grants: [{ permissions: allPermissions }], expiresMs: Date.now() + tokenLifetimeMs })
    .token
}
