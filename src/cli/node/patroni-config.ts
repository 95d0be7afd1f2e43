/** The copy of its dynamic configuration that Patroni keeps in the data directory. */
import { join } from "node:path";
import * as v from "valibot";
import { readFileIfThere } from "../../storage/durable-file.js";

const savedSchema = v.object({
  slots: v.nullish(v.record(v.string(), v.nullable(v.object({ plugin: v.nullish(v.string()) })))),
});

/** Returns null if Patroni has not managed this directory, or if the file is damaged. */
export function readSavedConfig(pgdata: string): v.InferOutput<typeof savedSchema> | null {
  const text = readFileIfThere(join(pgdata, "patroni.dynamic.json"));
  const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), savedSchema), text);
  return parsed.success ? parsed.output : null;
}
