/** The card of the newest operation. It knows no kind of operation, because the record describes each step. */
import type { PageState } from "../http/page-model.js";
import { byId, element, hasChanged, setText } from "./dom.js";
import { dateTimeText } from "./layout.js";

/** Any other status means that the step is under way. */
const tones: Readonly<Record<string, string>> = { pending: "idle", succeeded: "good", failed: "bad", canceled: "idle" };

/** The card is at the top of the page until the operation has ended, and hidden if none has been started. */
export function showOperation(operation: PageState["operation"]): void {
  const card = byId("operation");
  if (!hasChanged(card, operation)) return;
  card.hidden = operation === undefined;
  if (operation === undefined) return;
  const { summary, requested_by, started_at, steps, error } = operation;
  const hasEnded = Object.hasOwn(tones, operation.status);
  const next = byId(hasEnded ? "details" : "activities");
  if (card.nextElementSibling !== next) next.before(card);
  setText(byId("operation-title"), hasEnded ? "Latest operation" : "Running operation");
  setText(byId("operation-summary"), summary);
  setText(byId("operation-hint"), error?.hint ?? "");
  setText(byId("operation-origin"), `requested by ${requested_by} at ${dateTimeText(Date.parse(started_at))}`);
  byId("operation-steps").replaceChildren(
    ...steps.map(({ status, description, warnings }) =>
      element(
        "li",
        {},
        element("span", { class: "chip", "data-tone": tones[status] ?? "warn" }, status),
        ` ${description}`,
        ...warnings.map((warning) => element("p", { class: "muted" }, warning)),
      ),
    ),
  );
}
