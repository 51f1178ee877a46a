/** The npm scripts begin with this, so that each works in a fresh clone. */
import { setUp } from '../bin/launch.js'

await setUp()
