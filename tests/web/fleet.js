// A test fixture: a real hub, agents with embedded clusters and a Git repository, in a temporary directory and on loopback.

import { execFileSync, spawn } from "node:child_process";
import { hash } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { request } from "node:https";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { json } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";

/** The timeout of every wait, so that a failing test does not hang. */
export const TIMEOUT_MS = Number(process.env.WINDLASS_WEB_TIMEOUT_MS ?? 90_000);
export const ARGO = "/apis/argoproj.io/v1alpha1/namespaces/argocd";
export const WINDLASS_API = "/apis/windlass.io/v1alpha1";
export const CONFIG_MAPS = "/api/v1/namespaces/argocd/configmaps";
const CONCURRENCY = 32;
/** The length of the clock tick in which /proc reports CPU time. */
const TICK_MS = 10;
const BIN_DIR = process.env.WINDLASS_BIN_DIR ?? join(import.meta.dirname, "../../target/debug");
const env = { ...process.env, PATH: `${BIN_DIR}:${process.env.PATH}`, GIT_CONFIG_GLOBAL: "/dev/null", GIT_CONFIG_SYSTEM: "/dev/null" };

/** Polls until `condition` returns a truthy value. */
export async function until(condition) {
  for (const startedAt = Date.now(); !(await condition()); await setTimeout(100)) {
    if (Date.now() - startedAt > TIMEOUT_MS) throw new Error(`timed out waiting for ${condition}`);
  }
}

// These ports are below the ephemeral range and those of the Rust tests, so no other test takes one before the hub binds it.
const FIRST_PORT = 12_000;
const PORTS = 8_000;
let lastPort = Math.floor(Math.random() * PORTS);

/** Returns whether a TCP server or UDP socket that is being bound gets its port, and releases the port. */
async function canListen(socket) {
  const isListening = await once(socket, "listening").then(
    () => true,
    () => false,
  );
  await new Promise((resolve) => socket.close(resolve));
  return isListening;
}

export async function freeAddress() {
  for (let attempt = 0; attempt < PORTS; attempt++) {
    lastPort = (lastPort + 1) % PORTS;
    const port = FIRST_PORT + lastPort;
    // The hubs of other test files listen for their peers only on UDP.
    const isFree =
      (await canListen(createServer().listen(port, "127.0.0.1"))) && (await canListen(createSocket("udp4").bind(port, "127.0.0.1")));
    if (isFree) return `127.0.0.1:${port}`;
  }
  throw new Error("no free port on the loopback interface");
}

async function runConcurrently(count, make) {
  const queue = Array(count).keys();
  await Promise.all(
    Array.from({ length: CONCURRENCY }, async () => {
      for (const index of queue) await make(index);
    }),
  );
}

/** Returns the status of an Application that was synced ten times. Every fiftieth Application is Degraded. */
function statusAfterTenSyncs({ source, destination }, index) {
  const at = "2026-01-01T00:00:00Z";
  const deployment = (id) => ({ id, revision: hash("sha1", String(id)), source, deployedAt: at, deployStartedAt: at });
  const history = Array.from({ length: 10 }, (_, id) => deployment(id));
  const { revision } = history.at(-1);
  const operation = { initiatedBy: { automated: true }, sync: { prune: true, revision } };
  return {
    health: { status: index % 50 ? "Healthy" : "Degraded", lastTransitionTime: at },
    sync: { status: "Synced", revision, comparedTo: { source, destination } },
    operationState: { operation, phase: "Succeeded", startedAt: at, finishedAt: at, syncResult: { revision, source } },
    history,
  };
}

async function kill(child) {
  if (child.kill("SIGKILL")) await once(child, "exit");
}

export class Fleet {
  folder = mkdtempSync(join(tmpdir(), "windlass-"));
  repoURL = `file://${this.folder}/gitops`;
  agents = [];
  peers = [];

