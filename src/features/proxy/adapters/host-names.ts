/** Matches host names to addresses as pg_hba.conf does: the address must resolve to the name, and the name back to the address. */
import { lookup, lookupService } from "node:dns/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { networkContains } from "../../../control/hba/network.js";
import { Queue } from "../../../storage/queue.js";
import { hostNetwork } from "../state/resolved-rules.js";

const refreshMs = 10_000;
/** A slow name server must not delay the other rules. */
const firstAnswerMs = 1000;

/** Keeps the last answers while the name server fails. */
class Answers<T> {
  readonly #ask: (question: string) => Promise<T>;
  readonly #known = new Map<string, T>();
  readonly #dueMs = new Map<string, number>();

  constructor(ask: (question: string) => Promise<T>) {
    this.#ask = ask;
  }

  async of(questions: readonly string[]): Promise<Map<string, T>> {
    const first: Array<Promise<unknown>> = [];
    for (const question of questions) {
      const dueMs = this.#dueMs.get(question);
      if (performance.now() < (dueMs ?? 0)) continue;
      this.#dueMs.set(question, Number.POSITIVE_INFINITY);
      const asked = this.#ask(question)
        .then((answer) => this.#known.set(question, answer))
        .catch(() => undefined)
        .then(() => this.#dueMs.set(question, performance.now() + refreshMs));
      if (dueMs === undefined) first.push(asked);
    }
    if (first.length > 0) await Promise.race([Promise.all(first), sleep(firstAnswerMs)]);
    const wanted = new Set(questions);
    return new Map([...this.#known].filter(([question]) => wanted.has(question)));
  }
}

export class HostNames {
  /** Each lookup occupies one of the threads that the agent also needs for its files. */
  readonly #queue = new Queue();
  /** By host name. */
  readonly networks = new Answers((name) => this.#queue.run(() => networksOf(name)));
  /** By address; "" if it has none. */
  readonly names = new Answers((ip) => this.#queue.run(() => confirmedName(ip)));
}

async function networksOf(name: string): Promise<string[]> {
  const networks: string[] = [];
  for (const ip of await addressesOf(name))
    if ((await nameOf(ip)) === name.toLowerCase()) networks.push(hostNetwork(ip));
  return networks.sort();
}

async function confirmedName(ip: string): Promise<string> {
  const name = await nameOf(ip);
  return name !== "" && (await addressesOf(name)).some((other) => networkContains(other, ip)) ? name : "";
}

function addressesOf(name: string): Promise<string[]> {
  return lookup(name, { all: true }).then((found) => found.map(({ address }) => address), ifMissing<string[]>([]));
}

function nameOf(ip: string): Promise<string> {
  return lookupService(ip, 0).then(({ hostname }) => hostname.toLowerCase(), ifMissing(""));
}

function ifMissing<T>(answer: T): (error: NodeJS.ErrnoException) => T {
  return (error) => {
    if (error.code !== "ENOTFOUND") throw error;
    return answer;
  };
}
