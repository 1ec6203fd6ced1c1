// Types that all modules share. Only the checker reads this file.

/** A document of the API. Its schema is the hub's, and is not written down a second time. */
// biome-ignore lint/suspicious/noExplicitAny: see above
type Json = any;

/** What `h` makes, and what may stand inside of it. */
type Sketch = { tag: string; attributes: Record<string, Json>; children: Content[] };
type Content = Sketch | string | number | false | null | undefined | Content[];

type Tone = "bad" | "silent" | "warn" | "busy" | "good" | "idle";
type Kind = "applications" | "applicationsets" | "appprojects" | "clusters" | "configmaps" | "rolloutpolicies" | "rollouts";
type Named = { namespace?: string; name: string };
/** Neither while the first answer is on its way. */
type Answer = { value?: Json; error?: Error & { code?: number } };
type Column<Row> = [title: string, cell: (row: Row) => Content, classes?: string];
type Cell = { name: string; href: string; tone: Tone; note: string };

/** A row of a live list. */
interface Listed extends Named {
  key: string;
  version: string;
  labels: Record<string, string>;
}

interface Summary extends Listed {
  object: Json;
}

interface App extends Listed {
  project: string;
  cluster: string;
  /** The cluster as the spec names it. */
  target: string;
  /** The namespace there. */
  destination: string;
  /** Name of the ApplicationSet that makes it. */
  set?: string;
  health: string;
  sync: string;
  revisions: string[];
  /** What happens to it or has gone wrong, besides health and sync; mostly empty. */
  activity: string;
  createdAt: string;
  /** Of its last operation. */
  finishedAt?: string;
  isDryRun?: boolean;
  tone: Tone;
}

/** A problem of a hub that needs an operator. */
interface HubProblem {
  reason: string;
  node: number;
  message: string;
}
