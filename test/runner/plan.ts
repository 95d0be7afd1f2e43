// Decides in which tier, and on which PostgreSQL versions, each test file runs. Pure.
import { createHash } from "node:crypto";

export const tiers = ["quick", "release"] as const;
export type Tier = (typeof tiers)[number];

const stableMajors = [13, 14, 15, 16, 17, 18];
/** Its packages can vanish from Debian experimental, so it runs only the files that list it, and may be missing. */
export const experimentalMajor = 19;
export const majors = [...stableMajors, experimentalMajor];

/** One run of one file. */
export interface Job {
  /** The source file, from the top of the repository. */
  readonly file: string;
  readonly tier: Tier;
  /** Null for a unit test. */
  readonly major: number | null;
  /** An earlier job runs the whole file, so this one leaves out the tests that do not depend on the version. */
  readonly isRepeat: boolean;
  /** CI always runs it. Every other job is in one of the shares. */
  readonly isCommon: boolean;
  /** Start early, so that the run does not end with one long file on an idle machine. */
  readonly long: boolean;
  /** Nothing else may run meanwhile. */
  readonly alone: boolean;
}

/** These files start single servers instead of clusters. */
export function startsSingleServers(file: string): boolean {
  return /^test\/integration\/(extension|lab|postgres|prepare)\//.test(file);
}

/**
 * Reads the lines "// @NAME VALUE..." of a test file, which docs/contributing/testing.md describes.
 * @param installed the major version of the machine's own server
 * @throws Error if a line is not understood
 */
export function jobsOf(file: string, source: string, installed: number): Job[] {
  const isUnit = file.startsWith("test/unit/");
  let tier: Tier = isUnit ? "quick" : "release";
  let listed: number[] = [];
  let isCommon = startsSingleServers(file);
  const flags = { long: false, alone: false };
  for (const [line, name, text = ""] of source.matchAll(/^\/\/ @(\S+)(.*)$/gm)) {
    const values = text.split(" ").filter(Boolean);
    const versions = values.map((value) => (value === "installed" ? installed : Number(value)));
    const named = tiers.find((known) => known === text.trim());
    if (name === "tier" && named !== undefined) tier = named;
    else if (name === "common" && values.length === 0) isCommon = true;
    else if ((name === "long" || name === "alone") && values.length === 0) flags[name] = true;
    else if (name === "postgres" && !isUnit && values.length > 0 && versions.every((v) => majors.includes(v))) {
      listed = [...new Set(versions)];
    } else {
      throw new Error(
        `${file}: invalid line "${line}"; use @tier quick, @tier release, @common, @long, @alone, or, in an integration test, ` +
          `@postgres with some of: ${majors.join(" ")} installed`,
      );
    }
  }
  const job = (jobTier: Tier, major: number | null, isRepeat = false): Job => ({
    file,
    tier: jobTier,
    major,
    isRepeat,
    isCommon: jobTier === "quick" || (isCommon && !isRepeat),
    ...flags,
  });
  if (isUnit) return [job(tier, null)];
  if (tier === "release") return (listed.length > 0 ? listed : [assigned(file)]).map((v, i) => job(tier, v, i > 0));
  // The quick tier needs only the machine's own server.
  return [
    job("quick", installed),
    ...listed.filter((major) => major !== installed).map((v) => job("release", v, true)),
  ];
}

/** Depends only on the file's path, so adding a file moves no other. */
function assigned(file: string): number {
  return stableMajors[createHash("sha256").update(file).digest().readUInt32BE() % stableMajors.length] as number;
}

/** Names a job in the recorded times and shares. A file's first run has the same name whatever the machine's own version. */
export function nameOf({ file, major, isRepeat }: Job): string {
  return isRepeat ? `${file} on ${major}` : file;
}

export function describeJob({ file, major }: Job): string {
  return major === null ? file : `${file} on PostgreSQL ${major}`;
}
