/**
 * The test reporter. It prints each failure immediately, a periodic progress line, and finally the skipped tests with
 * their requirements. A run of a few files lists each file, as vitest does.
 */
import { DefaultReporter, type TestModule } from 'vitest/node'

/** The interval between progress lines. Untuned. */
const tellMs = 15_000
/** With more files than this, they are not listed individually. Untuned. */
const fewFiles = 20

type Ended = Parameters<DefaultReporter['onTestRunEnd']>

export default class TestReport extends DefaultReporter {
  #files = 0
  #ended = 0
  #passed = 0
  #failed = 0
  #startedMs = 0
  #toldMs = 0

  constructor() {
    super({ summary: false })
  }

  override onTestRunStart(specifications: Parameters<DefaultReporter['onTestRunStart']>[0]): void {
    super.onTestRunStart(specifications)
    this.#files = specifications.length
    this.#startedMs = this.#toldMs = performance.now()
  }

  override onTestModuleEnd(module: TestModule): void {
    if (this.#files <= fewFiles || module.state() === 'failed') super.onTestModuleEnd(module)
    this.#ended += 1
    for (const test of module.children.allTests()) {
      const { state } = test.result()
      if (state === 'passed') this.#passed += 1
      if (state === 'failed') this.#failed += 1
    }
    const nowMs = performance.now()
    if (this.#files <= fewFiles || nowMs - this.#toldMs < tellMs) return
    this.#toldMs = nowMs
    const after = `${Math.round((nowMs - this.#startedMs) / 1000)} s`.padStart(6)
    const results = `${this.#passed} tests passed${this.#failed === 0 ? '' : `, ${this.#failed} FAILED`}`
    this.log(`${after}  ${this.#ended} of ${this.#files} files, ${results}`)
  }

  override onTestRunEnd(...ended: Ended): void {
    super.onTestRunEnd(...ended)
    // `explore` records these lines.
    for (const module of ended[0]) if (module.state() === 'failed') this.log(`failed: ${module.relativeModuleId}`)
    const reasons = new Map<string, number>()
    for (const module of ended[0]) {
      for (const test of module.children.allTests('skipped')) {
        const result = test.result()
        const why =
          (result.state === 'skipped' ? result.note : undefined) ??
          'only at full size, on another system, or with a program that is not installed'
        reasons.set(why, (reasons.get(why) ?? 0) + 1)
      }
    }
    if (reasons.size === 0 || this.#files <= fewFiles) return
    this.log('Skipped tests, by reason:')
    for (const [why, count] of reasons) this.log(`${String(count).padStart(6)}  ${why}`)
    this.log('')
  }
}
