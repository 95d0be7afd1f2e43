/** Describes what a new database is created with and keeps for good. */
import { databaseDefaults } from "../../postgres/bootstrap/init.js";
import type { InitdbChoices } from "./initdb-options.js";

/** Returns each choice by its label. */
export function describeChoices(given: InitdbChoices = {}): Record<string, string> {
  const choices: InitdbChoices = { ...databaseDefaults, ...given };
  const { locale = "", "locale-provider": provider = "libc" } = choices;
  const collation = choices[provider === "libc" ? "lc-collate" : `${provider}-locale`] ?? locale;
  const remarks = [
    ...(provider === "libc" ? [] : [`provider ${provider}`]),
    ...(choices["icu-rules"] === undefined ? [] : [`rules ${choices["icu-rules"]}`]),
    ...(/^(C|POSIX|PG_UNICODE_FAST)(\.|$)/.test(collation) ? ['by character code, so "Z" sorts before "a"'] : []),
  ];
  return {
    Encoding: choices.encoding ?? "",
    "Sort order": remarks.length === 0 ? collation : `${collation} (${remarks.join("; ")})`,
    "Character types": provider === "libc" ? (choices["lc-ctype"] ?? locale) : collation,
    "WAL segments": `${choices["wal-segsize"] ?? 16} MB`,
    "Data checksums": choices["data-checksums"] ?? "on",
  };
}
