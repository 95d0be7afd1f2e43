/** Renders systemd units and drop-ins. */

/** A list repeats the directive. */
export type UnitSection = Readonly<Record<string, string | number | readonly string[] | undefined>>;

export function unitText(sections: Partial<Record<"Unit" | "Service" | "Install", UnitSection>>): string {
  const lines = (section: UnitSection) =>
    Object.entries(section).flatMap(([name, values = []]) => [values].flat().map((value) => `${name}=${value}\n`));
  return Object.entries(sections)
    .map(([name, section]) => `[${name}]\n${lines(section).join("")}`)
    .join("\n");
}

/** Only a command line can contain a control character, because other directives do not decode its escape. */
export function quoteUnitWord(word: string): string {
  return JSON.stringify(word).replaceAll("%", "%%");
}

/** Unlike other directives, a command line also expands variables. */
export function unitCommand(words: readonly string[]): string {
  return words
    .map((word) => (/^[\w./,=+-]+$/.test(word) ? word : quoteUnitWord(word).replaceAll("$", "$$$$")))
    .join(" ");
}
