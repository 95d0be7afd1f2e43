/** Marks the page as out of date while no node reports to it, and links to the pages of the other members. */
import type { PageState } from "../http/page-model.js";
import { byId, element, hasChanged, setText, setTone } from "./dom.js";
import { dateTimeText } from "./layout.js";
import { isExpectedSilence } from "./planned-work.js";

export interface Report {
  readonly state: PageState;
  /** By the browser's clock. */
  readonly receivedAtMs: number;
}

/** Without a majority, a node still hears its peers, but what it has from the Raft log may be outdated. */
export function showCurrent({ quorum }: PageState): void {
  document.body.dataset.freshness = quorum ? "current" : "unconfirmed";
  byId("banner").hidden = true;
}

/** @param last the newest report, or null if there has been none */
export function showStale(last: Report | null): void {
  document.body.dataset.freshness = "stale";
  const isExpected = last !== null && isExpectedSilence(last.state, Date.now() - last.receivedAtMs);
  const [label, tone] = isExpected ? ["planned work", "warn"] : ["connection lost", "bad"];
  document.title = `${label} · pg_replica`;
  setText(byId("pill"), label);
  setTone(byId("pill"), tone);
  const banner = byId("banner");
  setTone(banner, tone);
  banner.hidden = false;
  // Each failed attempt to reconnect comes here. Redrawing would take the focus from a link.
  if (!hasChanged(banner, [last?.receivedAtMs, isExpected])) return;
  if (last === null) {
    setText(banner, "The connection is lost. The page keeps trying to reconnect.");
    return;
  }
  const { state, receivedAtMs } = last;
  const time = dateTimeText(receivedAtMs);
  setText(byId("from"), `last reported by ${state.node} at ${time}`);
  setText(byId("headline"), `The state of the cluster is unknown. Everything below is from ${time}.`);
  const links = state.members.flatMap(({ name, origin }) =>
    origin === null || name === state.node ? [] : [" ", element("a", { href: `${origin}/ui` }, name)],
  );
  banner.replaceChildren(
    `${isExpected ? `${state.node} is restarting for planned work` : "The connection is lost"}, and this page has been out of date since ${time}. It keeps trying to reconnect.`,
    ...(links.length === 0 ? [] : [" You can also open the page of another node:", ...links]),
  );
}
