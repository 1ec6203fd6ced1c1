// Types of the data that the hub's API returns, limited to the fields that the web UI reads. This file is not served.

declare namespace Api {
  // Kubernetes

  interface ObjectMeta {
    name: string;
    namespace?: string;
    generateName?: string;
    uid?: string;
    resourceVersion?: string;
    generation?: number;
    creationTimestamp?: string;
    deletionTimestamp?: string;
    labels?: Record<string, string>;
    annotations?: Record<string, string | undefined>;
    ownerReferences?: { kind: string; name: string }[];
    managedFields?: unknown[];
  }

  /** The metadata of an object that the hub has stored. */
  interface StoredMeta extends ObjectMeta {
    uid: string;
    resourceVersion: string;
    creationTimestamp: string;
  }

  /** A Kubernetes object of any kind. */
  interface Manifest {
    apiVersion: string;
    kind: string;
    metadata: ObjectMeta;
    spec?: unknown;
    status?: unknown;
  }

  /** An object that the hub has stored. */
  interface StoredObject<KindName extends string> extends Manifest {
    kind: KindName;
    metadata: StoredMeta;
  }

  interface List<Item> {
    items: Item[];
  }

  /** The body of an error response. */
  interface Status {
    code?: number;
    message?: string;
  }

  interface Event {
    metadata: ObjectMeta;
    type?: string;
    reason?: string;
    message?: string;
    count?: number;
    lastTimestamp?: string | null;
    eventTime?: string | null;
  }

  interface ConfigMap extends StoredObject<"ConfigMap"> {
    data?: Record<string, string>;
  }

  /** The object type of each resource, keyed by the plural name in its URL. */
  interface Objects {
    applications: Application;
    applicationsets: ApplicationSet;
    appprojects: AppProject;
    clusters: Cluster;
    configmaps: ConfigMap;
    rolloutpolicies: RolloutPolicy;
    rollouts: Rollout;
  }

  /** The response type of each subresource, keyed by HTTP method. A response that the web UI ignores is `unknown`. */
  interface Subresources {
    GET: {
      actions: { actions?: ResourceAction[] };
      confirmation: { pending: { message: string; since: string } | null };
      diff: { status: RolloutDiff };
      events: List<Event>;
      explanation: { status: Explanation };
      managedresources: List<ResourceDiff>;
      manifests: List<Manifest>;
      resourcetree: { nodes: ResourceNode[]; warnings?: string[] };
      undelete: List<DeletedApplication>;
    };
    POST: {
      actions: unknown;
      manifests: List<Manifest>;
      token: { status: JoinToken };
    };
    DELETE: { managedresources: unknown };
  }

  // Applications

  interface Application extends StoredObject<"Application"> {
    spec: ApplicationSpec;
    status?: ApplicationStatus;
  }

  /** The source fields of a spec or a history entry. Multi-source Applications use `sources`. */
  interface SourceFields {
    source?: Source;
    sources?: Source[];
  }

  /** The revision fields of a status or a history entry. Multi-source Applications use `revisions`. */
  interface RevisionFields {
    revision?: string;
    revisions?: string[];
  }

  interface Source {
    repoURL: string;
    path?: string;
    chart?: string;
    ref?: string;
    targetRevision?: string;
  }

  interface Destination {
    name?: string;
    server?: string;
    namespace?: string;
  }

  interface ApplicationSpec extends SourceFields {
    project?: string;
    destination?: Destination;
    syncPolicy?: { automated?: { enabled?: boolean; prune?: boolean; selfHeal?: boolean }; syncOptions?: string[] };
    info?: { name: string; value: string }[];
  }

  interface ApplicationStatus {
    sync?: RevisionFields & { status: string };
    health?: Health;
    conditions?: ApplicationCondition[];
    blockers?: Blocker[];
    dependencies?: { namespace: string; name: string; state?: string; message?: string }[];
    operationState?: OperationState;
    history?: HistoryEntry[];
    unverifiedSourcesUntil?: string;
    resources?: ResourceStatus[];
    summary?: { images?: string[] };
  }

