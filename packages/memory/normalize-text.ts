/** Unicode normalization of untrusted text. */

/** Up to 64 characters. If possible, a piece ends before an ASCII character, which never combines with an earlier one. */
const piece = /.{1,64}(?!\P{ASCII})|.{1,64}/gsu

/**
 * Like `String.normalize`, but in linear time: that takes seconds to sort 64 kB of accents. The results differ only if
 * the text is not yet normalized, and has a longer run without ASCII than fits into a piece.
 */
export function normalizeText(text: string, form: 'NFC' | 'NFKD'): string {
  return text.replaceAll(piece, (characters) => characters.normalize(form))
}
