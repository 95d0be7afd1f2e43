/** The steps of `setup` that run as the server's user; see `step-process.ts`. */

import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { initCluster } from "../../postgres/bootstrap/init.js";
import { debianConfigRoot } from "../../postgres/config/debian-listing.js";
import { checkStartup } from "../../postgres/config/startup-check.js";
import { removeTreeSync } from "../../storage/deletion.js";
import type { TokenContents } from "../../transport/join-token.js";
import { CliError, describeError } from "../errors.js";
import { initdbArguments } from "../node/initdb-options.js";
import { serverMajor, walSegmentBytes } from "../node/preconditions.js";
import type { Terminal } from "../output/terminal.js";
import type { PatroniProcess } from "../patroni/process.js";
import { type Survey, surveyPatroni } from "../patroni/survey.js";
import { type AdoptionFlags, describeChangedSettings, readAdoptedSettings } from "./adoption.js";
import { createClusterFromCopy } from "./cluster-from-copy.js";
import { checkToken, generateCredentials, redeemToken } from "./credentials.js";
import { createDataDirectory, type DataSource } from "./data-directory.js";
import { setStartMode } from "./debian.js";
import { type Advice, writeDebianFiles } from "./debian-files.js";
import type { OwnCertificates } from "./inputs.js";
import { type CredentialsPlan, type Plan, serverUser } from "./layout.js";
import { readLocalNode } from "./local-node.js";
import { type Edits, editNode } from "./node-edits.js";
import { type CertificateUpdate, updateCertificate } from "./own-certificate.js";
import { type MoveStep, performMoveStep } from "./patroni-steps.js";
import { loadSetupRestore } from "./restore.js";
import { runInChild, serveSteps } from "./step-process.js";

interface CredentialSources {
  readonly own: OwnCertificates;
  readonly token: TokenContents | null;
}

export type Step = NodeStep | ({ readonly kind: "credentials"; readonly plan: CredentialsPlan } & CredentialSources);

type NodeStep = { readonly plan: Plan } & (
  | ({ readonly kind: "check" } & CredentialSources)
  | ({ readonly kind: "certificate" } & CertificateUpdate)
  | { readonly kind: "debian"; readonly advice: Advice }
  | ({ readonly kind: "data" } & DataSource)
  | { readonly kind: "previewRestore"; readonly restore: object }
  | { readonly kind: "edit"; readonly edits: Edits; readonly isRemoved: boolean }
  | ({ readonly kind: "move" } & MoveStep)
  | { readonly kind: "copy" }
  | { readonly kind: "restoredConfig" }
);

/** A step that only reads the node's configuration. */
type Question = PlanQuestion | { readonly kind: "patroni"; readonly process: PatroniProcess };

type PlanQuestion = { readonly plan: Plan } & (
  | { readonly kind: "adoptedSettings"; readonly flags: AdoptionFlags }
  | { readonly kind: "changedSettings" }
);

interface Answers {
  readonly adoptedSettings: Pick<Plan, "port" | "set">;
  readonly changedSettings: string[];
  readonly patroni: Survey;
}

export async function runAsServerUser(step: Step): Promise<void> {
  await runInChild("setup-step", step);
}

export async function askServerUser<Q extends Question>(question: Q): Promise<Answers[Q["kind"]]> {
  return (await runInChild("setup-step", question)) as Answers[Q["kind"]];
}

/** The hidden command "setup-step". */
export function runStep(terminal: Terminal): Promise<void> {
  return serveSteps(terminal, performStep);
}

async function performStep(step: Step | Question, terminal: Terminal): Promise<unknown> {
  if (step.kind === "patroni") return surveyPatroni(step.process);
  if (step.kind === "adoptedSettings") return readAdoptedSettings(step.plan, step.flags);
  if (step.kind === "changedSettings") return describeChangedSettings(step.plan);
  if (step.kind === "credentials") {
    const { plan, own, token } = step;
    return token === null ? generateCredentials(plan, own) : redeemToken(plan, own, token);
  }
  if (step.kind === "certificate") return updateCertificate(step, terminal);
  const { plan } = step;
  if (step.kind === "check") return checkPlan(plan, step.own, step.token);
  if (step.kind === "edit") return editNode(plan, step.edits, step.isRemoved, terminal);
  if (step.kind === "copy") return createClusterFromCopy(await readLocalNode(plan.pgdata), plan, terminal);
  if (step.kind === "debian") return writeDebianFiles(plan, step.advice, terminal);
  if (step.kind === "previewRestore") return (await loadSetupRestore())?.previewRestore(plan, step.restore, terminal);
  if (step.kind === "restoredConfig") return (await loadSetupRestore())?.applyRestoredConfig(plan, terminal);
  if (step.kind === "move") await performMoveStep(step, terminal);
  else await createDataDirectory(plan, step, terminal);
  if (step.kind === "move" && step.phase !== "adopt") return undefined;
  if (plan.debianCluster !== undefined)
    setStartMode(join(debianConfigRoot, plan.debianCluster), plan.adopt ? "disabled" : "manual");
  return undefined;
}

/** For a dry run: the checks that a real `setup` leaves to enrollment, `init` and `join`. */
async function checkPlan(plan: Plan, own: OwnCertificates, token: TokenContents | null): Promise<void> {
  const { bindir, set, adopt, configFile = join(plan.pgdata, "postgresql.conf") } = plan;
  if (token !== null) await checkToken(plan, own, token);
  if (plan.initdb !== undefined) await tryInitdb(plan);
  if (Object.keys(set).length === 0) return;
  const rejection = await checkStartup({
    bindir,
    major: await serverMajor(bindir),
    settings: { shared_preload_libraries: "pg_replica", wal_level: "replica", ...set },
    baseFiles: adopt ? [configFile] : [],
    walSegmentBytes: walSegmentBytes(plan),
  });
  if (rejection !== null) throw new CliError("bad-setting", rejection.message, rejection.hint || "Check --set.");
}

/** Only initdb knows which locales, encodings and providers go together. */
async function tryInitdb({ bindir, initdb }: Plan): Promise<void> {
  const pgdata = mkdtempSync(join(tmpdir(), "pg_replica-initdb-"));
  const args = [...initdbArguments(initdb), "--no-sync"];
  try {
    await initCluster({ pgdata, bindir, major: await serverMajor(bindir), superuser: serverUser, args });
  } catch (error) {
    throw new CliError("bad-usage", describeError(error), "Check the options for the new database.");
  } finally {
    removeTreeSync(pgdata, "own");
  }
}
