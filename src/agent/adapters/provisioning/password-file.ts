/** The lines of a password file that apply to every server and database, as `setup` writes them. Other lines are the operator's. */

const field = String.raw`((?:[^:\\\r\n]|\\.)*)`;
const generalLine = new RegExp(String.raw`^\*:\*:\*:${field}:${field}`, "gm");

const unescaped = (text: string) => text.replace(/\\(.)/g, "$1");

/** By role. As in libpq, the first line counts. */
export function parsePasswords(text: string): Map<string, string> {
  const lines = [...text.matchAll(generalLine)].reverse();
  return new Map(lines.map(([, role = "", password = ""]) => [unescaped(role), unescaped(password)]));
}

export function withPassword(text: string, role: string, password: string): string {
  return text.replace(generalLine, (line, named: string) =>
    unescaped(named) === role ? `*:*:*:${named}:${password.replace(/[:\\]/g, "\\$&")}` : line,
  );
}
