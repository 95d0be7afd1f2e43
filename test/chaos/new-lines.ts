import { createReadStream, existsSync, statSync } from "node:fs";
import { createInterface } from "node:readline";

/** Reads growing log files, each from where the previous call stopped. */
export class NewLines {
  readonly #offsets = new Map<string, number>();

  async of(file: string): Promise<string[]> {
    const start = this.#offsets.get(file) ?? 0;
    const size = existsSync(file) ? statSync(file).size : 0;
    if (size <= start) return [];
    this.#offsets.set(file, size);
    const lines: string[] = [];
    for await (const line of createInterface({ input: createReadStream(file, { start, end: size - 1 }) })) {
      lines.push(line);
    }
    return lines;
  }
}
