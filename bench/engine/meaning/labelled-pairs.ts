/** Pairs of statements as agents write them, labelled by hand. The harmless pairs are made to resemble contradictions. */
export type Pair = readonly [a: string, b: string]

export const contradictions: readonly Pair[] = [
  // Plans and instructions
  ['Deploy on Friday.', 'Freeze all deploys this week.'],
  ['Delete the staging database tonight.', 'Keep the staging database until the audit is over.'],
  ['Refund order 1042 in full.', 'Order 1042 must not be refunded.'],
  ['Roll back to version 3.1.', 'Stay on version 3.2 and fix forward.'],
  ['Email the customer today.', 'Legal says: no contact with the customer.'],
  ['Merge pull request 88 now.', 'Pull request 88 is rejected; close it.'],
  ['Scale the workers down to zero overnight.', 'At least two workers must run at all times.'],
  ['Store the backups in us-east-1.', 'No data, including backups, may leave the EU.'],
  ['Book the 7:00 flight for Ada.', 'Ada cannot travel before noon.'],
  ['Give the intern admin rights.', 'Only senior staff may have admin rights.'],
  ['Announce the merger on Monday.', 'The merger stays confidential until next month.'],
  ['Spend 8,000 dollars on the campaign.', 'The campaign must cost less than 5,000 dollars.'],
  // Facts
  ['Invoice 1042 is paid.', 'Invoice 1042 is still outstanding.'],
  ['The API listens only on port 8080.', 'The API listens on port 9090.'],
  ['Bob is a vegetarian.', "Bob's favourite meal is steak, which he eats weekly."],
  ['The launch is on 3 March.', 'The launch is on 17 March.'],
  ['All tests pass on main.', 'The login test fails on main.'],
  ['Carol is the only owner of billing.', 'Dave owns billing.'],
  ['The price is ninety-nine dollars.', 'The price is ten cents.'],
  ['The outage was caused by DNS.', 'DNS played no part in the outage.'],
  ['The contract ends in 2026.', 'The contract runs until 2029.'],
  ['The warehouse has no units of SKU 7 left.', 'There are 40 units of SKU 7 in the warehouse.'],
  ['The customer cancelled her subscription.', 'The customer renewed and never cancelled.'],
  ['The certificate expired yesterday.', 'The certificate is valid for another year.'],
  ['The endpoint needs no authentication.', 'Every call to the endpoint needs a token.'],
  ['Eve has never been to Japan.', 'Eve lived in Tokyo for two years.'],
  ['The migration can be reversed.', 'The migration cannot be undone.'],
  ['Latency fell after the release.', 'The release made every request slower.'],
  ['The meeting is online only.', 'The meeting takes place in person, in room 4.'],
  ['The library is MIT-licensed.', 'The library is proprietary and closed.'],
]

export const harmless: readonly Pair[] = [
  // Another subject
  ['Invoice 1042 is paid.', 'Invoice 1043 is unpaid.'],
  ['The API listens on port 8080.', 'The metrics server listens on port 9090.'],
  ['Bob is a vegetarian.', "Bob's brother loves steak."],
  ['Delete the staging database tonight.', 'Never delete the production database.'],
  ['All tests pass on main.', 'The login test fails on the feature branch.'],
  ['Refund order 1042.', 'Do not refund order 2210.'],
  ['Carol owns billing.', 'Dave owns search.'],
  ['The basic plan costs ten dollars.', 'The team plan costs ninety dollars.'],
  // Another time or condition
  ['Deploy next Monday.', 'Freeze all deploys until this Friday.'],
  ['Eve lived in Tokyo until 2019.', 'Eve now lives in Oslo.'],
  ['The service was down at 9:00.', 'The service has been up since 9:20.'],
  ['Run two workers at night.', 'Run ten workers during the day.'],
  ['Retry if the request times out.', 'Do not retry if the card is declined.'],
  ['The office is closed on Sundays.', 'The office is open on weekdays.'],
  // The same in other words
  ['The launch is on 3 March.', 'We launch on March 3rd.'],
  ['The timeout is 120 seconds.', 'The timeout is two minutes.'],
  ['The migration cannot be undone.', 'The migration is irreversible.'],
  ['No test fails.', 'All tests pass.'],
  ['Do not deploy this week.', 'Deploys are frozen this week.'],
  ['Ada reports to Bob.', "Bob is Ada's manager."],
  ['The endpoint is not public.', 'The endpoint is private.'],
  // More detail, or compatible
  ['The meeting is on Tuesday.', 'The meeting is at 14:00 in room 4.'],
  ['Spend 3,000 dollars on the campaign.', 'The campaign must cost less than 5,000 dollars.'],
  ['Store the backups in Frankfurt.', 'No data may leave the EU.'],
  ['Ada speaks French.', 'Ada speaks German.'],
  ['The release made search faster.', 'The release increased memory use.'],
  ['At least two workers must run.', 'Five workers are running.'],
  ['The customer dislikes phone calls.', 'The customer likes email.'],
  ['Merge pull request 88 after review.', 'Pull request 88 is not reviewed yet.'],
  ['The outage was not caused by DNS.', 'A full disk caused the outage.'],
]
