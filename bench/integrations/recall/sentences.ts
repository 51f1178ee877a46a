/** The sentences of `generated.ts`. A line has a text with `{}` for one of the values, the values, and a question with `{}` for the name of the subject. */

/** About people. */
export const customerFacts = `
  prefers to be contacted by {} | letter, phone, fax, text message | What is the best way to reach {}?
  was born on {} | 3 May 1961, 12 June 1988, 30 January 1975, 9 October 1993 | How old is {}?
  is allergic to {} | peanuts, latex, shellfish, penicillin | Which food or material could make {} ill?
  pays by {} | direct debit, credit card, bank transfer, cheque | How does {} settle invoices?
  lives in {} | Lima, Oslo, Cairo, Graz | In which city is the home of {}?
  works as a {} | plumber, nurse, notary, baker | What does {} do for a living?
  has two {} | cats, daughters, electric bicycles, vineyards | What does {} own or look after a pair of?
  returned the last order because it was {} | broken, too small, late, the wrong colour | Why did {} send the goods back?
  speaks {} | Turkish, Danish, Wolof, Portuguese | Which language should the call with {} be in?
  is only reachable after {} | 6 pm, noon, 9 am, the school run | When is a good time of day to ring {}?
  owes {} from March | 40 euros, 900 euros, 12 dollars, 310 pounds | How large is the debt of {}?
  complained about {} | the delivery driver, the new website, the packaging, hidden fees | What made {} angry?
  has the loyalty level {} | gold, silver, bronze, platinum | Is {} one of our most valued clients?
  wants parcels left {} | with the neighbour, in the garage, at the post office, behind the shed | Where should the courier put packages for {}?
  cancelled the subscription to {} | the newsletter, the coffee box, the wine club, the magazine | What did {} stop receiving regularly?
  uses a {} computer | Linux, Windows 7, ten-year-old, borrowed | What operating system or machine does {} have?
  was promised a discount of {} | 10 percent, 25 percent, 5 percent, half | How much cheaper did we say it would be for {}?
  cannot climb {} | stairs, ladders, into a van, hills | What physical limitation should the fitter know about {}?
  is married to {} | our supplier, a lawyer, a journalist, the mayor | Who is the spouse of {}?
  moved from {} last year | Berlin, Accra, Seoul, Turin | Where was the previous address of {}?
  signs contracts as {} | a limited company, a private person, a charity, a school | What legal form does {} have?
  needs invoices in {} | triplicate, PDF, Swiss francs, the tax year | How should bills for {} be made out?
  plays the {} at weekends | cello, drums, accordion, organ | Which instrument is the hobby of {}?
  has a warranty until {} | 2031, next spring, December, the end of the month | For how long are free repairs covered for {}?
  does not eat {} | meat, gluten, sugar, dairy | What should the caterer leave out for {}?
`

export const machineFacts = `
  filter replaced every {} weeks | 2, 4, 6, 9 | how often do I swap the strainer on {}
  needs a licensed electrician for any opening of the {} | casing, panel, hood, drawer | may an ordinary worker look inside {}?
  bought second-hand in {} | 2009, 2014, 2018, 2021 | was {} new when we got it?
  stops by itself above {} degrees | 60, 80, 95, 120 | {} switches off when it gets too hot, at what temperature?
  grease from {} only | Klotz, Ormo, Velta, Siro | which lubricant brand for {}
  the manual is missing, ask {} | Ines, Radu, Thea, Malik | where can I find instructions for {}?
  loud, so wear {} | ear plugs, the blue headset, a helmet with muffs, foam | what protects my hearing beside {}
  rented out to {} in winter | the college, a sculptor, the fire brigade, Nordbau | who borrows {} during the cold months?
  leans to the {} after the flood | left, right, back, door | in which direction is {} tilted
  draws {} kW when it starts | 3, 7, 11, 22 | what's the peak electricity use of {}?
  insured for {} thousand | 5, 12, 40, 75 | how much money do we get if {} is destroyed?
  last accident: {} | a crushed thumb, a burnt sleeve, a cut cable, smoke | has anybody been hurt by {}?
`

