/** Results of the parts of a long run, kept until all are there: a run that broke off goes on where it was. */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";

export class Parts<T> {
  readonly #file: string;
  readonly #found = new Map<string, T>();

  /** What an earlier run has left counts only when the caller says so: the program may be another one since. */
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

  /** All of it is told. */
  forget(): void {
    rmSync(this.#file, { force: true });
  }
}
