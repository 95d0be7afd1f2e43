// A mutant is one condition, forced to be always true or always false.
import { readFileSync } from "node:fs";
import { SourceMap, type SourceMapping } from "node:module";
import { instrument } from "./instrument.js";
import { guardFiles } from "./scope.js";

export interface Mutant {
  readonly id: number;
  readonly file: string;
  readonly line: number;
  readonly text: string;
  readonly forced: boolean;
}

/** More than any file has. */
export const conditionsPerFile = 1024;

/** Two mutants share a condition. The lowest bit of the ID is the forced value. */
export const mutantId = (fileIndex: number, condition: number, forced: boolean) =>
  2 * (fileIndex * conditionsPerFile + condition) + Number(forced);

export const builtUrl = (file: string) => new URL(`../../${file.replace(/\.ts$/, ".js")}`, import.meta.url);

export function mutantsOf(file: string): Mutant[] {
  const url = builtUrl(file);
  const map = new SourceMap(JSON.parse(readFileSync(new URL(`${url}.map`), "utf8")));
  return instrument(readFileSync(url, "utf8"), "probe").conditions.flatMap(({ line, column, text }, index) =>
    [false, true].map((forced) => ({
      id: mutantId(guardFiles.indexOf(file), index, forced),
      file,
      line: (map.findEntry(line - 1, column) as SourceMapping).originalLine + 1,
      text,
      forced,
    })),
  );
}
