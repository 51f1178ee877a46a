/** Unicode normalization of untrusted text. */

/** Combining marks, and the two letters that decompose into one. */
const mark = String.raw`[\p{M}\uff9e\uff9f]`
/** No language needs more than 30 marks in a row (Unicode Standard Annex 15, Stream-Safe Text Format). */
const tooManyMarks = new RegExp(`${mark}(?<!${mark}{2})${mark}{30}`, 'u')

/**
 * Like `String.normalize`, but returns a text with a longer run of marks unchanged. Normalization sorts each run in
 * quadratic time: one of 64 kB takes seconds.
 */
export function normalizeText(text: string, form: 'NFC' | 'NFKD'): string {
  return tooManyMarks.test(text) ? text : text.normalize(form)
}
