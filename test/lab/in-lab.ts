// Tests that need network namespaces.
import { type TestContext, test } from "node:test";
import { enterLab, labProblem } from "./enter.js";

/** Declares the tests of a file, which then run inside the lab. They are skipped if namespaces cannot be created. */
export function inLab(what: string, declare: () => void): void {
  const problem = labProblem();
  if (problem === null) {
    enterLab();
    declare();
  } else test(what, (context) => giveUp(context, problem));
}

/** The same for one test that stays outside. @returns whether it can go on */
export function needsNamespaces(context: TestContext): boolean {
  const problem = labProblem();
  if (problem !== null) giveUp(context, problem);
  return problem === null;
}

function giveUp(context: TestContext, problem: string): void {
  context.skip(`NOT TESTED: ${problem}`);
}
