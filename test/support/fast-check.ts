/** fast-check with the seed of this run. Imported directly, it would draw a new seed every time. */
import { configureGlobal } from 'fast-check'
import { firstSeed } from './random-runs.ts'

configureGlobal({ seed: firstSeed })

export * as fc from 'fast-check'
