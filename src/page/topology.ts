/** Draws the replication topology. Boxes are reused so that they move to their new places. */
import type { PageState } from "../http/page-model.js";
import { setText, setTone, svg } from "./dom.js";
import {
  addressText,
  boxHeight,
  boxPadding,
  headline,
  type Layout,
  layOut,
  memberTone,
  type Place,
  positionText,
  roleText,
  stackIndent,
} from "./layout.js";

interface Box {
  readonly group: SVGElement;
  readonly frame: SVGElement;
  readonly role: SVGElement;
  readonly roleBox: SVGElement;
  readonly host: SVGElement;
  readonly state: SVGElement;
  readonly lsn: SVGElement;
}

export class Topology {
  readonly #parent: Element;
  readonly #svg: SVGElement;
  readonly #title = svg("title", { id: "picture-title" }, "Topology of the cluster");
  readonly #description = svg("desc", { id: "picture-text" });
  readonly #edges = svg("g");
  readonly #nodes = svg("g");
  readonly #ghostFrame = svg("rect", { height: boxHeight, rx: 12 });
  readonly #ghostText = svg("text", { y: boxHeight / 2 + 5 }, "no primary");
  readonly #ghost = svg("g", { class: "ghost" }, this.#ghostFrame, this.#ghostText);
  readonly #boxes = new Map<string, Box>();
  #edgesShown = "";
  #state: PageState | null = null;

  constructor(parent: Element) {
    this.#parent = parent;
    this.#svg = svg(
      "svg",
      { role: "img", "aria-labelledby": "picture-title picture-text" },
      this.#title,
      this.#description,
      this.#ghost,
      this.#edges,
      this.#nodes,
    );
    // Nothing is known about the primary until the first state arrives.
    this.#ghost.style.display = "none";
    parent.append(this.#svg);
    window.addEventListener("resize", () => this.#state && this.show(this.#state));
  }

  show(state: PageState): void {
    this.#state = state;
    const layout = layOut(state, this.#parent.clientWidth);
    this.#svg.style.maxWidth = `${layout.width * 1.1}px`;
    this.#ghostFrame.setAttribute("width", String(layout.boxWidth));
    this.#ghostText.setAttribute("x", String(layout.boxWidth / 2));
    this.#svg.setAttribute("viewBox", `0 0 ${layout.width} ${layout.height}`);
    setText(this.#description, describe(state));
    for (const [name, box] of this.#boxes) {
      if (layout.places.some(({ member }) => member.name === name)) continue;
      box.group.remove();
      this.#boxes.delete(name);
    }
    this.#ghost.style.display = layout.ghost === null ? "none" : "";
    if (layout.ghost !== null) this.#ghost.style.transform = `translate(${layout.ghost.x}px, ${layout.ghost.y}px)`;
    for (const place of layout.places) this.#place(place, layout.boxWidth);
    this.#drawEdges(layout);
  }

  #place({ member, x, y }: Place, boxWidth: number): void {
    let box = this.#boxes.get(member.name);
    if (box === undefined) {
      box = makeBox(member.name);
      this.#boxes.set(member.name, box);
      this.#nodes.append(box.group);
    }
    box.group.style.transform = `translate(${x}px, ${y}px)`;
    box.frame.setAttribute("width", String(boxWidth));
    setTone(box.group, memberTone(member));
    const role = roleText(member);
    setText(box.role, role);
    box.roleBox.setAttribute("width", String(role.length * 7.6 + 16));
    setText(box.host, addressText(member, boxWidth));
    const leads = member.raftRole === "leader" ? "Raft leader" : member.raftRole;
    setText(box.state, `${member.maintenance ? "maintenance" : member.state} · ${leads}`);
    setText(
      box.lsn,
      member.lsn === null ? "position unknown" : `TL ${member.timeline ?? "?"} · ${positionText(member)}`,
    );
  }

  #drawEdges({ arrows, boxWidth, isStacked }: Layout): void {
    const shown = JSON.stringify(arrows.map(({ from, to, label }) => [from.x, from.y, to.x, to.y, label]));
    if (shown === this.#edgesShown) return;
    this.#edgesShown = shown;
    this.#edges.replaceChildren(
      ...arrows.map(({ from, to, label }) =>
        isStacked ? stackedEdge(from, to, label) : edge(from, to, label, boxWidth),
      ),
    );
  }
}

function makeBox(name: string): Box {
  const text = (className: string, y: number) => svg("text", { class: className, x: boxPadding, y });
  const roleBox = svg("rect", { height: 20, rx: 10, width: 60 });
  const role = svg("text", { x: 8, y: 14 });
  const host = text("mono", 72);
  const state = text("small", 91);
  const lsn = text("mono", 110);
  const tag = svg("g", { class: "tag", transform: `translate(${boxPadding} 35)` }, roleBox, role);
  const nameText = svg("text", { class: "name", x: boxPadding, y: 26 }, name);
  const frame = svg("rect", { class: "box", height: boxHeight, rx: 12 });
  const group = svg("g", { class: "node", "data-member": name }, frame, nameText, tag, host, state, lsn);
  return { group, frame, role, roleBox, host, state, lsn };
}

function edge(from: Place, to: Place, label: string, boxWidth: number): SVGElement {
  const x1 = from.x + boxWidth / 2;
  const x2 = to.x + boxWidth / 2;
  const down = from.y <= to.y;
  const y1 = down ? from.y + boxHeight : from.y;
  const y2 = down ? to.y - 9 : to.y + boxHeight + 9;
  const bend = (y2 - y1) / 2;
  return svg(
    "g",
    { class: "edge", "data-to": to.member.name },
    svg("path", { d: `M${x1} ${y1} C${x1} ${y1 + bend} ${x2} ${y2 - bend} ${x2} ${y2}` }),
    svg("path", { class: "head", d: `M${x2 - 6} ${y2 - 1} h12 l-6 10 z` }),
    ...edgeLabel(label, (x1 + x2) / 2, (y1 + y2) / 2),
  );
}

/** Runs down the left side of the column, and has its label above the standby. */
function stackedEdge(from: Place, to: Place, label: string): SVGElement {
  const y = to.y + 20;
  return svg(
    "g",
    { class: "edge", "data-to": to.member.name },
    svg("path", { d: `M${from.x + stackIndent / 3} ${from.y + boxHeight} V${y} H${to.x - 9}` }),
    svg("path", { class: "head", d: `M${to.x - 10} ${y - 6} v12 l10 -6 z` }),
    ...edgeLabel(label, to.x + 50, to.y - 15),
  );
}

function edgeLabel(label: string, x: number, y: number): SVGElement[] {
  const width = label.length * 7.4 + 16;
  return [svg("rect", { x: x - width / 2, y: y - 11, width, height: 22, rx: 11 }), svg("text", { x, y: y + 4 }, label)];
}

function describe(state: PageState): string {
  const members = state.members.map((member) => {
    const follows = member.upstream === null ? "" : `, streams from ${member.upstream}`;
    return `${member.name}: ${roleText(member)}, ${member.state}${follows}`;
  });
  return `${headline(state)} ${members.join("; ")}.`;
}
