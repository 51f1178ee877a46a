/**
 * The process of one attack. It is separate, because the other clients must not share its event loop. Arguments: name,
 * URL, token, milliseconds.
 */
import { attacks } from './attacks.ts'

const [name = '', url = '', token = '', forMs] = process.argv.slice(2)
await attacks[name]?.(url, token, Number(forMs))
// Its open connections end with it.
process.exit()
