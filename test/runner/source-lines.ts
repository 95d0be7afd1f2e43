// Maps the stack of a failure to the TypeScript sources. With --enable-source-maps, every passing file would pay for that too.
import { existsSync, readFileSync } from "node:fs";
import { SourceMap } from "node:module";
import { dirname, resolve } from "node:path";
import { fileURLToPath } from "node:url";

export function withSourceLines(text: string): string {
  return text.replace(/(file:\/\/\S+?\.js):(\d+):(\d+)/g, (frame, url: string, line: string, column: string) => {
    const mapFile = `${fileURLToPath(url)}.map`;
    if (!existsSync(mapFile)) return frame;
    const entry = new SourceMap(JSON.parse(readFileSync(mapFile, "utf8"))).findEntry(+line - 1, +column - 1);
    if (!("originalSource" in entry)) return frame;
    return `${resolve(dirname(mapFile), entry.originalSource)}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
  });
}
