// Renders the chart with Helm. bench/kubernetes.sh runs it.
// @tier release
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { parseAllDocuments } from "yaml";
import { splitWords } from "../../../src/cli/container/environment.js";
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

function render(values: object = {}): Manifest[] {
  return parseAllDocuments(helm(["template", "db", "--namespace=shop"], values)).map((document) => {
    assert.deepEqual(document.errors, []);
    return document.toJS() as Manifest;
  });
}

const ofKind = (manifests: readonly Manifest[], ...kinds: string[]): Manifest[] =>
  manifests.filter(({ kind }) => kinds.includes(kind));

const templates = (all: Manifest[]) => ofKind(all, "StatefulSet", "Deployment").map(({ spec }) => spec.template);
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
    replaceOriginal: true,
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
  const dataOf = (name: string) => plain.find(({ metadata }) => metadata.name === `db-pg-replica-${name}`)?.data ?? {};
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
  assert.deepEqual(splitWords(configOf(full)["restore-option"] ?? ""), [`--to=${awkward}`, "--replace-original"]);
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
    [{ backup: { restore: true, existingClaim: "c" } }, /a new password would not match/],
  ];
  for (const [values, message] of cases) assert.throws(() => render(values), message);
});
