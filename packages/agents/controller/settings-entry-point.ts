/** The entry point `@skein/agents/settings`: the settings and secrets of the controller. */
export { Secrets } from './secrets.ts'
export { parseAgentsSettings } from './settings.ts'
