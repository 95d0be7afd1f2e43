/** Draws the cards whose content comes from summaries.ts. A card with nothing to show is hidden. */
import type { PageState } from "../http/page-model.js";
import type { PageSlot } from "../http/page-retention.js";
import { byId, element, hasChanged, setText, setTone } from "./dom.js";
import { bytesText, dateTimeText } from "./layout.js";
import { activities, archiveSummary, backupSummary, poolerSummary, type Summary, slotStatus } from "./summaries.js";

export function showCards(state: PageState): void {
  showSummary("poolers", poolerSummary(state));
  showSummary("archive", archiveSummary(state));
  showSummary("backups", backupSummary(state, dateTimeText));
  const lines = activities(state, dateTimeText);
  byId("activities").hidden = lines.length === 0;
  showLines(byId("activities-lines"), lines);
  showSlots(state.slots);
}

function showSummary(id: string, summary: Summary | null): void {
  byId(id).hidden = summary === null;
  if (summary === null) return;
  setText(byId(`${id}-status`), summary.status.text);
  setTone(byId(`${id}-status`), summary.status.tone);
  showLines(byId(`${id}-lines`), summary.lines);
}

function showLines(list: HTMLElement, lines: readonly string[]): void {
  if (hasChanged(list, lines)) list.replaceChildren(...lines.map((line) => element("li", {}, line)));
}

function showSlots(slots: readonly PageSlot[]): void {
  byId("slots").hidden = slots.length === 0;
  const rows = slots.map((slot) => ({
    name: slot.name,
    kind: slot.plugin === null ? slot.kind : `${slot.kind} (${slot.plugin})`,
    retained: slot.retainedBytes === null ? "" : bytesText(slot.retainedBytes),
    status: slotStatus(slot),
  }));
  const body = byId("slot-rows");
  if (!hasChanged(body, rows)) return;
  body.replaceChildren(
    ...rows.map(({ name, kind, retained, status }) =>
      element(
        "tr",
        { "data-slot": name },
        element("th", { scope: "row" }, name),
        element("td", {}, element("span", { class: "chip", "data-tone": status.tone }, status.text)),
        element("td", { class: "num" }, retained),
        element("td", {}, kind),
      ),
    ),
  );
}
