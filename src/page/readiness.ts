/** The page's first card: the verdicts of `doctor`, and what needs fixing. */
import type { PageProblem, PageReadiness } from "../http/page-model.js";
import { byId, element, hasChanged, setText, setTone } from "./dom.js";
import { readinessTone } from "./layout.js";

const tones = { error: "bad", warning: "warn", unknown: "idle" };

/** Hides the card if readiness is not known. */
export function showReadiness(readiness: PageReadiness | undefined): void {
  if (!hasChanged(byId("readiness"), readiness)) return;
  byId("readiness").hidden = readiness === undefined;
  if (readiness === undefined) return;
  const { writes, verdicts, problems, note } = readiness;
  setText(byId("outlook"), [...(writes === undefined ? [] : [writes]), ...verdicts.map(({ text }) => text)].join("\n"));
  byId("note").hidden = note === undefined;
  setText(byId("note"), note ?? "");
  setTone(byId("verdict"), readinessTone(readiness));
  byId("findings").replaceChildren(...problems.map(problemItem));
}

function problemItem({ node, level, problem, fixes, effects }: PageProblem): HTMLElement {
  return element(
    "li",
    { class: "finding" },
    element("span", { class: "chip", "data-tone": tones[level] }, level),
    element("strong", {}, ` ${node ?? "cluster"}: `),
    problem,
    ...fixes.map((fix) => element("p", { class: "muted" }, fix)),
    ...(effects.length === 0 ? [] : [element("p", { class: "muted" }, `Also: ${effects.join("; ")}.`)]),
  );
}
