/**
 * Which nodes could be reached by which. A node can be reached once a message from it has arrived, and for as long as nothing
 * then stands in the way. That needs no time limit.
 */

/** Returns null if `from` cannot give its WAL to `to` now. Otherwise the value changes whenever either has restarted. */
export type Path = (from: number, to: number) => string | null;

interface Contact {
  readonly from: number;
  readonly to: number;
  readonly path: string;
  readonly sinceMs: number;
}

export class Reach {
  readonly #path: Path;
  readonly #contacts = new Map<string, Contact>();

  constructor(path: Path) {
    this.#path = path;
  }

  delivered(from: number, to: number, atMs: number): void {
    const key = `${from} ${to}`;
    const path = this.#contacts.has(key) ? null : this.#path(from, to);
    if (path !== null) this.#contacts.set(key, { from, to, path, sinceMs: atMs });
  }

  /** Call after every event, so that no interruption is missed. */
  update(): void {
    for (const [key, { from, to, path }] of this.#contacts)
      if (this.#path(from, to) !== path) this.#contacts.delete(key);
  }

  /** Whether `to` could reach `from` at that time, and has been able to ever since. */
  wasReachable(from: number, to: number, atMs: number): boolean {
    return (this.#contacts.get(`${from} ${to}`)?.sinceMs ?? atMs) < atMs;
  }
}
