/** The conformance suite of MCP, for both revisions, against a node whose server has the fixtures of the suite. */
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { createHttp } from '../../../src/service/http/http.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { serverWithFixtures } from '../mcp/fixtures.ts'
import { isNewest, newestPackage, npmPackages, outputOf } from './installed.ts'
import { overStdio } from './mcp-stdio.ts'
import type { Part, Result } from './suite.ts'

const name = '@modelcontextprotocol/conformance'

async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  server.close()
  return port
}

/** These are about HTTP, and have no counterpart on standard input and output. */
const ofHttp = new Set(['dns-rebinding-protection', 'server-stateless', 'server-sse-multiple-streams'])

function partOf(revision: string, isStdio: boolean, scenarios: number): Part {
  return {
    of: 'mcp',
    part: `${isStdio ? 'stdio' : 'HTTP'}, ${revision}`,
    async run(): Promise<Result> {
      // The tests of the revision of 2026 are in a version that is not called stable.
      const version = isNewest ? await newestPackage(name, false) : '0.2.0-alpha.12'
      const program = join(await npmPackages([`${name}@${version}`]), name, 'dist', 'index.js')
      const node = await openNode({ memory: true })
      // The suite sends the address as the origin of a page, which a node only accepts if it is configured.
      const port = await freePort()
      const origins = [`http://127.0.0.1:${port}`]
      const http = await createHttp({ node, port, origins, mcpServer: serverWithFixtures })
      const door = isStdio ? await overStdio(http.url) : { url: `${http.url}/mcp`, close: () => undefined }
      const output = await outputOf(process.execPath, [
        program,
        'server',
        '--url',
        door.url,
        '--requirements',
        revision,
      ])
      door.close()
      await http.close()
      await node.close()
      // Scenarios that the revision does not require are told again at the end.
      const unscored = new Set([...output.matchAll(/^ {2}[✓✗] ([\w-]+) \(/gm)].map(([, scenario]) => scenario))
      const all = [...output.matchAll(/^([✓✗]) ([\w-]+): \d+ passed/gm)]
      const scored = all.filter(([, , one = '']) => !unscored.has(one) && !(isStdio && ofHttp.has(one)))
      const failed = scored.filter(([, mark]) => mark === '✗').map(([, , one]) => one)
      if (failed.length > 0) process.stderr.write(`${output}\nfailed: ${failed.join(', ')}\n`)
      const figures = { passed: scored.length - failed.length, failed: failed.length }
      return { version, figures, least: { passed: scenarios } }
    },
  }
}

export const parts: readonly Part[] = [
  partOf('2026-07-28', false, 37),
  partOf('2025-11-25', false, 30),
  partOf('2026-07-28', true, 34),
  partOf('2025-11-25', true, 28),
]
