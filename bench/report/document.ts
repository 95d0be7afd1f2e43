/** Pages of docs/ that programs write a part of. */

/** The page with `text` between its lines `begin` and `end`. @throws Error when it has no such lines */
export function writeBetween(page: string, begin: string, end: string, text: string): string {
  const from = page.indexOf(begin);
  const to = page.indexOf(end);
  if (from < 0 || to < from) throw new Error(`the document has no lines "${begin}" and "${end}" to write between`);
  return `${page.slice(0, from + begin.length)}\n\n${text}\n\n${page.slice(to)}`;
}
