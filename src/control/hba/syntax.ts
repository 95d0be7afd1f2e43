/** Splits the text of pg_hba.conf and pg_ident.conf as PostgreSQL does. Only the server decides whether an entry is valid. */
import { toCidr } from "./network.js";

export interface Entry {
  /** The first of its lines. */
  readonly line: number;
  /** Without line breaks. Splitting thousands of entries would stall the agent, so that is left until it is needed. */
  readonly text: string;
}

/** A comment, or a token and the comma that continues its list. A quote that is not closed extends to the end of the line. */
const tokenPattern = /#.*|((?:"[^"]*"?|[^ \t\r,#"]+)+)(,?)/gs;

/** Each field is a list of tokens. A token keeps its quotes, because they turn a keyword into a name. */
export function fieldsOf(line: string): string[][] {
  const fields: string[][] = [];
  let continuesList = false;
  tokenPattern.lastIndex = 0;
  for (let match = tokenPattern.exec(line); match?.[1] !== undefined; match = tokenPattern.exec(line)) {
    if (continuesList) fields.at(-1)?.push(match[1]);
    else fields.push([match[1]]);
    continuesList = match[2] === ",";
  }
  return fields;
}

/** From PostgreSQL 14 on, a final backslash continues the line, even within quotes or a comment. */
export function entriesOf(file: string, major = 14): Entry[] {
  const entries: Entry[] = [];
  const lines = file.split(/\r*\n|\r+$/);
  for (let next = 0; next < lines.length;) {
    const line = next + 1;
    let text = "";
    while (major >= 14 && lines[next]?.endsWith("\\")) text += lines[next++]?.slice(0, -1);
    text += lines[next++] ?? "";
    if (!/^[ \t\r,]*(#|$)/.test(text)) entries.push({ line, text });
  }
  return entries;
}

export function unquote(token: string): string {
  if (!token.includes('"')) return token;
  return token.replace(/"((?:[^"]|"")*)"?/g, (_, quoted: string) => quoted.replaceAll('""', '"'));
}

/** Drops the comment and irregular spacing. */
export function normalizeRule(line: string): string {
  return /[\t\r,#]|^ | $| {2}/.test(line) ? fieldsOf(line).join(" ") : line;
}

/** Names the fields of an entry of pg_hba.conf. `place` is the address as written, followed by its netmask if it has one. */
export function splitRule(text: string) {
  const fields = fieldsOf(text);
  const type = unquote(fields[0]?.[0] ?? "");
  const rest = ([] as string[]).concat(...fields.slice(3));
  const hasNetmask = /^\d|:/.test(unquote(rest[1] ?? ""));
  const place = rest.splice(0, type === "local" ? 0 : hasNetmask ? 2 : 1);
  const host = unquote(place[0] ?? "");
  const address = place[1] === undefined ? host : toCidr(host, unquote(place[1]));
  const method = unquote(rest.shift() ?? "");
  return { type, databases: fields[1] ?? [], users: fields[2] ?? [], place, address, method, options: rest };
}
