/** Draws the replication topology. Boxes are reused so that they move to their new places. */
import type { PageState } from "../http/page-model.js";
import { setText, setTone, svg } from "./dom.js";
import { boxHeight, boxWidth, headline, layOut, memberTone, type Place, positionText, roleText } from "./layout.js";

interface Box {
  readonly group: SVGElement;
  readonly role: SVGElement;
  readonly roleBox: SVGElement;
  readonly host: SVGElement;
  readonly state: SVGElement;
  readonly lsn: SVGElement;
}

export class Topology {
  readonly #svg: SVGElement;
  readonly #title = svg("title", { id: "picture-title" }, "Topology of the cluster");
  readonly #description = svg("desc", { id: "picture-text" });
  readonly #edges = svg("g");
  readonly #nodes = svg("g");
  readonly #ghost = svg(
    "g",
    { class: "ghost" },
    svg("rect", { width: boxWidth, height: boxHeight, rx: 12 }),
    svg("text", { x: boxWidth / 2, y: boxHeight / 2 + 5 }, "no primary"),
  );
  readonly #boxes = new Map<string, Box>();
  #edgesShown = "";

  constructor(parent: Element) {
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
  }

  show(state: PageState): void {
    const layout = layOut(state);
    this.#svg.setAttribute("viewBox", `0 0 ${layout.width} ${layout.height}`);
    setText(this.#description, describe(state));
    for (const [name, box] of this.#boxes) {
      if (layout.places.some(({ member }) => member.name === name)) continue;
      box.group.remove();
      this.#boxes.delete(name);
    }
    this.#ghost.style.display = layout.ghost === null ? "none" : "";
    if (layout.ghost !== null) this.#ghost.style.transform = `translate(${layout.ghost.x}px, ${layout.ghost.y}px)`;
    for (const place of layout.places) this.#place(place);
    this.#drawEdges(layout.arrows);
  }

  #place({ member, x, y }: Place): void {
    let box = this.#boxes.get(member.name);
    if (box === undefined) {
      box = makeBox(member.name);
      this.#boxes.set(member.name, box);
      this.#nodes.append(box.group);
    }
    box.group.style.transform = `translate(${x}px, ${y}px)`;
    setTone(box.group, memberTone(member));
    const role = roleText(member);
    setText(box.role, role);
    box.roleBox.setAttribute("width", String(role.length * 7 + 16));
    setText(box.host, `${member.host}:${member.port}${member.site ? ` · ${member.site}` : ""}`);
    const leads = member.raftRole === "leader" ? "Raft leader" : member.raftRole;
    setText(box.state, `${member.maintenance ? "maintenance" : member.state} · ${leads}`);
    setText(
      box.lsn,
      member.lsn === null ? "position unknown" : `TL ${member.timeline ?? "?"} · ${positionText(member)}`,
    );
  }

  #drawEdges(arrows: ReturnType<typeof layOut>["arrows"]): void {
    const shown = JSON.stringify(arrows.map(({ from, to, label }) => [from.x, from.y, to.x, to.y, label]));
    if (shown === this.#edgesShown) return;
    this.#edgesShown = shown;
    this.#edges.replaceChildren(...arrows.map(({ from, to, label }) => edge(from, to, label)));
  }
}

function makeBox(name: string): Box {
  const text = (className: string, y: number) => svg("text", { class: className, x: 14, y });
  const roleBox = svg("rect", { height: 20, rx: 10, width: 60 });
  const role = svg("text", { x: 8, y: 14 });
  const host = text("mono", 50);
  const state = text("small", 70);
  const lsn = text("mono", 90);
  const tag = svg("g", { class: "tag" }, roleBox, role);
  const nameText = svg("text", { class: "name", x: 14, y: 28 }, name);
  const shortened = Math.min(name.length, 12);
  tag.setAttribute("transform", `translate(${28 + shortened * 10} 13)`);
  const group = svg(
    "g",
    { class: "node", "data-member": name },
    svg("rect", { class: "box", width: boxWidth, height: boxHeight, rx: 12 }),
    nameText,
    tag,
    host,
    state,
    lsn,
  );
  return { group, role, roleBox, host, state, lsn };
}

function edge(from: Place, to: Place, label: string): SVGElement {
  const x1 = from.x + boxWidth / 2;
  const x2 = to.x + boxWidth / 2;
  const down = from.y <= to.y;
  const y1 = down ? from.y + boxHeight : from.y;
  const y2 = down ? to.y - 9 : to.y + boxHeight + 9;
  const bend = (y2 - y1) / 2;
  const width = label.length * 7.4 + 16;
  const middle = { x: (x1 + x2) / 2, y: (y1 + y2) / 2 };
  return svg(
    "g",
    { class: "edge", "data-to": to.member.name },
    svg("path", { d: `M${x1} ${y1} C${x1} ${y1 + bend} ${x2} ${y2 - bend} ${x2} ${y2}` }),
    svg("path", { class: "head", d: `M${x2 - 6} ${y2 - 1} h12 l-6 10 z` }),
    svg("rect", { x: middle.x - width / 2, y: middle.y - 11, width, height: 22, rx: 11 }),
    svg("text", { x: middle.x, y: middle.y + 4 }, label),
  );
}

function describe(state: PageState): string {
  const members = state.members.map((member) => {
    const follows = member.upstream === null ? "" : `, streams from ${member.upstream}`;
    return `${member.name}: ${roleText(member)}, ${member.state}${follows}`;
  });
  return `${headline(state)} ${members.join("; ")}.`;
}
