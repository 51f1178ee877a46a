/** Unicode normalization of untrusted text. */

/** Up to 64 characters. If possible, a piece does not end before a mark, or inside a Hangul syllable. */
const piece = /.{1,64}(?![\p{M}\u1160-\u11ff])|.{1,64}/gsu

/**
 * Like `String.normalize`, but in linear time: that takes seconds to sort 64 kB of accents. Characters in
 * different pieces are not combined.
 */
export function normalizeText(text: string, form: 'NFC' | 'NFKD'): string {
  return text.replaceAll(piece, (characters) => characters.normalize(form))
}
