/** The card of the newest operation, such as a rolling restart. */
import type { PageState } from "../http/page-model.js";
import { byId, element, setText } from "./dom.js";

const tones = {
  pending: "idle",
  running: "warn",
  canceling: "warn",
  succeeded: "good",
  failed: "bad",
  canceled: "idle",
};
let shown: string | undefined;

/** Hides the card if no operation has been started. */
export function showOperation(operation: PageState["operation"]): void {
  const key = JSON.stringify(operation);
  if (key === shown) return;
  shown = key;
  byId("operation").hidden = operation === undefined;
  if (operation === undefined) return;
  const { summary, requested_by, started_at, steps } = operation;
  setText(byId("operation-summary"), summary);
  setText(byId("operation-origin"), `requested by ${requested_by} at ${new Date(started_at).toLocaleString()}`);
  byId("operation-steps").replaceChildren(
    ...steps.map(({ status, description, warnings }) =>
      element(
        "li",
        {},
        element("span", { class: "chip", "data-tone": tones[status] }, status),
        ` ${description}`,
        ...warnings.map((warning) => element("p", { class: "muted" }, warning)),
      ),
    ),
  );
}
