// Types of the API data for blockers in lists, and for the actions that end a wait. They extend api-types.d.ts. This file is not served.

declare namespace Api {
  /** The request that a suggested command sends. */
  type Action =
    | SyncAction
    | { type: "Decide"; rollout: ObjectName; decision: string }
    | { type: "ApproveSwap"; rollout: ObjectName; resources: string[] }
    | { type: "Unfreeze"; freezes: string[] }
    | { type: "ApproveChanges"; applicationSet: ObjectName }
    | { type: "ConfirmDeletion"; application: ObjectName; notMoved: boolean }
    | { type: "DeleteResource"; application: ObjectName; resource: ResourceKey }
    | { type: "UnpauseApplication"; application: ObjectName }
    | { type: "UnpauseCluster"; cluster: string };

  interface SyncAction {
    type: "Sync";
    application: ObjectName;
    prune: boolean;
    force: boolean;
    /** The options in addition to those of the Application. */
    syncOptions: string[];
    /** Empty for the whole Application. */
    resources: Required<ResourceKey>[];
  }

  /** A blocker in a summary row. `decision` is set if the remedy is a decision about a rollout. */
  interface BriefBlocker {
    reason: string;
    error?: boolean;
    decision?: string;
  }

  interface Explanation {
    /** The recommended action, if a command performs it. */
    nextAction?: Action;
  }

  interface Freeze {
    mayEnd?: boolean;
  }
}