  interface Health {
    status?: string;
    message?: string;
  }

  interface Blocker {
    reason: string;
    message: string;
    error?: boolean;
    object?: ObjectName & { kind: string };
    resources?: ResourceKey[];
    /** The number of resources that are not listed. */
    moreResources?: number;
    since?: string;
    ends: string;
    until?: string;
    remedy?: { message?: string; command?: string; action?: Action };
    override?: { command: string; risk: string; action?: Action };
  }

  interface ApplicationCondition {
    type: string;
    message?: string;
  }

  interface Initiator {
    username?: string;
    automated?: boolean;
  }

  interface OperationState {
    phase: string;
    message?: string;
    startedAt?: string;
    finishedAt?: string;
    operation?: { initiatedBy?: Initiator; sync?: { dryRun?: boolean } };
    syncResult?: RevisionFields & { resources?: ResourceResult[] };
  }

  interface HistoryEntry extends SourceFields, RevisionFields {
    id: number;
    deployedAt: string;
    initiatedBy?: Initiator;
    clusterValues?: Record<string, string>;
  }

  interface RevisionMetadata {
    /** `NAME <EMAIL>`. Empty, like `message`, if the hub cannot read the commit. */
    author: string;
    date: string | null;
    message: string;
  }

  // Resources of an Application

  interface ResourceKey {
    group?: string;
    kind: string;
    namespace?: string;
    name: string;
  }

  interface ResourceStatus extends ResourceKey {
    /** The sync status. */
    status?: string;
    health?: Health;
    requiresPruning?: boolean;
  }

  /** The result of a sync for one resource. */
  interface ResourceResult extends ResourceKey {
    status?: string;
    hookType?: string;
    hookPhase?: string;
    syncPhase?: string;
    message?: string;
    deletionCause?: DeletionCause;
  }

  /** The reason why a sync deleted a resource, with the commit or user and the approvals. */
  interface DeletionCause {
    reason: string;
    revision?: string;
    user?: string;
    owner?: string;
    approval?: { user: string; rollout: string; step: string };
    pruneApproved?: boolean;
    confirmedAt?: string;
  }

  interface ResourceNode extends ResourceKey {
    /** Absent unless the resource is known to exist. */
    uid?: string;
    parentRefs?: { uid?: string }[];
    health?: Health;
    createdAt?: string;
    images?: string[];
    /** Facts such as `Ready` and `Restart Count`. */
    info?: { name: string; value: string }[];
  }

  /** The desired and live state of a resource. Each state is a `Manifest` encoded as JSON, or the string `null`. */
  interface ResourceDiff extends ResourceKey {
    targetState: string;
    liveState: string;
    normalizedLiveState: string;
    predictedLiveState: string;
    hook: boolean;
    modified: boolean;
    /** The reason why the live state is omitted. */
    withheld?: string;
  }

  interface ResourceAction {
    name: string;
    disabled?: boolean;
    params?: { name: string }[];
  }

  /** One line of a log stream. The final line has `last` or `error` and no log content. */
  interface LogEntry {
    timeStampStr?: string;
    podName?: string;
    content?: string;
    last?: boolean;
    error?: Status;
  }

  // ApplicationSets

  interface ApplicationSet extends StoredObject<"ApplicationSet"> {
    spec: {
      generators?: unknown[];
      template?: { metadata?: Partial<ObjectMeta>; spec?: ApplicationSpec };
      strategy?: { type?: string };
    };
    status?: { conditions?: ApplicationSetCondition[] };
  }

  interface ApplicationSetCondition {
    type: string;
    status: string;
    message: string;
  }

  /** An entry of the annotation `windlass.io/generators`. */
  interface GeneratorCount {
    /** The generator's path in the spec, such as `generators[0].git`. */
    generator: string;
    /** The number of parameter sets that the generator produced. */
    count: number;
    /** The time at which `count` last changed. */
    since: string;
  }

