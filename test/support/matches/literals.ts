// Extracts the literal phrases of a regular expression. Pure.

/** Stands for anything that is not literal text, such as a class of characters. */
const gap = "\0";

/** For /^could not (open|stat) file "(.*)"/, returns 'could not open file "' and 'could not stat file "', and '"'. */
export function literalsOf(pattern: string): string[] {
  const tokens =
    pattern.match(/\\.|\[(?:\\.|[^\]])*\]|\((?:\?(?:<?[=!]|<\w+>|:))?|(?:[?*+]|\{\d+(?:,\d*)?\})\??|./gs) ?? [];
  return [...new Set(expand(tokens).flatMap((text) => text.split(gap)))].filter(Boolean);
}

/** Consumes tokens up to the end of the current group, and returns the texts that they match. */
function expand(tokens: string[]): string[] {
  const alternatives: string[] = [];
  let texts = [""];
  for (let token = tokens.shift(); token !== undefined && token !== ")"; token = tokens.shift()) {
    if (token === "|") {
      alternatives.push(...texts);
      texts = [""];
      continue;
    }
    let endings = token.startsWith("(") ? expand(tokens) : [literalOf(token)];
    if (/^\(\?<?[=!]/.test(token)) endings = endings.map((text) => gap + text + gap);
    const quantifier = /^[?*+]|^\{./.test(tokens[0] ?? "") ? tokens.shift() : undefined;
    if (quantifier === "?") endings.push("");
    else if (quantifier !== undefined) endings = endings.map((text) => (text.length > 1 ? gap + text + gap : gap));
    texts = [...new Set(texts.flatMap((text) => endings.map((ending) => text + ending)))];
  }
  return [...alternatives, ...texts];
}

function literalOf(token: string): string {
  if (/^\\\W$/.test(token)) return token.slice(1);
  return /^[\\[.^$]/.test(token) ? gap : token;
}
