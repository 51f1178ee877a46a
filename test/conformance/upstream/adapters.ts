/** Runs frameworks on Skein's adapters as their own quick starts configure them, without `takeTurn`. */
import { mock } from 'node:test'
import { DedupSession } from '../../../src/service/dedup/sessions.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'
import { ofJavaScript, ofPython } from './frameworks.ts'
import type { Part } from './suite.ts'
import { Agent, languages, packagesOf, type Language } from './threads/agent.ts'

const maxRequestsPerTurn = 25
const countedTurns = [30, 70]

/** deepagents rebuilds its files from all checkpoints since it wrote them. That must not take a request for each. */
function deepAgents(language: Language): Part {
  return {
    of: language === 'Python' ? 'deepagents' : 'deepagents-js',
    part: 'a long thread',
    async run() {
      await using node = await openNodeWithPlugins({ memory: true })
      let total = 0
      // The node also counts the acknowledgements of its responses, which it does not answer.
      const { mock: acknowledgements } = mock.method(DedupSession.prototype, 'confirm')
      using _ = { [Symbol.dispose]: () => acknowledgements.restore() }
      const requestsSoFar = (): number => total - acknowledgements.callCount()
      await using server = await createHttp({ node, auth: 'none', port: 0, onRequest: (_, count) => (total += count) })
      await using agent = await Agent.start(language, 'deepagents', server.url)
      const requests: number[] = []
      for (let turn = 1; turn <= Math.max(...countedTurns); turn++) {
        const before = requestsSoFar()
        await agent.turn('long')
        requests.push(requestsSoFar() - before)
      }
      const counted = countedTurns.map((turn) => [`requests in turn ${turn}`, requests[turn - 1] ?? 0] as const)
      const [deepagents = ''] = await packagesOf(language)
      return {
        version: deepagents.replace(/.*[=@]/, ''),
        figures: {
          ...Object.fromEntries(counted),
          'in the turn with the most': Math.max(...requests),
          failed: counted.filter(([, count]) => count > maxRequestsPerTurn).length,
        },
        min: Object.fromEntries(counted.map(([name]) => [name, 1])),
      }
    },
  }
}

export const parts: readonly Part[] = [
  ...languages.map(deepAgents),
  ofPython({ extra: 'langgraph', part: 'threads', min: 6, tests: ['threads.py'] }),
  ofPython({ extra: 'pydantic-ai', part: 'deferred', min: 6 }),
  ofJavaScript('ai', 'approvals and files', 'packages/frameworks/ai'),
]
