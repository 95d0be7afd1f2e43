/** Stores the results of each part of a long run, so that an interrupted run can resume. */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";

export class Parts<T> {
  readonly #file: string;
  readonly #found = new Map<string, T>();

  /** Earlier results are reused only on request, because the program may have changed since. */
  constructor(file: string, { resume }: { readonly resume: boolean }) {
    this.#file = file;
    if (!resume || !existsSync(file)) return;
    for (const [name, part] of JSON.parse(readFileSync(file, "utf8")) as Array<[string, T]>)
      this.#found.set(name, part);
  }

  async get(name: string, measure: () => Promise<T>): Promise<T> {
    const found = this.#found.get(name);
    if (found !== undefined) return found;
    const part = await measure();
    this.#found.set(name, part);
    mkdirSync(dirname(this.#file), { recursive: true });
    writeFileSync(this.#file, JSON.stringify([...this.#found]));
    return part;
  }

  /** Call this once the complete result has been reported. */
  forget(): void {
    rmSync(this.#file, { force: true });
  }
}
