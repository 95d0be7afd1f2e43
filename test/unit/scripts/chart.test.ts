// Renders the chart with Helm. bench/kubernetes.sh runs it.
// @tier release
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { parseAllDocuments } from "yaml";
import { splitWords } from "../../../src/cli/container/environment.js";
import { readIdentity } from "../../../src/cli/container/kubernetes-origin.js";
import { pooledLimits } from "../../../src/cli/routing/pooled-limits.js";

interface PodSpec {
  readonly securityContext: { runAsNonRoot: boolean; seccompProfile: object };
  readonly volumes: ReadonlyArray<{ name: string }>;
  readonly containers: ReadonlyArray<{
    args: string[];
    env: Array<{ name: string; value?: string }>;
    volumeMounts: Array<{ name: string }>;
    securityContext: object;
  }>;
}

interface Manifest {
  readonly kind: string;
  readonly metadata: { name: string; annotations?: object };
  readonly immutable?: boolean;
  readonly data?: Record<string, string>;
  readonly spec: PodSpec & {
    template?: { spec: PodSpec };
    type?: string;
    sessionAffinity?: string;
    ports?: Array<{ name: string; port: number }>;
  };
}

const chart = "packaging/helm";
const program = execFileSync("scripts/helm.sh", { encoding: "utf8" }).trim();

function helm(args: readonly string[], values: object): string {
  const options = { input: JSON.stringify(values), env: { KUBECONFIG: "/dev/null" }, stdio: "pipe" } as const;
  return execFileSync(program, [...args, chart, "--values=-"], options).toString();
}

function parse(text: string): Manifest[] {
  return parseAllDocuments(text).map((document) => {
    assert.deepEqual(document.errors, []);
    return document.toJS() as Manifest;
  });
}

const render = (values: object = {}) => parse(helm(["template", "db", "--namespace=shop"], values));

const kindsByGroup = {
  "": ["Secret", "ConfigMap", "Service", "ServiceAccount", "Pod", "Node", "PersistentVolumeClaim"],
  apps: ["StatefulSet", "Deployment"],
  policy: ["PodDisruptionBudget"],
  "rbac.authorization.k8s.io": ["Role", "RoleBinding"],
};

/** The answers of an API server that has these objects, by their paths. */
function apiWith(objects: Record<string, object>): Record<string, object> {
  const groups = Object.keys(kindsByGroup)
    .filter(Boolean)
    .map((name) => ({ name, versions: [{ groupVersion: `${name}/v1`, version: "v1" }] }));
  const answers: Record<string, object> = {
    "/version": { major: "1", minor: "34", gitVersion: "v1.34.0" },
    "/api": { versions: ["v1"] },
    "/apis": { groups },
  };
  for (const [group, kinds] of Object.entries(kindsByGroup)) {
    const [root, apiVersion] = group === "" ? ["/api/v1", "v1"] : [`/apis/${group}/v1`, `${group}/v1`];
    const resources = kinds.map((kind) => ({ kind, name: `${kind.toLowerCase()}s`, namespaced: kind !== "Node" }));
    answers[root] = { groupVersion: apiVersion, resources };
    for (const [key, object] of Object.entries(objects)) {
      const [kind, name] = key.split("/");
      const resource = resources.find((one) => one.kind === kind);
      const path = `${root}${resource?.namespaced ? "/namespaces/shop" : ""}/${resource?.name}/${name}`;
      if (resource) answers[path] = { apiVersion, kind, ...object };
    }
  }
  return answers;
}