  /** Starts the hub. `settings` are further top-level lines of its configuration. */
  async start(settings = "") {
    const address = await freeAddress();
    this.url = `https://${address}`;
    const listen = `listen_api = "${address}"\nlisten_agents = "${address}"\nlisten_peers = "${await freeAddress()}"\n${settings}`;
    writeFileSync(join(this.folder, "hub.toml"), `data = "${this.folder}/hub"\n${listen}\n[git]\npoll_seconds = 1\njitter_seconds = 0\n`);
    this.#run("windlass-hub", "init", "--config", "hub.toml");
    this.#run("git", "init", "--initial-branch=main", "gitops");
    this.token = /token: (\S+)/.exec(readFileSync(join(this.folder, "hub/admin.kubeconfig"), "utf8"))[1];
    this.ca = readFileSync(join(this.folder, "hub/trust/root.pem"));
    await this.startHub();
  }

  async startHub() {
    this.hub = this.#spawn("windlass-hub serve --config hub.toml");
    await until(() =>
      this.api("GET", `${WINDLASS_API}/hubstatus`).then(
        ({ status }) => status.leader,
        () => false,
      ),
    );
  }

  killHub = () => kill(this.hub);

  /** Joins a second voter and kills it, which leaves the first hub without a majority. */
  async loseMajority() {
    await this.startSecondHub();
    await kill(this.secondHub);
  }

  /** Joins a second voter, to which no agent is connected, and returns its URL. */
  async startSecondHub() {
    const { status } = await this.api("POST", `${WINDLASS_API}/hubtokens`, {});
    const [address, peers] = [await freeAddress(), await freeAddress()];
    const listen = `--listen-api ${address} --listen-agents ${address} --listen-peers ${peers}`;
    const flags = `--operator-key-file hub/operator.key --join ${status.hubs[0]} --token ${status.token}`;
    this.secondHub = this.#spawn(`windlass-hub serve --data ${this.folder}/second ${listen} ${flags}`);
    try {
      await until(async () => (await this.api("GET", `${WINDLASS_API}/hubstatus`)).status.voters.length === 2);
    } catch (cause) {
      throw new Error(`the second hub did not become a voter. The processes logged:\n${readFileSync(join(this.folder, "log"), "utf8")}`, {
        cause,
      });
    }
    return `https://${address}`;
  }

