/** Quotes a name. Also escapes the characters to which `bindParameters` gives a meaning. */
export function identifier(name: string): string {
  return `U&"${name.replace(/["'$\\]/g, (character) => `\\00${character.charCodeAt(0).toString(16)}`)}"`;
}