  /** An Application that its ApplicationSet deleted in the last day. */
  interface DeletedApplication {
    application: string;
    state: "Held" | "Deleting" | "Deleted" | "Replaced";
    /** The time until which the Application's resources keep running. */
    heldUntil?: string;
  }

  interface UndeleteResult {
    application: string;
    state: "Restored" | "Recreated" | "Deleting" | "Unknown";
  }

  // Clusters

  interface Cluster extends StoredObject<"Cluster"> {
    spec?: { project?: string; servers?: string[]; airGapped?: boolean; publishValues?: boolean; mode?: "Manage" | "Observe" };
    status?: ClusterStatus;
  }

  interface ClusterStatus {
    phase?: "Pending" | "Connected" | "Disconnected" | "Revoked" | "Scheduled" | "AirGapped";
    message?: string;
    lastTransitionTime?: string;
    /** The time since which the agent has been unreachable. Set once the heartbeat timeout has expired. */
    silentSince?: string;
    /** The node ID of the hub that the agent is connected to. */
    hub?: number;
    /** The times at which a scheduled site connects, such as `every 1h`. */
    schedule?: string;
    scheduleError?: string;
    airGap?: AirGapStatus;
    facts?: AgentFacts;
    values?: { data?: Record<string, string>; invalid?: string[]; problem?: string };
  }

  /** The exchange of files with an air-gapped site. */
  interface AirGapStatus {
    needsExport: boolean;
    needsExportReason?: string;
    transitWarning?: string;
    awaitsReport: boolean;
    awaitsReportReason?: string;
    reportWarning?: string;
    lastExportAt?: string;
    /** The time at which the hub imported the latest report. The site's own clock may be wrong. */
    lastReportAt?: string;
    reportDeadline: string;
    problem?: string;
  }

  /** The versions and problems that an agent reports. */
  interface AgentFacts {
    agentVersion?: string;
    kubernetesVersion?: string;
    platform?: string;
    apiServerError?: string;
    credentialExpiresAt?: string;
    diskError?: string;
    writesBlocked?: string;
    leaseWarning?: string;
    /** Positive if the agent's clock is ahead of the hub's. */
    clockSkewSeconds?: number;
    transport?: string;
    localHold?: { reason?: string; since?: string };
    download?: { applications: number; receivedBytes: number; totalBytes: number };
  }

  interface JoinToken {
    token: string;
    expirationTimestamp: string;
    rootPin: string;
    hubs: string[];
  }

  // Rollouts

  /** A Rollout object. The fields that the hub writes are absent if a user created the object manually. */
  interface Rollout extends StoredObject<"Rollout"> {
    spec?: RolloutSpec;
    status?: RolloutStatus;
  }

  interface RolloutSpec {
    ownerKind?: string;
    owner?: { namespace: string; name: string };
    cause?: string;
    /** The revisions of several sources are joined by commas. */
    revision?: string;
  }

  interface RolloutStatus {
    phase?: string;
    message?: string;
    /** The message without its suggested commands. Only a rollout with a number has it. */
    why?: string;
    /** The position among the rollouts of one owner and repository. Absent without steps. */
    number?: number;
    repository?: string;
    /** The reason why the current step has not completed, such as `Approval`. Absent during a rollback. */
    waitingFor?: string;
    /** The number of members that were rolled back. */
    returned?: number;
    /** The Applications that a successful rollout did not verify, as `NAMESPACE/NAME`. */
    exceptions?: string[];
    /** The results of the steps that have passed. */
    evidence?: { step: string; result: string; at: string; summary: string }[];
    members?: number;
    /** The number of members that are synced and healthy at the new revision. */
    proven?: number;
    /** The number of members that do not have automated sync. */
    manual?: number;
    /** The failed Applications, as `NAMESPACE/NAME`. */
    failed?: string[];
    pausedBy?: string;
    finishedAt?: string;
    decisions?: { decision: string; by: string; at: string }[];
  }

