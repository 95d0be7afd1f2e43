import type { NodeView } from "../../control/view/node-view.js";
import type { Terminal } from "./terminal.js";

const everyMs = 1000;

/** Returns a function that is given each new view, and shows what the primary is doing to prepare a switchover. */
export function switchoverProgress(terminal: Terminal): (view: Pick<NodeView, "switchover">) => void {
  let shown = { text: "", atMs: performance.now() };
  return ({ switchover }) => {
    if (switchover === undefined || switchover === shown.text || performance.now() - shown.atMs < everyMs) return;
    shown = { text: switchover, atMs: performance.now() };
    terminal.note(switchover);
  };
}
