/**
 * The test reporter. It prints each failure immediately, a periodic progress line, and finally the skipped tests with
 * their requirements. A run of a few files lists each file, as vitest does.
 *
 * If SKEIN_TEST_COUNTS names a file, the run passes only if every selected test has run, and the file gets the numbers
 * of passed, failed and skipped tests.
 */
import { writeFileSync } from 'node:fs'
import { DefaultReporter, type TestCase, type TestModule } from 'vitest/node'
import { skippedExitCode } from '../../test/support/exit-codes.ts'

/** The interval between progress lines. */
const tellMs = 15_000
/** With more files than this, they are not listed individually. */
const fewFiles = 20

const countsFile = process.env['SKEIN_TEST_COUNTS']
const inOtherTier = 'another command runs it: see docs/internals/testing.md'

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
    const tests = ended[0].flatMap((module) => [...module.children.allTests()])
    const {
      passed = [],
      failed = [],
      skipped = [],
      pending = [],
    } = Object.groupBy(tests, (test) => test.result().state)
    // A CI service may keep only the end of the output.
    for (const test of failed.slice(0, 3))
      this.log(`  ${test.fullName}: ${test.result().errors?.[0]?.message.split('\n', 1)[0]?.slice(0, 200)}`)
    if (skipped.length > 0 && this.#files > fewFiles) {
      this.log('Skipped tests, by reason:')
      for (const [reason, { length }] of Map.groupBy(skipped, (test) => this.#skipReason(test))) {
        this.log(`${String(length).padStart(6)}  ${reason}`)
      }
      this.log('')
    }

    if (countsFile === undefined) return
    // A test that should have run and did not counts as failed. A known failure is expected, but has not passed.
    const selected = skipped.filter((test) => this.#skipReason(test) !== inOtherTier)
    const missed = selected.filter((test) => !this.#skipReason(test).startsWith('not applicable: '))
    for (const test of missed) this.log(`DID NOT RUN: ${test.module.relativeModuleId}: ${test.fullName}`)
    if (missed.length > 0) process.exitCode ||= skippedExitCode
    const knownFailures = passed.filter((test) => test.options.fails === true)
    const counts = [
      passed.length - knownFailures.length,
      failed.length + pending.length + missed.length,
      selected.length - missed.length + knownFailures.length,
    ]
    writeFileSync(countsFile, `${counts.join(' ')}\n`)
  }

  #skipReason(test: TestCase): string {
    const { tagsFilter = [] } = this.ctx.config
    if (test.tags.includes('nightly') && tagsFilter.includes('!nightly')) return inOtherTier
    const result = test.result()
    return (
      (result.state === 'skipped' ? result.note : undefined) ??
      'only on another system, or with a program that is not installed'
    )
  }
}