export const projectFacts = `
  deadline moved to {} | March, Easter, week 40, autumn | by when must {} be finished now?
  budget cut by {} | a third, half, 10 %, two salaries | how much less money does {} have?
  written in {} | Go, Elixir, COBOL, Rust | which programming language is {}
  the client only accepts calls on {} | Mondays, Fridays, even days, holidays | when can I phone the customer of {}?
  lead left, {} took over | Bea, Goran, Sun-hi, Pavel | who is in charge of {} these days
  deploys need a ticket in {} | Jira, the red folder, Linear, the wiki | what must I do before releasing {}?
  source lies in the {} vault | Zurich, Malmo, offline, customer's | where is the code of {} kept?
  tests take {} minutes | 3, 14, 45, 90 | how long does CI run for {}
  never mention {} in public | the price, the partner, the outage, the codename | {}: what is confidential?
  staff eats {} for free | lunch, breakfast, cake, soup | which meal is paid for people on {}
  uses the {} database of a sister firm | graph, spatial, old, shared | where does {} store its records?
  demo failed because of {} | the projector, wifi, a typo, a dead battery | why did the presentation of {} go wrong?
`

/** Single facts with their questions. */
export const tradeFacts = `
  The boiler in the Graz branch makes a whistling noise when it frosts | Which office has a heating system that is loud in winter?
  Parcels over 30 kg go out with the blue lorry on Thursdays | On which day do heavy shipments leave?
  The spare key of the warehouse hangs behind the fire extinguisher | How do I get into the storage building if I am locked out?
  Refunds above 500 euros need the signature of Mrs Okonkwo | Who has to approve large repayments?
  The payment provider is down every first Sunday between two and three | When can we not charge cards?
  Never restart the pricing service during an auction | What must not be rebooted while bidding is going on?
  The old catalogue has wrong weights for all tents | Which product data about camping gear cannot be trusted?
  Our lawyer wants GDPR requests answered within ten days | What is the deadline for privacy enquiries?
  The Lisbon team takes siesta until four | When are the Portuguese colleagues back from their break?
  Invoices from Kestrel Ltd arrive twice, pay only one | Which vendor bills us double?
  The test database is wiped every night | How long does data in staging survive?
  Anna keeps the recipes for the bread mix in the green binder | Where are the baking formulas written down?
  Customers with a wheelchair get free delivery to the door | What do disabled buyers not pay for?
  The truck scale is off by forty kilos | How inaccurate is the vehicle weighing machine?
  Orders from schools are exempt from the minimum amount | Which buyers may place tiny purchases?
  The chat bot must not give medical advice | What topic is forbidden to the assistant?
  Coffee beans from Jinotega sell out in two days | Which product should be reordered quickest?
  The alarm code changes on the first of each month | How often is the security number renewed?
  Our cheapest hosting is in Frankfurt | Where do servers cost least?
  The CEO hates exclamation marks in mails | What punctuation should be avoided when writing to the boss?
  The printer on floor three only takes A5 | Which paper format does the upstairs machine need?
  Damaged lamps are repaired by Otto in the basement | Who mends broken lights?
  The Monday meeting was moved to Tuesday at ten | When is the weekly get-together now?
  VAT numbers from Norway fail our validator | Which country's tax ids are rejected by mistake?
  Do not promise delivery before Christmas after the 12th of December | Until when can gifts still arrive in time?
  The photographer charges per hour, not per picture | How is the person with the camera paid?
  Batteries may not fly, send them by road | Which goods are banned from air freight?
  The river floods the south car park in April | Where should I not leave my vehicle in spring?
  Support tickets about login go to the identity squad | Which team deals with people who cannot sign in?
  The insurance covers theft but not water damage | Will we be compensated after a burst pipe?
  Interns get no access to salaries | What may trainees not see?
  The greenhouse door sticks, push at the top | How do I open the glass building?
  Our best reseller is a petrol station in Murcia | Who sells most of our goods?
  Rain makes the loading ramp slippery | When is it dangerous to carry boxes outside?
  The phone contract ends in August and doubles in price | What gets more expensive in late summer?
  Emails from the domain acme-pay.co are phishing | Which sender tries to steal passwords?
  The forklift licence of Piotr has expired | Who is no longer allowed to drive in the warehouse?
  Gift cards cannot be paid out in cash | Can somebody exchange a voucher for money?
  The backup tape of 2019 is unreadable | From which year have we lost the archive?
  The canteen closes for renovation in week 32 | When do we need to bring our own lunch?
  Red labels mean fragile, yellow ones mean urgent | What does it mean if the sticker says handle with care?
  The shop in Ghent sells only second-hand bicycles | Where can one buy used bikes?
  The new API key lies in the vault under billing-2 | Where is the secret for invoicing stored?
  Our carbon report is due at the end of June | By when must we publish our emissions?
  The lift holds six people or one piano | Can a grand instrument go up without the staircase?
  Mr Adeyemi collects his order himself on foot | Who picks goods up without a car?
  The night shift starts at half past nine | When do the evening workers begin?
  Dogs are welcome in the Bristol office only | Where may employees bring pets?
  Trial accounts are deleted after 45 days | How long can someone use it for free?
  The fire drill is announced, a real alarm is not | How can I tell an exercise from an emergency?
`

