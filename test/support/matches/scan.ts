// Finds the names and the messages of other programs that the product compares with. Needs a build.
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { type AnyNode, parse } from "acorn";
import { full } from "acorn-walk";
import { literalsOf } from "./literals.js";

export interface Match {
  readonly file: string;
  readonly text: string;
}

/** The product and its manual. */
function productFiles(): string[] {
  const paths = ["src", "extension", "packaging", "docs", "README.md", ":!docs/images", ":!extension/regress"];
  const listed = execFileSync("git", ["ls-files", "-z", "--cached", "--others", "--exclude-standard", ...paths]);
  return listed.toString().split("\0").filter(existsSync);
}

function scan(find: (source: string, file: string) => string[]): Match[] {
  return productFiles().flatMap((file) => find(readFileSync(file, "utf8"), file).map((text) => ({ file, text })));
}

/** Every text of two or more words that TypeScript, C or a script searches for. */
export function matchedPhrases(): Match[] {
  return scan((source, file) => {
    const compiled = `build/${file.replace(/\.ts$/, ".js")}`;
    if (file.endsWith(".ts"))
      return /^src\/page\/|\.d\.ts$/.test(file) ? [] : searchedInScript(readFileSync(compiled, "utf8"));
    if (file.endsWith(".c"))
      return captures(source, /\bstr(?:n?(?:case)?cmp|(?:case)?str)\([^";=]*"((?:\\.|[^"])*)"/g).map((text) =>
        text.replaceAll('\\"', '"'),
      );
    return captures(source, /(?:\bgrep(?: +-[-\w]+)*|--grep|=~) +(?:'([^']*)'|"([^"]*)")/g).flatMap(literalsOf);
  })
    .map(({ file, text }) => ({ file, text: text.trim() }))
    .filter(({ text }) => /[a-z]{2}:? [a-z]{2}/i.test(text));
}

/** The names of variables that are likely to hold the output of a program. */
const holdsOutput = /(error|message|detail|description|line|output|stdout|stderr|text|title)(\.trim\(\))?$/i;
const searchMethods = ["includes", "startsWith", "endsWith", "indexOf", "lastIndexOf", "split"];

function searchedInScript(code: string): string[] {
  const found: string[] = [];
  full(parse(code, { ecmaVersion: "latest", sourceType: "module" }), (node) => {
    if (node.type === "Literal" && node.regex !== undefined) found.push(...literalsOf(node.regex.pattern));
    if (node.type === "BinaryExpression" && /^[=!]==$/.test(node.operator)) {
      if (holdsOutput.test(code.slice(node.left.start, node.left.end))) found.push(...textsOf(node.right));
    }
    if (node.type !== "CallExpression" && node.type !== "NewExpression") return;
    const { callee, arguments: args } = node;
    if (callee.type === "Identifier" && callee.name === "RegExp") found.push(...literalsOf(textsOf(args[0]).join(".")));
    const method = callee.type === "MemberExpression" && callee.property.type === "Identifier" && callee.property.name;
    if (method && searchMethods.includes(method)) found.push(...textsOf(args[0]));
  });
  return found;
}

/** The constant parts of a string or a template. */
function textsOf(node: AnyNode | undefined): string[] {
  if (node?.type === "TaggedTemplateExpression") return node.quasi.quasis.map(({ value }) => value.raw);
  if (node?.type === "TemplateLiteral") return node.quasis.map(({ value }) => value.cooked ?? "");
  return node?.type === "Literal" && typeof node.value === "string" ? [node.value] : [];
}

function captures(source: string, pattern: RegExp): string[] {
  return [...source.matchAll(pattern)].map((match) => match.slice(1).join(""));
}

/** Every quoted name that follows a mention of a wait event or a backend type on its line, in any language. */
export function matchedNames(): Match[] {
  return scan((source) =>
    captures(source, /(?:wait_?event|backend_type|cmp\(event,)(.*)/gi).flatMap((rest) =>
      captures(rest, /'([A-Za-z ]+)%?'|"([A-Za-z ]+)"/g),
    ),
  );
}

/** Every quoted word that looks like a wait event. This also finds those that the manual merely mentions. */
export function quotedCamelCase(): Match[] {
  return scan((source) => captures(source, /['"`]([A-Z]+[a-z]*[A-Z][a-z]\w*)['"`]/g));
}

/** Counts the files that contain each text. */
export function mentions(texts: readonly string[]): Array<{ readonly text: string; readonly count: number }> {
  const found = scan((source) => texts.filter((text) => source.includes(text)));
  return texts.map((text) => ({ text, count: found.filter((match) => match.text === text).length }));
}
