import { expect, test } from 'vitest'
import { Secrets } from './secrets.ts'

test("an agent can read neither the controller's credentials nor reserved environment variables", async () => {
  const { PATH } = process.env
  process.env['STRIPE_TEST_KEY'] = 'sk_test_1'
  process.env['ADA_TOKEN'] = 'ada'
  const secrets = new Secrets(undefined)
  expect(await secrets.credential({ env: 'STRIPE_TEST_KEY' })).toBe('sk_test_1')
  expect(await secrets.read('ADA_TOKEN')).toBe('ada')
  await expect(secrets.read('STRIPE_TEST_KEY')).rejects.toThrow('reserved for the controller')
  expect(secrets.missing('PATH')).toContain('reserved for the controller')
  expect(process.env).toMatchObject({ PATH })
  expect(process.env).not.toHaveProperty('ADA_TOKEN')
})
