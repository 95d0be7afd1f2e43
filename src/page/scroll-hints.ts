/** Says so while a table is wider than its card. Phones show no scroll bar. */

import { element } from "./dom.js";

export function addScrollHints(): void {
  for (const table of document.querySelectorAll(".scroll > table")) {
    const frame = table.parentElement as HTMLElement;
    const hint = element("p", { class: "scroll-hint muted", hidden: "" }, "Scroll sideways for more columns →");
    frame.before(hint);
    const observer = new ResizeObserver(() => {
      hint.hidden = frame.scrollWidth <= frame.clientWidth;
    });
    observer.observe(table);
    observer.observe(frame);
  }
}
