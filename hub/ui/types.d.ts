// Types that the modules of the web UI share. The types of API data are in api-types.d.ts. This file is not served.

/** What `h` makes, and what may stand inside of it. */
type Sketch = { tag: string; attributes: Record<string, unknown>; children: Content[] };
type Content = Sketch | string | number | false | null | undefined | Content[];

type Tone = "bad" | "silent" | "warn" | "busy" | "good" | "idle";
type Kind = keyof Api.Objects;
type Named = { namespace?: string; name: string };
/** Neither while the first answer is on its way. */
type Answer<Value> = { value?: Value; error?: Error & { code?: number } };
type Column<Row> = [title: string, cell: (row: Row) => Content, classes?: string];
type Cell = { name: string; href: string; tone: Tone; note: string };

/** A row of a live list. */
interface Listed extends Named {
  key: string;
  version: string;
  labels: Record<string, string>;
}

/** A row of a live list, with the summary of the object. */
interface Summary<Fields> extends Listed {
  object: Fields;
}

type ClusterRow = Summary<Api.ClusterSummary>;
type RolloutRow = Summary<Api.RolloutSummary>;
type ApplicationSetRow = Summary<Api.ApplicationSetSummary>;

interface App extends Listed {
  project: string;
  cluster: string;
  /** The cluster as the spec names it. */
  target?: string;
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

/** A node of the resource tree, merged with the resource's entry in the Application's status. */
interface TreeNode extends Api.ResourceNode {
  /** `GROUP/KIND/NAMESPACE/NAME` */
  id: string;
  sync?: string;
  requiresPruning?: boolean;
}
