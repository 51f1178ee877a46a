/** The browser and fleet shared by the tests of a file. Without Chromium the tests are skipped, with the reason. */
import type { Browser } from 'playwright-core'
import { afterAll, beforeAll, describe } from 'vitest'
import { browserPath, openBrowser, skipReason } from './browser.ts'
import { openFleet, type Fleet } from './fleet.ts'

/** Declares a suite with a browser, which is available once the tests run. */
export function describeInBrowser(name: string, tests: (stage: { readonly browser: Browser }) => void): void {
  describe.runIf(browserPath !== undefined)(browserPath === undefined ? `${name}: ${skipReason}` : name, () => {
    const stage = {} as { browser: Browser }
    beforeAll(async () => void (stage.browser = await openBrowser()))
    afterAll(() => stage.browser.close())
    tests(stage)
  })
}

/** Like `describeInBrowser`, with a fleet that has content on every screen. */
export function describeWithFleet(
  name: string,
  tests: (stage: { readonly browser: Browser; readonly fleet: Fleet }) => void,
): void {
  describeInBrowser(name, (inBrowser) => {
    const stage = inBrowser as { readonly browser: Browser; fleet: Fleet }
    beforeAll(async () => void (stage.fleet = await openFleet()))
    afterAll(() => stage.fleet[Symbol.asyncDispose]())
    tests(stage)
  })
}