/** Renders an upgrade in which `lookup` finds these objects. They are named as in "Pod/db-pg-replica-0". */
async function renderBeside(objects: Record<string, object>, values: object = {}): Promise<Manifest[]> {
  const answers = apiWith(objects);
  const server = createServer(({ url = "" }, response) => {
    const body = answers[url.replace(/\?.*/, "")];
    response.writeHead(body ? 200 : 404, { "content-type": "application/json" }).end(JSON.stringify(body));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = `--kube-apiserver=http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const options = ["--dry-run=server", "--is-upgrade", "--disable-openapi-validation", address, "--values=-"];
  const cache = mkdtempSync(join(tmpdir(), "pgr-helm-"));
  const env = { KUBECONFIG: "/dev/null", KUBECACHEDIR: cache };
  const running = promisify(execFile)(program, ["template", "db", chart, "--namespace=shop", ...options], { env });
  running.child.stdin?.end(JSON.stringify(values));
  try {
    return parse((await running).stdout);
  } finally {
    server.close();
    rmSync(cache, { recursive: true });
  }
}

const ofKind = (manifests: readonly Manifest[], ...kinds: string[]): Manifest[] =>
  manifests.filter(({ kind }) => kinds.includes(kind));

const templates = (all: Manifest[]) => ofKind(all, "StatefulSet", "Deployment").map(({ spec }) => spec.template);
const dataIn = (all: Manifest[], name: string) =>
  all.find(({ metadata }) => metadata.name === `db-pg-replica-${name}`)?.data;
const configOf = (all: Manifest[]) => ofKind(all, "ConfigMap")[0]?.data ?? {};

test("the pooled address applies the access rules, with or without the other addresses", () => {
  for (const enabled of [true, false]) {
    const [pooler] = templates(ofKind(render({ proxyService: { enabled } }), "Deployment"));
    assert(pooler?.spec.containers[0]?.args.includes("--client-rules"));
  }
});

const nodeTls = "sslmode=verify-ca&sslrootcert=/etc/db-pg-replica-ca/ca.crt";
const poolerTls = "sslmode=verify-full&sslrootcert=/etc/db-pg-replica-ca/pooler.crt";

const awkward = `it's "$(HOME)": #1`;
const everything = {
  auth: { existingSecret: "own-app", existingClusterSecret: "own-cluster" },
  initScriptsConfigMap: "scripts",
  parameters: { cluster_name: awkward, autovacuum_freeze_max_age: 500_000_000, jit: false },
  persistence: { storageClass: "fast" },
  podAntiAffinity: "preferred",
  podLabels: { team: "orders" },
  imagePullSecrets: [{ name: "registry" }],
  tolerations: [{ operator: "Exists" }],
  extraEnv: [{ name: "TZ", value: "UTC" }],
  extraVolumes: [{ name: "extra", emptyDir: {} }],
  extraVolumeMounts: [{ name: "extra", mountPath: "/extra" }],
  pooler: { extraUsers: ["reports"], tlsSecret: "tls", parameters: { default_pool_size: 40 } },
  backup: {
    repository: "s3://b/p",
    optionsSecret: "keys",
    passphraseSecret: "phrase",
    restore: true,
    replaceOriginal: "kubernetes-3f9c0a17b2e4",
    restoreTo: awkward,
  },
  podMonitor: { enabled: true, labels: { release: "prometheus" } },
};
const [plain, full] = [render(), render(everything)];

test("the chart passes helm lint, and has the package's version", () => {
  for (const values of [{}, everything]) assert.match(helm(["lint", "--strict"], values), /0 chart\(s\) failed/);
  const { version } = JSON.parse(readFileSync("package.json", "utf8")) as { version: string };
  assert(readFileSync(`${chart}/Chart.yaml`, "utf8").includes(`\nversion: ${version}\nappVersion: ${version}\n`));
});

test("every pod has the restricted security context, and the volumes that it mounts", () => {
  const pods = ofKind([...plain, ...full], "StatefulSet", "Deployment", "Pod");
  assert.equal(pods.length, 6);
  for (const { securityContext, containers, volumes } of pods.map(({ spec }) => spec.template?.spec ?? spec)) {
    assert.deepEqual(
      [securityContext.runAsNonRoot, securityContext.seccompProfile],
      [true, { type: "RuntimeDefault" }],
    );
    for (const container of containers) {
      const expected = {
        allowPrivilegeEscalation: false,
        readOnlyRootFilesystem: true,
        capabilities: { drop: ["ALL"] },
      };
      assert.deepEqual(container.securityContext, expected);
      for (const { name } of container.volumeMounts)
        assert(name === "data" || volumes.some((one) => one.name === name), name);
    }
  }
});

test("a change of replicaCount replaces no pod", () => {
  assert.deepEqual(templates(render({ replicaCount: 5 })), templates(plain));
});

test("the generated Secrets have the URI of the primary address, outlast the release and cannot be overwritten", () => {
  const secrets = ofKind(plain, "Secret");
  const kept = [true, { "helm.sh/resource-policy": "keep" }];
  assert.deepEqual(
    secrets.map(({ immutable, metadata }) => [immutable, metadata.annotations]),
    [kept, kept, [true, undefined], kept],
  );
  const { uri = "", password = "" } = secrets.find(({ metadata }) => metadata.name === "db-pg-replica-app")?.data ?? {};
  assert.equal(
    atob(uri),
    `postgresql://app:${atob(password)}@db-pg-replica-proxy.shop.svc.cluster.local:5000/app?${nodeTls}`,
  );
});

test("the three addresses leave the released Services and the keys of the immutable Secret as they were", () => {
  const services = (values: object) =>
    ofKind(render(values), "Service").map(
      ({ metadata, spec }) => `${metadata.name} ${spec.type ?? "-"} ${spec.ports?.map(({ port }) => port)}`,
    );
  const service = { type: "LoadBalancer" };
  const released = [
    "db-pg-replica LoadBalancer 5432",
    "db-pg-replica-read ClusterIP 5432",
    "db-pg-replica-nodes - 5432,7400,8008",
  ];
  // "helm upgrade --reuse-values" does not add the defaults of new values.
  assert.deepEqual(services({ service, proxyService: null }), [
    "db-pg-replica-proxy ClusterIP 5000,6432,5001",
    ...released,
  ]);
  assert.deepEqual(services({ service, proxyService: { enabled: false } }), released);
  const [, app = {}, uris] = ofKind(plain, "Secret").map(({ data }) => data);
  assert.deepEqual(Object.keys(app), ["host", "port", "database", "username", "password", "uri", "read-uri"]);
  const uri = (port: number, tls = nodeTls) =>
    btoa(`postgresql://app:${atob(app.password ?? "")}@db-pg-replica-proxy:${port}/app?${tls}`);
  assert.deepEqual(uris, { primary: uri(5000), pooled: uri(6432, poolerTls), read: uri(5001) });
});

test("the published CA verifies the pooled address under the names in the URIs", () => {
  const dataOf = (name: string) => dataIn(plain, name) ?? {};
  const served = new X509Certificate(atob(dataOf("pooler-tls")["tls.crt"] ?? ""));
  assert(served.verify(new X509Certificate(dataOf("ca")["pooler.crt"] ?? "").publicKey));
  const [, app] = ofKind(render({ proxyService: { enabled: false } }), "Secret");
  for (const uri of [dataOf("uris").pooled, app?.data?.uri]) {
    const { hostname, search } = new URL(atob(uri ?? ""));
    assert.deepEqual([served.checkHost(hostname), search], [hostname, `?${poolerTls}`]);
  }
  assert.match(JSON.stringify(ofKind(plain, "Deployment")), /--cert=.*"db-pg-replica-pooler-tls"/);
});

test("database pods never share a machine, unless the values allow it", () => {
  const rules = (all: Manifest[]) => JSON.stringify(ofKind(all, "StatefulSet")).match(/\w+(?=DuringScheduling)/g);
  assert.deepEqual([rules(plain), rules(full)], [["required"], ["preferred"]]);
});

test("an upgrade keeps the URIs of an earlier release", async () => {
  const encoded = (data: object) => Object.fromEntries(Object.entries(data).map(([key, text]) => [key, btoa(text)]));
  const login = { database: "app", username: "app", password: "p@ss/ word" };
  const app = encoded({ ...login, host: "db-pg-replica.shop.svc", port: "5432", uri: "a", "read-uri": "b" });
  const uris = encoded({ primary: "c", pooled: "d", read: "e" });
  const kept = { "Secret/db-pg-replica-app": { data: app } };
  const upgraded = await renderBeside({ ...kept, "Secret/db-pg-replica-uris": { data: uris } });
  assert.deepEqual([dataIn(upgraded, "app"), dataIn(upgraded, "uris")], [app, uris]);
  const rewritten = atob(dataIn(await renderBeside(kept), "uris")?.primary ?? "");
  assert.equal(rewritten, `postgresql://app:p%40ss%2F%20word@db-pg-replica-proxy:5000/app?${nodeTls}`);
});

test("the file in the pooled URI stays valid when the values name other Secrets", async () => {
  const objects = {
    "Secret/db-pg-replica-pooler-tls": { data: dataIn(plain, "pooler-tls") },
    "Secret/own": { data: { "ca.crt": btoa("own CA") } },
  };
  const withPassword = await renderBeside(objects, { auth: { existingSecret: "db-pg-replica-app" } });
  assert.deepEqual(dataIn(withPassword, "ca"), dataIn(plain, "ca"));
  assert.deepEqual(ofKind(withPassword, "Deployment"), ofKind(plain, "Deployment"));
  const withCertificate = await renderBeside(objects, { pooler: { tlsSecret: "own" } });
  assert.deepEqual(dataIn(withCertificate, "ca"), { "pooler.crt": "own CA" });
  assert(atob(dataIn(withCertificate, "uris")?.pooled ?? "").endsWith(poolerTls));
  assert.deepEqual(dataIn(full, "ca"), {});
});

test("an upgrade is refused if the required anti-affinity could strand a pod", async () => {
  const pods = (...nodes: string[]) =>
    Object.fromEntries(nodes.map((nodeName, at) => [`Pod/db-pg-replica-${at}`, { spec: { nodeName } }]));
  await assert.rejects(renderBeside(pods("a", "b", "a")), /-0 and db-pg-replica-2 both run on a,.*=preferred/);
  const inZone = (zone: string) => ({ metadata: { labels: { zone } } });
  const apart = { ...pods("a", "b", "c"), "Node/a": inZone("east"), "Node/b": inZone("west") };
  const twoZones = { ...apart, "Node/c": inZone("west") };
  await renderBeside(twoZones);
  await assert.rejects(renderBeside(twoZones, { topologyKey: "zone" }), /-1 and db-pg-replica-2 both run on west,/);
  await renderBeside({ ...apart, "Node/c": inZone("north") }, { topologyKey: "zone" });
  // Once the rule is in force, the Nodes are not read.
  const [inForce = {}] = ofKind(render({ topologyKey: "zone" }), "StatefulSet");
  await renderBeside({ ...twoZones, "StatefulSet/db-pg-replica": inForce }, { topologyKey: "zone" });
});

test("a repository in use needs no choice about encryption, even while the volumes grow", async () => {
  const spec = { containers: [{ args: ["--repo=s3://b/old"] }] };
  const values = (path: string) => ({ backup: { repository: `s3://b/${path}` } });
  await renderBeside({ "StatefulSet/db-pg-replica": { spec: { template: { spec } } } }, values("old"));
  await renderBeside({ "Pod/db-pg-replica-0": { spec } }, values("old"));
  await assert.rejects(renderBeside({ "Pod/db-pg-replica-0": { spec } }, values("new")), /backup.noEncryption/);
});

test("only backup setup is told that encryption is declined, because a restore has no such option", () => {
  const [pod] = templates(ofKind(render({ backup: { repository: "s3://b", noEncryption: true } }), "StatefulSet"));
  assert.deepEqual(
    pod?.spec.containers.map((one) => JSON.stringify(one).includes("--no-encryption")),
    [false, true],
  );
});

test("a client stays on one pod of a Service, so that its cancel requests arrive, unless a load balancer could refuse that", () => {
  const affinities = (all: Manifest[]) => ofKind(all, "Service").map(({ spec }) => spec.sessionAffinity);
  assert.deepEqual(affinities(plain), ["ClientIP", "ClientIP", "ClientIP", undefined]);
  const values = {
    proxyService: { type: "LoadBalancer", sessionAffinity: "ClientIP" },
    service: { type: "LoadBalancer" },
    readService: { sessionAffinity: "None" },
  };
  assert.deepEqual(affinities(render(values)), ["ClientIP", undefined, undefined, undefined]);
});

test("the notes offer the primary address first, and report a lost machine's effect, the pool's limits and idle pods", () => {
  const [, notes = ""] = helm(["install", "db", "--namespace=shop", "--dry-run=client"], { idlePods: [0] }).split(
    "NOTES:\n",
  );
  const primary = "db-pg-replica-proxy.shop.svc.cluster.local:5000";
  assert(notes.startsWith(`primary  ${primary}`), notes);
  assert(notes.includes(pooledLimits(null, primary).join("\n")), notes);
  assert.match(notes, /machine of such a pod is lost, its connected clients get no error.*sidecar/s);
  assert.match(notes, /WARNING: these pods run no server .*: 0\./);
});

test("no pod template names its namespace, so a copy of it does not lead to the original", () => {
  assert.doesNotMatch(JSON.stringify(templates(full)), /shop/);
});

test("the values that pods wait for replace no pod", () => {
  const changed = render({
    ...everything,
    idlePods: [0, 2],
    persistence: { copiedTo: "shop" },
    backup: { ...everything.backup, restore: false },
  });
  assert.deepEqual(templates(changed), templates(full));
  const config = configOf(changed);
  assert.deepEqual([config["idle-pods"], config["copied-to"], config["restore-option"]], ["0 2", "shop", ""]);
  const movedTo = "kubernetes-3f9c0a17b2e4";
  assert.equal(configOf(render({ persistence: { movedTo } }))["moved-to"], movedTo);
});

test("null removes a parameter, and null or {} empties idlePods", () => {
  // Helm reads --set idlePods={} as a list of one empty string.
  for (const idlePods of [null, [""]]) {
    const all = render({ idlePods, parameters: { work_mem: null }, pooler: { parameters: { pool_size: null } } });
    assert.deepEqual([templates(all), configOf(all)], [templates(plain), configOf(plain)]);
  }
});

test("with existing Secrets, every rendering is the same", () => {
  assert.deepEqual(ofKind(full, "Secret"), []);
  assert.deepEqual(render(everything), full);
});

test("the PodMonitor is optional", () => {
  assert.deepEqual([ofKind(plain, "PodMonitor").length, ofKind(full, "PodMonitor").length], [0, 1]);
});

test("each kind of repository that needs no volume reaches the container", () => {
  for (const repository of ["azure://c/p", "sftp://user@vault:2222/p"])
    assert(
      JSON.stringify(render({ backup: { repository, passphraseSecret: "p" } })).includes(`"--repo=${repository}"`),
      repository,
    );
});

test("parameters and the restore target reach the container unchanged", () => {
  const { args = [], env = [] } = ofKind(full, "StatefulSet")[0]?.spec.template?.spec.containers[0] ?? {};
  // Kubernetes reads $$ as $.
  const escaped = `it's "$$(HOME)": #1`;
  assert.deepEqual(
    args.filter((_, at) => args[at - 1] === "-c"),
    ["autovacuum_freeze_max_age=500000000", `cluster_name=${escaped}`, "jit=false"],
  );
  assert.equal(splitWords(env.find(({ name }) => name === "PG_REPLICA_REPOSITORY")?.value ?? "")[0], "--repo=s3://b/p");
  assert.deepEqual(splitWords(configOf(full)["restore-option"] ?? ""), [`--to=${awkward}`]);
});

test("the promise to replace the original counts only in the Kubernetes cluster that it names", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pg_replica-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const start = (authority: string, replaceOriginal: string) => {
    const config = configOf(render({ ...everything, backup: { ...everything.backup, replaceOriginal } }));
    const script = config["start.sh"]?.replace(/\/chart\b|\/var\/run\/secrets\S+serviceaccount/g, directory) ?? "";
    // The other scripts would contact the server and Kubernetes.
    const files = { ...config, "passwords.sh": "", "publish-ca.sh": "", "ca.crt": authority };
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text);
    writeFileSync(join(directory, "pg_replica-entrypoint"), '#!/bin/sh\necho "$PG_REPLICA_RESTORE"', { mode: 0o755 });
    const env = {
      PATH: `${directory}:${process.env.PATH}`,
      PGDATA: join(directory, "data"),
      PG_REPLICA_NODE_ID: "db-1",
      PG_REPLICA_REPOSITORY: "--repo=/backups",
      CHART_NAMESPACE: "shop",
      CHART_DOMAIN: "db.shop",
    };
    return execFileSync("bash", ["-c", script], { env, encoding: "utf8" });
  };
  const [, name = ""] = /backup.replaceOriginal=(\S+)/.exec(start("production", "")) ?? [];
  assert.equal(name, readIdentity(directory)?.name);
  assert.match(start("production", name), /^--repo=\S+ .* --replace-original\n$/);
  assert.doesNotMatch(start("rehearsal", name), /--replace-original/);
});

test("invalid values are refused with their name", () => {
  const cases: ReadonlyArray<[object, RegExp]> = [
    [{ replicaCount: 2 }, /replicaCount/],
    [{ replicas: 5 }, /replicas.* not allowed/],
    [{ auth: { username: "postgres" } }, /auth.username "postgres" is reserved/],
    [{ fullnameOverride: "x".repeat(53) }, /at most 52 characters/],
    [{ backup: { repository: "s3://b", existingClaim: "c" } }, /both set/],
    [{ backup: { repository: "s3://b" } }, /set backup.passphraseSecret, or decline with backup.noEncryption=true/],
    [{ backup: { repository: "s3://b", passphraseSecret: "p", noEncryption: true } }, /both set/],
    [{ idlePods: ["first"] }, /idlePods/],
    [{ persistence: { copiedTo: "staging" } }, /this release is in namespace "shop"/],
    [{ persistence: { copiedTo: "shop", movedTo: "shop" } }, /both set/],
    [{ backup: { restore: true } }, /backup.restore needs/],
    [{ backup: { replaceOriginal: true } }, /take the name from the first pod's log/],
    [{ backup: { restore: true, existingClaim: "c" } }, /a new password would not match/],
  ];
  for (const [values, message] of cases) assert.throws(() => render(values), message);
});
