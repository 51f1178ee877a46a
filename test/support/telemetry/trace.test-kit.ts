/** A minimal tracing SDK for tests, which keeps spans in memory. */
import { context, trace } from '@opentelemetry/api'
import type { Context, Span, SpanContext, SpanOptions, TracerProvider } from '@opentelemetry/api'

export interface RecordedSpan {
  readonly name: string
  readonly options: SpanOptions
  readonly spanContext: SpanContext
}

/** Creates spans with ids and records them. */
export function recording(): { readonly provider: TracerProvider; readonly spans: readonly RecordedSpan[] } {
  const spans: RecordedSpan[] = []
  const tracer = {
    startSpan(name: string, options: SpanOptions = {}, within: Context = context.active()): Span {
      const parent = trace.getSpanContext(within)
      const spanContext = { traceId: parent?.traceId ?? 'f'.repeat(32), spanId: '1'.repeat(16), traceFlags: 1 }
      spans.push({ name, options, spanContext })
      return trace.wrapSpanContext(spanContext)
    },
    startActiveSpan: (): never => {
      throw new Error('not used')
    },
  }
  return { provider: { getTracer: () => tracer }, spans }
}
