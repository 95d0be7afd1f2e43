// Wraps each condition of a module in a probe, which records its value or forces it. Pure.
import { type AnyNode, parse } from "acorn";
import { fullAncestor } from "acorn-walk";

export interface Condition {
  readonly line: number;
  readonly column: number;
  readonly text: string;
}

const comparisons = new Set(["===", "!==", "<", "<=", ">", ">="]);

const isJunction = (node: AnyNode) => node.type === "LogicalExpression" && node.operator !== "??";
const isNegation = (node: AnyNode) => node.type === "UnaryExpression" && node.operator === "!";

function isText(node: AnyNode): boolean {
  if (node.type === "ConditionalExpression") return isText(node.consequent) && isText(node.alternate);
  if (node.type === "TemplateLiteral") return true;
  // A single word may be the name of a state.
  return node.type === "Literal" && typeof node.value === "string" && !/^[\w-]+$/.test(node.value);
}

/** A comparison, or an operand of `if`, `while`, `?:`, `!`, `&&` or `||` that cannot be divided further. */
function isCondition(node: AnyNode, parent: AnyNode): boolean {
  if (isJunction(node) || isNegation(node) || node.type === "Literal" || node.type === "ObjectExpression") return false;
  if (node.type === "BinaryExpression" && comparisons.has(node.operator)) return true;
  return (
    isJunction(parent) ||
    isNegation(parent) ||
    (parent.type !== "SwitchCase" && "test" in parent && parent.test === node)
  );
}

/** Conditions that only choose the words of a message are left out. The code calls `probe(index, value)`. */
export function instrument(source: string, probe: string): { code: string; conditions: Condition[] } {
  const conditions: Condition[] = [];
  const edits: Array<{ at: number; text: string }> = [];
  fullAncestor(parse(source, { ecmaVersion: "latest", sourceType: "module", locations: true }), (node, _, path) => {
    const parent = path.at(-2);
    if (parent === undefined || !isCondition(node, parent) || path.some(isText)) return;
    // Inner conditions are visited first, and must open last.
    edits.unshift({ at: node.start, text: `${probe}(${conditions.length}, ` });
    edits.push({ at: node.end, text: ")" });
    const { line = 0, column = 0 } = node.loc?.start ?? {};
    conditions.push({ line, column, text: source.slice(node.start, node.end).replace(/\s+/g, " ") });
  });
  let code = "";
  let from = 0;
  for (const { at, text } of edits.sort((a, b) => a.at - b.at)) {
    code += source.slice(from, at) + text;
    from = at;
  }
  return { code: code + source.slice(from), conditions };
}
