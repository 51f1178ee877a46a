/** The exports of `skein/agents/testing`: fakes of the providers that the adapters call. */
export { fakeModels, type FakeModelsState } from './model-api.ts'
export { fakeTelegram, type FakeBot, type FakeTelegramState } from './telegram.ts'
export { fakeDocker, type FakeContainer, type FakeDockerState } from './docker.ts'
export { fakeStripe } from './stripe.ts'
export type { FakeCheckoutSession, FakeStripeState, FakeSubscription } from './stripe.ts'
export type { Fake, FakeResponse, FakeApi, FakeRequest, Fault, FaultOptions } from './fake-server.ts'
