/**
 * The exports of `skein/testing`: simulated fleets in virtual time, for testing spaces, workloads and rules under
 * faults (see docs/reference/testing.md), and the contract suite for the resource adapters of reconcilers.
 */
import '../../src/base/node-version.ts'
export { program, spaceOf, type ProgramOptions } from './program.ts'
export type { Program, Writer } from './sim/program.ts'
export { World, runStory, type Outcome, type RunSettings } from './sim/world.ts'
export { drawOptions, storyOf, type FaultClass, type SimOptions } from './sim/options.ts'
export { describe, type Action, type Story } from './sim/story.ts'
export { shrink, type Shrunk } from './sim/shrink.ts'
export type { Checker, Scene, Violation } from './sim/checker.ts'
export { systemSuite, type SystemCase, type SystemUnderTest } from './system-suite.ts'
export { fakeDiscord } from '../world/systems/fakes/discord.ts'
export { fakeModels, type FakeModelsState } from '../world/systems/fakes/models.ts'
export { fakeTelegram, type FakeBot, type FakeTelegramState } from '../world/systems/fakes/telegram.ts'
export { fakeWhatsApp } from '../world/systems/fakes/whatsapp.ts'
export { fakeDocker, type FakeContainer, type FakeDockerState } from '../world/systems/fakes/docker.ts'
export { fakeStripe } from '../world/systems/fakes/stripe.ts'
export type { FakeCheckoutSession, FakeStripeState, FakeSubscription } from '../world/systems/fakes/stripe.ts'
export type { Fake, FakeAnswer, FakeApi, FakeRequest, Fault, FaultOptions } from '../world/systems/fakes/server.ts'
