/**
 * The audit screen: what this node recorded about conflicts and external resources, and the verification that the log
 * is unaltered.
 */
import type { VNode } from 'preact'
import type { AuditReport } from '../../../src/conflicts/record/audit.ts'
import type { RenderedAuditLine } from '../../../src/service/conflict-service.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { useQuery } from '../loaded.ts'
import { QueryResult, Empty, Failure, Heading, TerminalCommand, Time, count, thead, timeText } from '../parts.ts'
import { route, to } from '../route.ts'
import { useAuditLines } from './audit-lines.ts'

const isPolicy = ({ agent }: RenderedAuditLine): boolean => agent.startsWith('policy:') || agent.startsWith('resolver:')

const filters: Readonly<Record<string, { readonly says: string; readonly has: (line: RenderedAuditLine) => boolean }>> =
  {
    all: { says: 'Everything', has: () => true },
    decisions: { says: 'Decisions', has: ({ what }) => what === 'settled' || what === 'decided' },
    agents: { says: 'By people and agents', has: (line) => line.agent !== 'skein' && !isPolicy(line) },
    policies: { says: 'By policies', has: isPolicy },
    outside: { says: 'Done outside', has: ({ what }) => ['compensated', 'repaired', 'effect'].includes(what) },
  }

export function AuditScreen(): VNode {
  const chosen = route.value.query['show'] ?? 'all'
  const name = Object.hasOwn(filters, chosen) ? chosen : 'all'
  const proof = useQuery('verifyAudit')
  useKeys({ v: { says: 'check the record again', press: proof.again } })
  return html`<${QueryResult} from=${proof}>
      ${(report: AuditReport) =>
        html`<${Heading}
          title=${titleOf(report)}
          mark=${report.isIntact ? undefined : 'danger'}
          says=${html`What this node found, decided and did. Checked at ${timeText(proof.atMs ?? 0)}.`}
        >
          <div class="ends">
            <button type="button" class="btn" onClick=${proof.again}>Check again <kbd>v</kbd></button>
          </div>
        <//>`}
    <//>
    <nav class="tabs" aria-label="Lines">
      ${Object.entries(filters).map(
        ([filterName, { says }]) =>
          html`<a
            href=${to(['audit'], { show: filterName === 'all' ? undefined : filterName })}
            aria-current=${filterName === name ? 'true' : undefined}
            >${says}</a
          >`,
      )}
    </nav>
    ${proof.problem?.code !== 'forbidden' && html`<${FilteredLines} key=${name} name=${name} />`}
    ${proof.value && proof.value.lines > 0 && html`<${LastHash} hash=${proof.value.last} />`}
    <p class="under"><${TerminalCommand} words=${['skein', 'verify', '--audit']} /></p>`
}

function titleOf({ isIntact, lines, broken }: AuditReport): string {
  if (!isIntact) return `Line ${broken?.number ?? '?'} is not as it was written: ${broken?.why ?? 'unknown'}`
  if (lines === 0) return 'Nothing is recorded yet'
  return `${count(lines, 'entry', 'entries')}, unaltered`
}

function FilteredLines({ name }: { readonly name: string }): VNode {
  const { value, problem, older } = useAuditLines(name, filters[name]?.has ?? (() => true))
  const none = older === undefined ? 'No such lines' : 'No such lines among the newest ones'
  return html`${problem && html`<${Failure} problem=${problem} />`}
  ${value && (value.length === 0 ? html`<${Empty} title=${none} />` : html`<${Lines} lines=${value} />`)}
  ${older && html`<p class="more"><button type="button" class="btn" onClick=${older}>Show older lines</button></p>`}`
}

function LastHash({ hash }: { readonly hash: string }): VNode {
  return html`<div class="section"><h2>Last hash</h2></div>
    <p class="small soft">Store it elsewhere. Later it proves that nobody has written the record anew.</p>
    <p class="under"><${TerminalCommand} words=${[hash]} label="" /></p>`
}

/** Renders a line's message, linking its subject to the subject's page. */
function LineMessage({ of: { says, subject, space, id, rule, what } }: { readonly of: RenderedAuditLine }): VNode {
  const at = says.indexOf(subject)
  const href =
    rule !== ''
      ? to(['conflict', id], { space })
      : ['effect', 'decided'].includes(what)
        ? to(['work', space, subject])
        : to(['world'], { thing: `${space}/${subject}` })
  if (at < 0 || subject === '') return html`<span>${says}</span>`
  return html`<span
    >${says.slice(0, at)}<a class="link" href=${href}>${subject}</a>${says.slice(at + subject.length)}</span
  >`
}

function Lines({ lines }: { readonly lines: readonly RenderedAuditLine[] }): VNode {
  return html`<table class="list stack">
    ${thead('When', 'What', 'Space', 'Reason')}
    <tbody>
      ${lines.map(
        (line) =>
          html`<tr key=${line.number}>
            <td class="faint"><${Time} at=${line.at} /></td>
            <td class="full">
              <span class=${line.agent === 'skein' || isPolicy(line) ? 'soft' : 'strong'}>${line.agent}</span>${' '}
              <${LineMessage} of=${line} />
            </td>
            <td class="soft">${line.space}</td>
            <td class="soft full">${line.reason && line.agent !== 'skein' && `“${line.reason}”`}</td>
          </tr>`,
      )}
    </tbody>
  </table>`
}