  interface RolloutPolicy extends StoredObject<"RolloutPolicy"> {
    spec?: { steps?: { name?: string }[] };
  }

  /** The progress of a rollout, with the reasons why it and its members are waiting. */
  interface Explanation {
    phase: string;
    rollout: WaitReason;
    steps: StepReport[];
    members: MemberReport[];
    /** The number of members that were omitted from `members` because of its size limit. */
    more: number;
    checks: CheckReport[];
    /** The decisions that are currently available, such as `approve`. */
    decisions: string[];
    /** Whether the decision `verify` is available. */
    verifiable?: boolean;
    /** The recommended action, if it is not one of the decisions. */
    advice?: string;
    pipeline?: PipelineStep[];
    /** `runningIn` lists the steps that run the rollout's version. `preview` answers the query parameter of that name. */
    rollback?: { runningIn: string[]; preview?: RollbackPreview };
  }

  /** The Applications that a rollback would leave unchanged. */
  interface RollbackPreview {
    dependants: { count: number };
    deleted: { count: number };
  }

  /** The revisions that run in one step, and the unfinished rollouts whose current step it is. */
  interface PipelineStep {
    name: string;
    running: { revision: string; applications: number }[];
    /** `rollout` is `NAMESPACE/NAME`. */
    rollouts: { rollout: string; revision: string; started: boolean; waitingFor: string }[];
  }

  interface Plan {
    base: string;
    baseCommit: string;
    revision: string;
    commit: string;
    containsBase: boolean | null;
    merged: boolean;
    baseUnused: boolean;
    partial: boolean;
    summary: Record<"created" | "updated" | "deleted" | "dataDeletions" | "errors" | "approvalsRequired" | "notPlanned", number>;
    problems: PlanProblem[];
    applications: PlannedApplication[];
    groups: PlanGroup[];
    rollouts: PlanRollout[];
    omitted: Record<string, number>;
  }
  interface PlanProblem {
    type: "Error" | "Denied" | "ApprovalRequired" | "NotPlanned" | "Existing" | "Warning";
    message: string;
    objects: string[];
    count: number;
  }
  interface PlannedApplication {
    name: string;
    action: "Create" | "Update" | "Delete";
    cluster: string;
    previousCluster?: string;
    manualSync: boolean;
    group: number | null;
    step: string | null;
    resources: ChangedResource[];
  }
  interface PlanGroup {
    applications: number;
    clusters: number;
    example: string;
    diffs: { kind: string; namespace?: string; name: string; before: Manifest | null; after: Manifest | null }[];
    omittedDiffs: number;
  }
  interface PlanRollout {
    owner: string;
    steps: { name: string; applications: number; canaries: string[]; gates: string[] }[];
  }

  /** The changes that an approval would deploy. */
  interface RolloutDiff {
    groups: DiffGroup[];
    /** The number of Applications that change and are in no group, because of a size limit. */
    omitted: number;
  }

  /** One diff, and the Applications that get it. */
  interface DiffGroup {
    applications: { application: string }[];
    /** The number of Applications that are not listed. */
    more: number;
    /** The Application whose manifests are shown, as `NAMESPACE/NAME`. */
    example: string;
    /** `after` is null if the Applications are deleted. */
    destination?: { before: Destination | null; after: Destination | null };
    spec?: { before: unknown; after: unknown };
    resources: { kind: string; namespace?: string; name: string; before: Manifest | null; after: Manifest | null }[];
    omittedResources: number;
  }

  interface WaitReason {
    why: string;
    /** The time at which the wait ends automatically. Empty if unknown. */
    until: string;
  }

  interface StepReport {
    name: string;
    state: "Done" | "Current" | "Later" | "Stopped" | "Dropped";
    members: number;
    /** The number of members that are synced and healthy at the new revision. */
    proven: number;
    /** The number of members that were given the new revision and are not yet verified. */
    onWay: number;
    failed: number;
    /** The number of members that were skipped or are unreachable. */
    leftOut: number;
    /** A description of the step's gates, separated by commas. */
    gates: string;
    maxFailures: number | null;
  }

