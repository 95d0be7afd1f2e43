/** The page's first card: whether a failover would work now, and what needs fixing. */
import type { PageState } from "../http/page-model.js";
import { byId, element, hasChanged, setText, setTone } from "./dom.js";

const tones = { error: "bad", warning: "warn", unknown: "idle" };

/** Hides the card if readiness is not known. */
export function showReadiness(readiness: PageState["readiness"]): void {
  if (!hasChanged(byId("readiness"), readiness)) return;
  byId("readiness").hidden = readiness === undefined;
  if (readiness === undefined) return;
  const { ready, summary, findings } = readiness;
  const readyTone = findings.some(({ level }) => level !== "unknown") ? "warn" : "good";
  setText(byId("outlook"), summary);
  setTone(byId("outlook"), ready ? readyTone : "bad");
  byId("findings").replaceChildren(
    ...findings.map(({ node, level, problem, fix }) =>
      element(
        "li",
        { class: "finding" },
        element("span", { class: "chip", "data-tone": tones[level] }, level),
        element("strong", {}, ` ${node ?? "cluster"}: `),
        problem,
        element("p", { class: "muted" }, fix),
      ),
    ),
  );
}
