// The sidecar of the Kubernetes page, as it is written there.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { parse } from "yaml";

export interface PodContainer {
  readonly name: string;
  readonly args: string[];
  readonly restartPolicy?: string;
  readonly env: ReadonlyArray<{ name: string; value?: string; valueFrom?: { secretKeyRef: { name: string } } }>;
  readonly volumeMounts: ReadonlyArray<{ name: string; mountPath: string }>;
  readonly startupProbe: { exec: { command: string[] } };
  readonly securityContext: { runAsUser?: number };
}

interface Deployment {
  readonly metadata: { name: string };
  readonly spec: { replicas: number; template: { spec: Record<"initContainers" | "containers", [PodContainer]> } };
}

/** @param image replaces the page's placeholder for pg_replica's image */
export function readSidecarExample(image: string) {
  const page = readFileSync("docs/setup/kubernetes.md", "utf8");
  const section = page.slice(page.indexOf("## Connecting an application"));
  const block = (language: string) =>
    new RegExp(`\`\`\`${language}\n(.*?)\`\`\``, "s").exec(section)?.[1] ?? assert.fail(`no ${language} block`);
  const deployment = parse(block("yaml").replace("REGISTRY/pg_replica:TAG", image)) as Deployment;
  const { initContainers, containers } = deployment.spec.template.spec;
  return { tokenCommand: block("sh"), deployment, proxy: initContainers[0], application: containers[0] };
}