  interface MemberReport extends WaitReason {
    /** `NAMESPACE/NAME` */
    application: string;
    step: string;
    state:
      | "Failed"
      | "Progressing"
      | "Unreachable"
      | "Skipped"
      | "Waiting"
      | "NotUpdated"
      | "Superseded"
      | "Returned"
      | "Deleted"
      | "Proven";
    /** True if the decision `skip` would skip this member. */
    stuck?: boolean;
    /** True if the rollout deletes the Application. */
    deletes?: boolean;
  }

  interface CheckReport {
    check: string;
    /** `NAMESPACE/NAME` */
    application: string;
    /** The latest result. Empty until the first result arrives. */
    value: string;
    limits: string;
    state: "Failed" | "Outside" | "Waiting" | "Within";
    /** Present if the check runs a Job. The name is empty until the Job is created. */
    job?: { outcome: string; namespace: string; name: string };
  }

  // Settings, accounts and the audit log

  interface AppProject extends StoredObject<"AppProject"> {
    spec?: {
      description?: string;
      sourceRepos?: string[];
      destinations?: Destination[];
      syncWindows?: { kind?: string; schedule?: string; duration?: string }[];
      roles?: { name: string }[];
    };
  }

  interface Repository {
    /** The repository URL. */
    repo: string;
    type?: string;
    username?: string;
    project?: string;
    connectionState?: { status: string; message: string };
  }

  interface RepositoryCheckSpec {
    url: string;
    type?: string;
    project?: string;
    credentials?: Record<string, string>;
  }

  /** A warning about a stored setting that has no effect. */
  interface SettingWarning {
    message: string;
    /** The first few affected objects. */
    objects: string[];
    /** The total number of affected objects. */
    count: number;
  }

  interface Session {
    loggedIn: boolean;
    username: string;
    groups: string[];
    csrfToken: string;
    /** Whether the user is not signed in, but may read. */
    anonymous?: boolean;
    controlNamespace?: string;
    /** The tenant whose namespace and project are the user's defaults. */
    tenant?: string | null;
    sso: { name: string } | null;
    /** The reason why the last single sign-on attempt failed. */
    refusal?: string;
  }

  interface Account {
    name: string;
    enabled: boolean;
    capabilities?: string[];
    tokens?: AccountToken[];
  }

  interface AccountToken {
    id: string;
    /** Seconds since the Unix epoch. */
    issuedAt: number;
    /** Seconds since the Unix epoch, or 0 if the token never expires. */
    expiresAt: number;
  }

  interface NotificationDelivery {
    number: number;
    status: "Pending" | "Delivered" | "Failed";
    /** The subject of the message, or of the first message of a summary. */
    object: { kind: string; namespace: string; name: string };
    trigger: string;
    service: string;
    recipient: string;
    /** The number of messages, which is more than one for a summary. */
    messages: number;
    attempts: number;
    /** The reason why the last attempt failed, or an empty string. */
    error: string;
    createdAt: string;
  }

  interface AuditRecord {
    number: number;
    decision: {
      /** Milliseconds since the Unix epoch. */
      at: number;
      by: string;
      verdict: string;
      reason: string;
      /** The name is empty if the record is not about a rollout. */
      rollout: { namespace: string; name: string };
      inputs: [name: string, value: string][];
    };
  }

  // Summary tables (`includeObject=Summary`) and watches

  interface Table<Row> {
    metadata: { resourceVersion: string };
    rows: Row[];
  }

  /** The metadata in a summary. Only the summaries of ApplicationSets have an annotation, `windlass.io/withheld`. */
  type SummaryMeta = Pick<
    StoredMeta,
    "name" | "namespace" | "labels" | "annotations" | "resourceVersion" | "creationTimestamp" | "deletionTimestamp"
  >;

