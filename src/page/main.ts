/** Entry point of the status page: renders the event stream and reports a lost connection. */
import type { PageEvent, PageMember, PageState } from "../http/page-model.js";
import { Actions } from "./actions.js";
import { showCards } from "./cards.js";
import { Connection, type ConnectionEvents } from "./connection.js";
import { byId, element, hasChanged, setText, setTone } from "./dom.js";
import { type Report, showCurrent, showStale } from "./freshness.js";
import { lastChangeText } from "./last-change.js";
import {
  dateTimeText,
  eventLabel,
  eventTimeText,
  headline,
  lagText,
  modeText,
  pill,
  positionText,
  roleText,
  secondsText,
} from "./layout.js";
import { showOperation } from "./operation.js";
import { AlarmDelay } from "./planned-work.js";
import { Plots } from "./plots.js";
import { showReadiness } from "./readiness.js";
import { addScrollHints } from "./scroll-hints.js";
import { Topology } from "./topology.js";

const topology = new Topology(byId("topology"));
const plots = new Plots();
const actions = new Actions();
const alarmDelay = new AlarmDelay();
let lastReport: Report | null = null;

const events: ConnectionEvents = {
  onState: (state, home) => {
    actions.show(state, home);
    if (alarmDelay.holdsBack(state, performance.now())) return;
    lastReport = { state, receivedAtMs: Date.now() };
    showCurrent(state);
    setText(byId("from"), `reported by ${state.node}${home ? "" : "; the node that served this page is unreachable"}`);
    setText(byId("cluster"), state.name ?? "pg_replica");
    document.title = `${state.primary ?? "no primary"} · pg_replica`;
    const { text, tone } = pill(state);
    setText(byId("pill"), text);
    setTone(byId("pill"), tone);
    setText(byId("headline"), headline(state));
    showReadiness(state.readiness);
    setText(byId("mode"), modeText(state));
    showOperation(state.operation);
    showCards(state);
    showFacts(state);
    topology.show(state);
    plots.show(state);
    showRows(state);
  },
  onHistory: (history) => {
    showEvents(history);
    actions.showHistory(history);
  },
  onLost: () => {
    showStale(lastReport);
    if (lastReport !== null) showRows(lastReport.state, Date.now() - lastReport.receivedAtMs);
    plots.lost();
    showReadiness(undefined);
    actions.lost();
  },
};
new Connection(events, () => actions.token).start();
addScrollHints();

const factNames = ["Cluster ID", "Term", "Token", "Lease left", "Raft leader", "Mode"] as const;

function showFacts(state: PageState): void {
  const facts: Record<(typeof factNames)[number], string> = {
    "Cluster ID": state.cluster ?? "none",
    Term: String(state.term),
    Token: state.token ?? "none",
    "Lease left": secondsText(state.leaseRemainingMs),
    "Raft leader": state.leader ?? "none",
    Mode: state.synchronous,
  };
  const list = byId("facts");
  if (list.childElementCount === 0) {
    list.append(...factNames.map((name) => element("div", {}, element("dt", {}, name), element("dd"))));
  }
  factNames.forEach((name, index) => {
    const value = list.children[index]?.lastElementChild;
    if (value !== null && value !== undefined) setText(value, facts[name]);
  });
}

/** @param ageMs the time since the state was received, or null while it is current */
function showRows(state: PageState, ageMs: number | null = null): void {
  const rows = state.members.map((member) => rowOf(member, ageMs));
  if (!hasChanged(byId("rows"), rows)) return;
  byId("rows").replaceChildren(
    ...rows.map(([name = "", ...cells]) =>
      element(
        "tr",
        { "data-member": name },
        element("th", { scope: "row" }, name),
        ...cells.map((cell, index) => element("td", { class: numeric.has(index) ? "num" : "" }, cell)),
      ),
    ),
  );
}

/** TL, LSN, lag; counted after the name. */
const numeric = new Set([3, 4, 5]);

function rowOf(member: PageMember, ageMs: number | null): string[] {
  return [
    member.name,
    `${member.host}:${member.port}`,
    roleText(member),
    [member.state, member.pendingRestart && "restart pending", member.versions].filter(Boolean).join(", "),
    member.timeline === null ? "" : String(member.timeline),
    positionText(member),
    lagText(member),
    member.raftRole,
    member.upstream ?? "",
    member.tags.join(", "),
    heardText(member.lastSeenMs, ageMs),
  ];
}

function heardText(ms: number | null, ageMs: number | null): string {
  if (ms === null) return "never";
  return ms < 2000 && ageMs === null ? "now" : `${Math.round((ms + (ageMs ?? 0)) / 1000)} s ago`;
}

function showEvents(events: readonly PageEvent[]): void {
  setText(byId("last-change"), lastChangeText(events, dateTimeText));
  byId("events").replaceChildren(
    ...[...events].reverse().map((event) => {
      const label = eventLabel(event);
      const chip = element("span", { class: "chip", "data-tone": label.tone }, label.text);
      const time = element("time", { datetime: new Date(event.atMs).toISOString() }, eventTimeText(event.atMs));
      return element("li", {}, time, chip, element("span", {}, event.text));
    }),
  );
}
