/**
 * The MCP clients of agent frameworks, configured as in their own quick starts, against a real node. `mcp_clients.py`
 * plays two agents, which contend for a claim, update a record and finish a task.
 */
import { writeFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { inFolder } from '../../../bench/harness/temp-dir.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'
import { isNewest, newestOf, outputOf, pythonOfVersion, pythonWith, systemPython } from './installed.ts'
import type { Part, Result } from './suite.ts'

const pinned = { crewai: '1.15.57', 'llama-index-tools-mcp': '0.7.0', 'langchain-mcp-adapters': '0.3.2' }
/** CrewAI has more than a hundred dependencies. */
const installTimeoutMs = 900_000
const runTimeoutMs = 300_000
const skein = join(import.meta.dirname, '../../../bin/skein.js')

function partOf(name: string, pinnedVersion: string, transport: 'http' | 'stdio'): Part {
  return {
    of: name,
    part: `MCP over ${transport}`,
    async run(): Promise<Result> {
      // CrewAI supports no newer Python. As a client of MCP, it does not need ours.
      const base = name === 'crewai' ? await pythonOfVersion('3.13') : systemPython
      const version = isNewest ? await newestOf(name, undefined, base) : pinnedVersion
      const python = await pythonWith([`${name}==${version}`], false, installTimeoutMs, base)
      const node = await openNodeWithPlugins({ memory: true })
      const http = await createHttp({ node, auth: 'none', port: 0 })
      try {
        const output = await inFolder(async (folder) => {
          // An MCP client passes few of its environment variables on to a server, so the command names the node.
          const command = `#!/bin/sh\nSKEIN_NODE=${http.url} exec '${process.execPath}' '${skein}' "$@"\n`
          await writeFile(join(folder, 'skein'), command, { mode: 0o755 })
          const env = {
            PATH: `${folder}${delimiter}${process.env['PATH']}`,
            HOME: folder,
            CREWAI_DISABLE_TELEMETRY: 'true',
            // CrewAI wants a key for its default model, which is never called.
            OPENAI_API_KEY: 'unused',
          }
          const words = [join(import.meta.dirname, 'mcp_clients.py'), name, transport, http.url]
          return outputOf(python, words, { cwd: folder, env, timeout: runTimeoutMs })
        })
        const counts = /^\{"passed".*$/m.exec(output)?.[0]
        if (counts === undefined) throw new Error(output)
        const figures = JSON.parse(counts) as { readonly passed: number; readonly failed: number }
        if (figures.failed > 0) process.stderr.write(output)
        return { version, figures, min: { passed: 3 } }
      } finally {
        await http.close()
        await node.close()
      }
    },
  }
}

export const parts: readonly Part[] = Object.entries(pinned).flatMap(([name, version]) => [
  partOf(name, version, 'http'),
  partOf(name, version, 'stdio'),
])
