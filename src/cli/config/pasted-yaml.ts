/** Finds the damage that YAML suffers when it is copied from a web page or a chat. The parser's own errors do not name it. */
import { type Document, Scalar, visit } from "yaml";

export interface PastingError {
  readonly line: number;
  readonly cause: string;
  readonly hint: string;
}

/** Converts line ends of CR LF and of CR alone. YAML allows both, but the parser understands only the first. */
export function withUnixLineEnds(text: string): string {
  return text.replace(/\r\n?/g, "\n");
}

/** Looks like a space, or like nothing, but is an ordinary character to YAML. */
const falseSpace = String.raw`[\u00a0\u2000-\u200b\u202f\u205f\u3000]`;

const pastingErrors = [
  {
    pattern: /^ *(?:```|~~~)/gm,
    cause: "a Markdown code fence appears",
    hint: "Remove the fences before and after the YAML.",
  },
  {
    // In the indentation, after a dash, or beside a key's colon. The file may even parse, with another meaning.
    pattern: new RegExp(
      `^[ -]*(?:(?:[\\w.-]+|"[^"\\n]*"|'[^'\\n]*'): *|[\\w.-]+(?=${falseSpace}+:))?${falseSpace}`,
      "gm",
    ),
    cause: "a non-breaking space or another special space is used instead of a space",
    hint: "Replace it with an ordinary space, on every line. Quote a value that really begins with one.",
  },
];

/** @param document what the parser has made of `text` */
export function findPastingError(text: string, document: Document): PastingError | null {
  const literals = literalRanges(document);
  for (const { pattern, cause, hint } of pastingErrors) {
    for (const { index, 0: match } of text.matchAll(pattern)) {
      const offset = index + match.length - 1;
      if (literals.some(([start, end]) => start <= offset && offset < end)) continue;
      return { line: text.slice(0, offset).split("\n").length, cause, hint };
    }
  }
  return null;
}

/** Locates the quoted and block values, which may contain anything. A document with errors has no reliable ones. */
function literalRanges(document: Document): Array<readonly [start: number, end: number]> {
  const ranges: Array<readonly [number, number]> = [];
  if (document.errors.length > 0) return ranges;
  visit(document, {
    Scalar(_key, { type, range }) {
      if (type !== Scalar.PLAIN && range) ranges.push([range[0], range[1]]);
    },
  });
  return ranges;
}
