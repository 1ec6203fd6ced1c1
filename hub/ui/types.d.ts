// Types that the modules of the web UI share. The types of API data are in api-types.d.ts. This file is not served.

/** A virtual DOM element, as created by `h`. */
type VNode = { tag: string; attributes: Record<string, unknown>; children: Content[] };
/** A value that can be rendered as the child of an element. `false`, `null` and `undefined` render nothing. */
type Content = VNode | string | number | false | null | undefined | Content[];

/** The severity of a status, which determines its colour and icon. Each value is also a CSS class. */
type Tone = "bad" | "unknown" | "warn" | "busy" | "good" | "idle";
/** A resource type that the hub stores, by its plural name in API paths. */
type Kind = keyof Api.Objects;
type ObjectName = { namespace?: string; name: string };
/** The latest result of an API request. Both fields are absent until the first response arrives. */
type RequestResult<Value> = { value?: Value; error?: Error & { code?: number } };
/** A table column: its header, a function that renders a row's cell, and optional CSS classes. */
type Column<Row> = [title: string, cell: (row: Row) => Content, classes?: string];
/** One cluster or rollout member in a status grid. `baseTone` is the tone of the larger part, if `tone` affects only a small one. */
type Cell = { name: string; href: string; tone: Tone; baseTone?: Tone; note: string };

/** A row of a list that the watch keeps up to date (see lib/live.js). */
interface ListRow extends ObjectName {
  key: string;
  version: string;
  labels: Record<string, string>;
}

/** A row of a live list, with the summary of the object. */
interface Summary<Fields> extends ListRow {
  object: Fields;
}

type ClusterRow = Summary<Api.ClusterSummary>;
type RolloutRow = Summary<Api.RolloutSummary>;
type ApplicationSetRow = Summary<Api.ApplicationSetSummary>;

/** The summary of an Application, as shown in lists. */
interface ApplicationRow extends ListRow {
  project: string;
  cluster: string;
  /** The destination cluster as written in the spec: a cluster name or a server URL. */
  target?: string;
  /** The destination namespace in the cluster. */
  destination: string;
  /** The name of the ApplicationSet that owns the Application. */
  set?: string;
  health: string;
  sync: string;
  /** The target revision of each source. */
  revisions: string[];
  /** The revision of each source whose manifests the cluster runs. */
  deployed: string[];
  /** The revisions of which a later sync has applied some resources. */
  partial?: string[];
  /** Whether the Application deploys objects to the hub, such as other Applications. */
  isParent: boolean;
  blockers: (Api.BriefBlocker & { label: string })[];
  /** The row as the hub sent it, if this one is marked because its cluster is disconnected. */
  unmarked?: ApplicationRow;
  /** `Syncing`, `SyncFailed`, `Dry run failed`, `Deleting` or the type of an error condition. Empty if none applies. */
  activity: string;
  createdAt: string;
  /** The time at which the last operation finished. */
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
