/**
 * Facts that agents might remember, and questions that each have one of them as their answer. The first questions share words with their fact, the others only its
 * meaning.
 */
export interface Fact {
  readonly about: string
  readonly text: string
  readonly question?: string
}

function factsIn(lines: string): Fact[] {
  return lines
    .trim()
    .split('\n')
    .map((line) => {
      const [about = '', text = '', question] = line.split(' | ')
      return { about: about.trim(), text, ...(question !== undefined && { question }) }
    })
}

export const withSharedWords: readonly Fact[] = factsIn(`
  customers/bob | prefers letters, because he never reads e-mail | Which customer prefers letters?
  customers/bob | the contract ends on 30 June 2027 | When does the contract of Bob end?
  customers/acme | pays invoices after 60 days, as agreed with Maria | After how many days does Acme pay invoices?
  customers/acme | the refund for order-1187 was refused twice | What happened to order-1187?
  customers/lena | asked for an export of all tickets since January | Who asked for an export of tickets?
  services/billing | rounds amounts to whole cents before it adds taxes | How does billing round amounts?
  services/billing | listens on port 8443 and needs a client certificate | Which port does the billing service use?
  services/auth | tokens are signed with ES256, and the keys rotate every week | How often do the signing keys of auth rotate?
  services/auth | login fails with error E-3302 if the clock is late | What does error E-3302 mean?
  services/search | the index is rebuilt on Sundays at 03:00 | When is the search index rebuilt?
  repo/web | run the tests with \`pnpm test:unit\`, since the others need Docker | How do I run the unit tests of web?
  repo/web | src/session/cookie.ts sets SameSite=Lax on purpose | Why is there SameSite in cookie.ts?
  repo/parser | recursion was replaced by a stack after a crash at depth 9,000 | Why does the parser use a stack?
  repo/parser | generated files are committed, never edited | May I edit the generated files of the parser?
  team/ada | is on leave from 3 to 17 August | When is Ada on leave?
  team/ada | reviews changes of the scheduler | Who reviews changes of the scheduler?
  team/yusuf | works from Izmir, three hours ahead of London | Where does Yusuf work from?
  servers/db-2 | was restored from the backup of 11 May | From which backup was db-2 restored?
  servers/db-2 | has 64 GB of memory and two disks of 4 TB | How much memory does db-2 have?
  release/4.2 | was postponed, because the migration took nine hours | Why was release 4.2 postponed?
  release/4.2 | renames the column \`state\` to \`phase\` | Which column does 4.2 rename?
  travel/tokyo | the hotel near Ueno station was booked under the name of Kim | Under which name was the hotel in Tokyo booked?
  travel/tokyo | the train pass must be collected before the 9th | Until when must the train pass be collected?
  家/猫 | 猫は毎朝七時に薬を飲む | 猫の薬は何時?
  garden | the tomatoes get water every second evening | How often do the tomatoes get water?
`)

export const withSharedMeaning: readonly Fact[] = factsIn(`
  customers/ines | is allergic to peanuts and shellfish | What food must we avoid when we invite Ines?
  customers/ines | drives an old diesel van | What kind of vehicle does she own?
  customers/omar | is hard of hearing, so never phone him | How should we contact Omar?
  customers/omar | moved to Lisbon last spring | Which city does Omar live in now?
  customers/greta | cancelled because the price had doubled | Why did Greta leave us?
  customers/greta | wants bills on paper | How does Greta like to receive her invoices?
  services/mail | drops attachments above 25 MB without a word | What is the largest file I can send?
  services/mail | is slow on Monday mornings, when newsletters go out | Why do messages arrive late at the start of the week?
  services/payments | retries a declined card once, a day later | What happens if a customer's bank rejects the charge?
  services/images | pictures are shrunk to 1,600 pixels in width | Are uploaded photos resized?
  repo/app | indent with two spaces and leave out semicolons | What is the code formatting convention?
  repo/app | nobody may push to main without two approvals | How many reviewers does a pull request need?
  repo/app | the flaky checkout spec fails when the runner is busy | Which test is unreliable?
  team/noor | has a newborn and answers only before noon | What is the best time of day to reach Noor?
  team/noor | knows Kubernetes better than anybody else here | Who can help with our container cluster?
  team/piotr | quit and hands in his laptop on Friday | Which employee is leaving the company?
  servers/edge-7 | ran out of disk because old logs were never deleted | Why did the machine have no storage space left?
  servers/edge-7 | stands in Frankfurt | In which country is the edge server located?
  incident/51 | an expired certificate took the shop offline for two hours | What caused the outage of the store?
  incident/51 | the pager was muted, so nobody woke up | Why did no engineer respond to the alert?
  home/kitchen | the dishwasher leaks if the door is slammed | Why is there water on the kitchen floor?
  home/kids | Mia hates carrots but eats broccoli | Which vegetables does my daughter like?
  home/kids | football practice is on Tuesdays and Thursdays at five | When does the children's sport take place?
  health | the dentist found a cavity in the lower left | What did the doctor say about my teeth?
  books | finished the novel about the lighthouse keeper and cried | Which story made me sad?
`)

/** They answer no question. */
export const others: readonly Fact[] = factsIn(`
  customers/bob | has two dogs and a boat
  customers/bob | was called on 3 March about the new terms
  customers/acme | has offices in Oslo and Turin
  customers/acme | uses the old interface until autumn
  customers/lena | writes in Swedish and reads English
  customers/ines | bought three licences in April
  customers/omar | likes short answers with examples
  customers/greta | tried the beta of the mobile application
  services/billing | the nightly report goes to finance
  services/billing | was rewritten in Rust in 2025
  services/auth | sessions last eight hours
  services/search | synonyms are kept in a spreadsheet
  services/mail | templates are translated into six languages
  services/payments | amounts above 5,000 need a second person
  services/images | keeps originals for ninety days
  repo/web | colours come from the design tokens
  repo/web | the footer links to the terms and the imprint
  repo/parser | accepts comments that begin with a hash
  repo/app | screenshots for the store are taken by a script
  repo/app | the changelog is written by hand
  team/ada | plays the cello
  team/yusuf | prefers calls to long threads
  team/noor | gives the introduction for new colleagues
  team/piotr | wrote most of the importer
  servers/db-2 | is monitored from the other data centre
  servers/edge-7 | got new fans in winter
  release/4.2 | the demo for partners is on a Wednesday
  incident/51 | the summary was sent to all customers
  travel/tokyo | the meeting with the distributor is in Shibuya
  travel/oslo | the conference hall has no wireless network
  home/kitchen | the good knives are in the upper drawer
  home/kids | the school trip costs forty euros
  home/heating | the boiler is serviced every October
  garden | the apple tree was cut in February
  garden | the hedge belongs to the neighbours
  health | runs five kilometres on Sundays
  health | the new glasses are ready next week
  books | the library card expires in December
  music | the record player needs a new needle
  bank | the savings account pays two percent
  bank | the card of the company has a limit of 3,000
  office | the printer on the second floor jams with thick paper
  office | visitors get a badge at the desk
  office | the meeting room Helsinki has the large screen
  legal | the data protection officer is Dr Weiss
  legal | contracts are kept for ten years
  marketing | the campaign in May brought 400 sign-ups
  marketing | the logo must not be stretched
  hiring | candidates get an answer within a week
  hiring | the exercise takes two hours at most
`)

export const facts: readonly Fact[] = [...withSharedWords, ...withSharedMeaning, ...others]