  /** Returns the hub's CPU time and resident memory. */
  usage() {
    const fields = readFileSync(`/proc/${this.hub.pid}/stat`, "utf8").split(" ");
    const kibibytes = /VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${this.hub.pid}/status`, "utf8"))[1];
    return { seconds: ((Number(fields[13]) + Number(fields[14])) * TICK_MS) / 1000, mebibytes: Math.round(kibibytes / 1024) };
  }

  /** Waits until the hub uses less than a tenth of a CPU core. */
  untilIdle() {
    return until(async () => {
      const before = this.usage().seconds;
      await setTimeout(1000);
      return this.usage().seconds - before < 0.1;
    });
  }

  async stop() {
    await Promise.all([this.hub, this.secondHub, ...this.agents, ...this.peers].filter(Boolean).map(kill));
    if (!process.env.WINDLASS_KEEP) rmSync(this.folder, { recursive: true });
  }

  #run(binary, ...args) {
    return execFileSync(binary, args, { cwd: this.folder, env, encoding: "utf8", stdio: "pipe" }).trim();
  }

  /** Runs a shell command in which the CLI acts as the admin, and returns its standard output. */
  shell(command) {
    return this.#run("timeout", String(TIMEOUT_MS / 1000), "env", "WINDLASS_KUBECONFIG=hub/admin.kubeconfig", "sh", "-c", command);
  }

  #spawn(command) {
    const log = openSync(join(this.folder, "log"), "a");
    return spawn("sh", ["-c", `exec ${command}`], { cwd: this.folder, env, stdio: ["ignore", log, log] });
  }

  /** Starts another server, which `stop` ends. Its standard input stays open. */
  startPeer(binary, ...args) {
    const peer = spawn(binary, args, { cwd: this.folder, env, stdio: ["pipe", "ignore", openSync(join(this.folder, "log"), "a")] });
    this.peers.push(peer);
  }

  /** Sends an API request as the admin, and throws unless it succeeds. */
  async api(method, path, body) {
    const headers = {
      Authorization: `Bearer ${this.token}`,
      "Content-Type": method === "PATCH" ? "application/merge-patch+json" : "application/json",
    };
    const [response] = await once(request(this.url + path, { method, headers, ca: this.ca }).end(JSON.stringify(body)), "response");
    const reply = await json(response);
    if (response.statusCode >= 300) throw new Error(`${method} ${path}: ${reply.message}`);
    return reply;
  }

  create(path, kind, metadata, rest) {
    const apiVersion = path.startsWith("/apis/") ? path.split("/").slice(2, 4).join("/") : "v1";
    return this.api("POST", path, { apiVersion, kind, metadata, ...rest });
  }

  /** Creates Clusters without agents, and Applications that have a realistic status but are never reconciled. */
  async fill(applications, clusters) {
    this.commit("empty", []);
    await runConcurrently(clusters, (index) =>
      this.create(`${WINDLASS_API}/clusters`, "Cluster", { name: `c-${index}`, labels: { region: `r-${index % 6}` } }, { spec: {} }),
    );
    await runConcurrently(applications, async (index) => {
      const metadata = { name: `app-${index}`, annotations: { "argocd.argoproj.io/skip-reconcile": "true" } };
      const spec = this.spec("empty", `c-${index % clusters}`);
      await this.create(`${ARGO}/applications`, "Application", metadata, { spec });
      await this.api("PATCH", `${ARGO}/applications/${metadata.name}/status`, { status: statusAfterTenSyncs(spec, index) });
    });
  }

  /** Changes the region label of a Cluster or Application that `fill` created. */
  relabel(kind, index, region) {
    const path = kind === "clusters" ? `${WINDLASS_API}/clusters/c-${index}` : `${ARGO}/applications/app-${index}`;
    return this.api("PATCH", path, { metadata: { labels: { region } } });
  }

  /** Runs a join command, with an embedded cluster instead of the user's kubeconfig. */
  startAgent(command) {
    this.agents.push(this.#spawn(`${command.replace(/ --kubeconfig .*/, "")} --cluster embedded`));
  }

  async join(name, labels, flags = "") {
    await this.create(`${WINDLASS_API}/clusters`, "Cluster", { name, labels }, { spec: {} });
    const { status } = await this.api("POST", `${WINDLASS_API}/clusters/${name}/token`, {});
    this.startAgent(`windlass-agent --hub ${status.hubs[0]} --root-pin ${status.rootPin} --token ${status.token} --data ${name} ${flags}`);
  }

  /** Commits `objects` as the content of a directory, and returns the short SHA that the UI displays. */
  commit(path, objects, message = path) {
    const file = join(this.folder, "gitops", path, "all.yaml");
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, objects.map((object) => JSON.stringify(object)).join("\n---\n"));
    const git = (...args) => this.#run("git", "-C", "gitops", "-c", "user.name=Test", "-c", "user.email=test@windlass.invalid", ...args);
    git("add", ".");
    git("commit", "--message", message);
    return git("rev-parse", "HEAD").slice(0, 7);
  }

  /** Returns the spec of an Application that deploys a directory with automated sync. */
  spec(path, cluster, namespace = path) {
    const syncPolicy = { automated: { prune: true, selfHeal: true }, syncOptions: ["CreateNamespace=true"] };
    return { project: "default", source: { repoURL: this.repoURL, path }, destination: { name: cluster, namespace }, syncPolicy };
  }
}

/** Returns a Deployment and a Service. In embedded clusters, Pods with the image tag `bad` never start. */
export function workload(name, tag) {
  const labels = { app: name };
  const template = { metadata: { labels }, spec: { containers: [{ name, image: `registry.example.com/${name}:${tag}` }] } };
  return [
    {
      apiVersion: "apps/v1",
      kind: "Deployment",
      metadata: { name },
      spec: { replicas: 2, progressDeadlineSeconds: tag === "bad" ? 2 : 600, selector: { matchLabels: labels }, template },
    },
    { apiVersion: "v1", kind: "Service", metadata: { name }, spec: { selector: labels, ports: [{ port: 80 }] } },
  ];
}
