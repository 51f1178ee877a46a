/**
 * Runs one attack in its own process, so that the bystanders do not share its event loop. Arguments: name, URL, token,
 * milliseconds.
 */
import { attacks } from './attacks.ts'

const [name = '', url = '', token = '', forMs] = process.argv.slice(2)
await attacks[name]?.(url, token, Number(forMs))
// Exiting closes the connections that are still open.
process.exit()
