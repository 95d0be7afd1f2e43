/** Decodes documents that people write. */

/** Decodes UTF-8 and drops a byte order mark. Returns null for other encodings, and for zero bytes, which no text has. */
export function decodeText(bytes: Uint8Array): string | null {
  try {
    return bytes.includes(0) ? null : new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    return null;
  }
}

/** Converts line ends of CR LF and of CR alone. YAML allows both, but its parser would continue a comment past a CR. */
export function withUnixLineEnds(text: string): string {
  return text.replace(/\r\n?/g, "\n");
}
