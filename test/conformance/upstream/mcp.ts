/** Runs the MCP conformance suite, for both revisions, against a node whose server has the suite's fixtures. */
import { join } from 'node:path'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { freePort } from '../../cluster/ports.ts'
import { serverWithFixtures } from '../mcp/fixtures.ts'
import { isNewest, newestPackage, npmPackages, outputOf } from './installed.ts'
import { overStdio } from './mcp-stdio.ts'
import type { Part, Result } from './suite.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'

const name = '@modelcontextprotocol/conformance'

/** Scenarios that are specific to HTTP, and have no counterpart on stdio. */
const httpOnly = new Set(['dns-rebinding-protection', 'server-stateless', 'server-sse-multiple-streams'])

function partOf(revision: string, isStdio: boolean, scenarios: number): Part {
  return {
    of: 'mcp',
    part: `${isStdio ? 'stdio' : 'HTTP'}, ${revision}`,
    async run(): Promise<Result> {
      // Only a prerelease has the tests for the 2026 revision.
      const version = isNewest ? await newestPackage(name, false) : '0.2.0-alpha.12'
      const program = join(await npmPackages([`${name}@${version}`]), name, 'dist', 'index.js')
      const node = await openNodeWithPlugins({ memory: true })
      // The suite sends the server's address as `Origin`, which a node accepts only if configured to.
      const port = await freePort()
      const origins = [`http://127.0.0.1:${port}`]
      const http = await createHttp({ node, auth: 'none', port, origins, mcpServer: serverWithFixtures })
      const endpoint = isStdio ? await overStdio(http.url) : { url: `${http.url}/mcp`, close: () => undefined }
      const output = await outputOf(process.execPath, [
        program,
        'server',
        '--url',
        endpoint.url,
        '--requirements',
        revision,
      ])
      endpoint.close()
      await http.close()
      await node.close()
      // The suite lists the scenarios that the revision does not require again at the end.
      const unscored = new Set([...output.matchAll(/^ {2}[✓✗] ([\w-]+) \(/gm)].map(([, scenario]) => scenario))
      const all = [...output.matchAll(/^([✓✗]) ([\w-]+): \d+ passed/gm)]
      const scored = all.filter(([, , one = '']) => !unscored.has(one) && !(isStdio && httpOnly.has(one)))
      const failed = scored.filter(([, mark]) => mark === '✗').map(([, , one]) => one)
      if (failed.length > 0) process.stderr.write(`${output}\nfailed: ${failed.join(', ')}\n`)
      const figures = { passed: scored.length - failed.length, failed: failed.length }
      return { version, figures, min: { passed: scenarios } }
    },
  }
}

export const parts: readonly Part[] = [
  partOf('2026-07-28', false, 37),
  partOf('2025-11-25', false, 30),
  partOf('2026-07-28', true, 34),
  partOf('2025-11-25', true, 28),
]
