/** The commands of `skein` that run a node or describe it, with the agents plugin and the controller added. */
import {
  configCheckCommand,
  mcpCommand,
  rejectDirWithNode,
  resolveSettings,
  settingsReport,
  upCommand,
  type Call,
  type Command,
  type CommandResult,
  type ConfigProblem,
  type ConfigValues,
  type ResolvedSettings,
} from '@skein/cli/program'
import { parseAgentsSettings } from '../controller/settings.ts'
import { agentsPlugin } from '../plugin.ts'
import { ControllerProcess } from './controller-process.ts'

/** The settings that connect a node to peers. */
const peerSettings = ['listen', 'advertise', 'join', 'libp2pListen'] as const

/** Resolves the node's settings. With a section `agents`, also checks that they keep the controller's agents out of the fleet. */
async function resolveWithController(call: Call): Promise<ResolvedSettings> {
  const resolved = await resolveSettings(call, 'agents')
  const { config, sources, section } = resolved
  if (section === undefined) return resolved
  const errors: ConfigProblem[] = [...resolved.errors]
  const warnings: ConfigProblem[] = [...resolved.warnings]
  let isSandboxed = true
  try {
    isSandboxed = parseAgentsSettings(section.value).sandbox !== 'none'
  } catch (error) {
    errors.push({ setting: undefined, source: section.path, message: (error as Error).message })
  }
  // Without a join token, any process of this host can join as a member, and that includes the controller's agents.
  // Dialing is no safer than listening: an agent can join the seed, or take over its port.
  const isKeyless = (config.joinToken ?? config.joinTokenFile) === undefined
  const peerSetting = peerSettings.find((name) => sources[name] !== 'default' && [config[name] ?? []].flat().length > 0)
  if (isKeyless && peerSetting !== undefined) {
    const risk = 'without a join token, an agent that can run commands can join as a member'
    const remedy = 'Create one with `skein join-token new` and pass it as --join-token-file, or remove this setting'
    const problems = isSandboxed ? errors : warnings
    problems.push({ setting: peerSetting, source: sources[peerSetting], message: `${risk}. ${remedy}` })
  }
  if (config.httpAuth === 'none') {
    const message = "without tokens, the controller's agents have all permissions on the HTTP port"
    warnings.push({ setting: 'httpAuth', source: sources.httpAuth, message })
  }
  const isStandalone = isKeyless && peerSetting === undefined
  return { ...resolved, config: { ...config, ...(isStandalone && { listen: undefined }) }, errors, warnings }
}

/** The node's keys and tokens outside its data directory. */
function keyFilesOf({ joinTokenFile, httpKey, arbiterKeyFile, tokenFile, jwtKeys }: ConfigValues): string[] {
  return [joinTokenFile, httpKey, arbiterKeyFile, tokenFile, jwtKeys].flatMap((file) => file ?? [])
}

async function runNode(call: Call): Promise<CommandResult | undefined> {
  const settings = await resolveWithController(call)
  const { config, section } = settings
  const { up } = await import('@skein/cli/up')
  return up(call, {
    settings,
    plugins: [agentsPlugin],
    startCompanion({ http, log }) {
      const node = http?.socketPath === undefined ? http?.url : `unix:${http.socketPath}`
      if (section === undefined || node === undefined) return undefined
      return new ControllerProcess({ config: section.path, dir: config.dir, node, keyFiles: keyFilesOf(config), log })
    },
  })
}

export const nodeCommands: readonly Command[] = [
  {
    ...upCommand,
    summary: 'run a node with managed agents, until Ctrl-C or SIGTERM',
    description:
      'It is the node of `skein up`, with the same settings, and also serves the other commands of skein-agents. If its configuration file has a section `agents`, it runs the agent controller of this host.',
    examples: ['skein-agents up', 'skein-agents up --config /etc/skein/skein.yaml'],
    run: runNode,
  },
  {
    ...configCheckCommand,
    examples: ['skein-agents config check'],
    run: async (call) => settingsReport(call, await resolveWithController(call)),
  },
  {
    ...mcpCommand,
    description: 'Like `skein mcp`, with one more tool set: `agents` lists managed agents, and explains their phases.',
    examples: ['skein-agents mcp --tools records,agents'],
    async run(call) {
      rejectDirWithNode(call)
      return (await import('@skein/cli/mcp-proxy')).serve(call, [agentsPlugin])
    },
  },
]