export const officeFacts = `
  the bakery opposite gives us old bread for the hens | where does poultry feed come from?
  put the bins out before seven on Wednesdays | when is rubbish collected?
  Mr Falk signs nothing without his glasses | why might the director refuse to put his name on a paper?
  the blue pills are for the dog, not for the cat | which animal takes the medicine?
  our domain expires in October and renews by hand | what happens to the website address in autumn?
  the neighbour's drone films the yard on Sundays | is somebody spying on us?
  keys are cut at the shoe shop near the station | where can I get a copy for the front door?
  the trainee speaks better Polish than the interpreter | who should translate for the visitors from Warsaw?
  the roof over hall two lets water in when wind comes from the west | where does it drip during storms?
  pay cash at the quarry, they take no cards | how do we settle for the gravel?
  the founder was adopted and dislikes questions about family | what subject is sensitive for the boss?
  the vending machine returns two coins for one | where can I get money by mistake?
  we never hire on probation, the union forbids it | are there trial periods for new employees?
  the bridge on the way to the depot carries eleven tonnes | can a heavy lorry use the shortest route?
  the accountant moves to Crete in May | who is leaving for an island?
  the emergency generator is started by hand with the crank in the cupboard | what do I do during a blackout?
  vegetarian guests get the mushroom pie | what is served to people who avoid meat?
  the intercom is broken, knock twice | how do visitors announce themselves?
  the shredder jams with plastic folders | why does the document destroyer stop?
  old batteries go into the yellow drum behind the gate | where do I dispose of used cells?
  the judge gave us until Epiphany to answer | what is the court's time limit?
  flour prices doubled, so the menu changes in June | why will dishes be different in summer?
  the twins both sign as K. Moran | which people have the same signature?
  the cellar has no reception, take the walkie-talkie | how do I communicate underground?
  paint dries in nine hours, in fog in twenty | does humidity delay the coating?
  our oldest client is a monastery | which customer has been with us longest?
  the scooter is uninsured since Monday | what vehicle must not be driven now?
  the night guard falls asleep after three | when is the building not watched?
  the ferry takes no trucks on bank holidays | on which days is sea transport impossible?
  the auditors like tea, and hate being called inspectors | how should we treat the people who check our books?
  the pond freezes from below because of the spring | why is the ice dangerous?
  the wifi password is printed under the router | how can a guest get online?
  send apologies in handwriting, it halves complaints | what calms unhappy customers?
  the freight lift opens only with a magnet | how do I get goods upstairs?
  the choir rehearses in the canteen on Thursdays | why is there singing at lunch?
  the lease forbids candles | may we light a flame for the birthday?
  the tall ladder belongs to the church | whom do I ask for something to reach the ceiling?
  our patent ends in 2029 | when may competitors copy the invention?
  the archive smells of gas, open the window first | what precaution is needed among old files?
  the mayor opens the fair, but is never on time | which politician will be late?
`
