/** Entry point of the status page: renders the event stream and reports a lost connection. */
import type { PageEvent, PageMember, PageState } from "../http/page-model.js";
import { Actions } from "./actions.js";
import { localTime, showCards } from "./cards.js";
import { Connection } from "./connection.js";
import { byId, element, hasChanged, setText, setTone } from "./dom.js";
import { lastChangeText } from "./last-change.js";
import { eventTone, headline, lagText, modeText, pill, roleText, secondsText } from "./layout.js";
import { showOperation } from "./operation.js";
import { Plots } from "./plots.js";
import { showReadiness } from "./readiness.js";
import { Topology } from "./topology.js";

const topology = new Topology(byId("topology"));
const plots = new Plots();
const actions = new Actions();

const connection = new Connection({
  onState: (state) => {
    byId("banner").hidden = true;
    const home = connection.origin === location.origin;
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
    actions.show(state, home);
  },
  onHistory: showEvents,
  onLost: (next) => {
    const banner = byId("banner");
    setText(banner, `The connection is lost, and this page is out of date. Trying ${next} …`);
    banner.hidden = false;
    setText(byId("pill"), "connection lost");
    setTone(byId("pill"), "bad");
    showReadiness(undefined);
    actions.lost();
  },
});
connection.start();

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

function showRows(state: PageState): void {
  const rows = state.members.map(rowOf);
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

function rowOf(member: PageMember): string[] {
  return [
    member.name,
    `${member.host}:${member.port}`,
    roleText(member),
    [member.state, member.pendingRestart && "restart pending", member.versions].filter(Boolean).join(", "),
    member.timeline === null ? "" : String(member.timeline),
    member.lsn ?? "unknown",
    lagText(member),
    member.raftRole,
    member.upstream ?? "",
    member.tags.join(", "),
    heardText(member.lastSeenMs),
  ];
}

function heardText(ms: number | null): string {
  if (ms === null) return "never";
  return ms < 2000 ? "now" : `${Math.round(ms / 1000)} s ago`;
}

function showEvents(events: readonly PageEvent[]): void {
  setText(byId("last-change"), lastChangeText(events, localTime));
  byId("events").replaceChildren(
    ...[...events].reverse().map((event) => {
      const at = new Date(event.atMs);
      const chip = element("span", { class: "chip", "data-tone": eventTone(event.kind) }, event.kind);
      const time = element("time", { datetime: at.toISOString(), title: at.toLocaleString() }, clockText(at));
      return element("li", {}, time, chip, element("span", {}, event.text));
    }),
  );
}

function clockText(at: Date): string {
  const two = (value: number) => String(value).padStart(2, "0");
  return `${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}.${String(at.getMilliseconds()).padStart(3, "0")}`;
}