  interface ClusterSummary {
    metadata: SummaryMeta;
    status?: Omit<ClusterStatus, "facts"> & { facts?: Omit<AgentFacts, "platform" | "transport"> };
  }

  interface RolloutSummary extends Pick<Rollout, "spec" | "status"> {
    metadata: SummaryMeta;
  }

  interface ApplicationSetSummary extends Pick<ApplicationSet, "status"> {
    metadata: SummaryMeta;
  }

  /** The cells of an Application's summary row. Read them with `APPLICATION_COLUMN` from lib/status.js. */
  type ApplicationCells = [
    name: string,
    namespace: string,
    resourceVersion: string,
    labels: Record<string, string> | null,
    deletionTimestamp: string | null,
    applicationSet: string | null,
    project: string | null,
    destination: string | null,
    destinationNamespace: string | null,
    healthStatus: string | null,
    syncStatus: string | null,
    revision: string | null,
    revisions: string[] | null,
    operationPhase: string | null,
    operationFinished: string | null,
    dryRun: boolean | null,
    creationTimestamp: string,
    error: string | null,
    cluster: string | null,
    wait?: { deployedRevisions: string[]; partialRevisions?: string[]; blockers: BriefBlocker[] } | string | null,
  ];

  /** The value of `includeObject`. Only Applications have an inventory. */
  type RowFormat = "Summary" | "Inventory";

  type InventoryCells = [
    name: string,
    namespace: string,
    repositories: string[],
    paths: string[],
    images: string[],
    deployedRevisions: string[],
    step: string | null,
    stepIndex: number | null,
  ];

  /** The row type of each resource that has a summary table. */
  interface SummaryRows {
    applications: { cells: ApplicationCells };
    applicationsets: { object: ApplicationSetSummary };
    clusters: { object: ClusterSummary };
    rollouts: { object: RolloutSummary };
  }

  /** One member of the hub cluster. Only a hub that is `up` has a version, an applied index and sessions. */
  interface Hub {
    node: number;
    kind: "voter" | "learner" | "joining";
    name: string | null;
    address: string | null;
    leader: boolean;
    up: boolean;
    version?: string;
    applied?: number | null;
    sessions?: number;
    problem?: string | null;
  }

  /** The hub cluster, as seen by the hub `node`. */
  interface HubStatus {
    node: number;
    leader: number | null;
    stateVersion: number;
    hubs: Hub[];
    /** The problems that every view shows as banners. */
    problems: HubProblem[];
    /** Every problem. */
    allProblems: HubProblem[];
  }

  /** A freeze, with the Applications and agents that the user can see. */
  interface Freeze {
    id: string;
    by: string;
    at: string;
    reason: string;
    until?: string;
    project: string;
    selector: string;
    clusterSelector: string;
    coversNewApplications: boolean;
    applicationCount: number;
    unconfirmed: { cluster: string; reason: string }[];
  }

  interface ImageReport {
    requireVerifiedImages: boolean;
    steps: { name: string; images: StepImage[] }[];
  }

  /** One version of an image or chart in one rollout step. */
  interface StepImage {
    repository: string;
    chart?: boolean;
    tag?: string;
    digest?: string;
    state: "Unverified" | "Pending" | "Verified" | "Soaking" | "Failed" | "RolledBack";
    clusters: number;
    desiredBy: string[];
    starting?: boolean;
    notRun?: boolean;
    notChecked?: boolean;
    hotfix?: boolean;
  }

  /** A hub problem that requires action from an operator. */
  interface HubProblem {
    reason: string;
    node: number;
    message: string;
  }

  /** An event of the combined watch. `watch` is the index of the watched list, which determines the type of the rows. */
  type WatchEvent =
    | { type: "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK"; watch: number; object: Table<unknown> }
    | { type: "ERROR"; object: Status }
    | { type: "HUB"; object: { problems: HubProblem[]; held?: HubProblem } };
}
