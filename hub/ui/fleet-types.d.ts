// Types of the Application inventory and of Pods, limited to the fields that the web UI reads. This file is not served.

/** The sources of an Application, and the versions that it runs. */
interface InventoryRow {
  /** The key of the Application's summary row. */
  key: string;
  repositories: string[];
  /** The path or chart of each source. */
  paths: string[];
  images: string[];
  /** The revision of each source whose manifests the cluster runs. */
  revisions: string[];
  /** The Application's step in its newest rollout. */
  step: string | null;
  stepIndex: number | null;
}

declare namespace Core {
  interface Pod extends Api.Manifest {
    spec?: {
      nodeName?: string;
      serviceAccountName?: string;
      initContainers?: Container[];
      containers?: Container[];
      ephemeralContainers?: Container[];
    };
    status?: {
      phase?: string;
      reason?: string;
      message?: string;
      podIP?: string;
      startTime?: string;
      qosClass?: string;
      conditions?: { type: string; status: string; message?: string }[];
      initContainerStatuses?: ContainerStatus[];
      containerStatuses?: ContainerStatus[];
      ephemeralContainerStatuses?: ContainerStatus[];
    };
  }

  interface Container {
    name: string;
    image?: string;
    restartPolicy?: string;
    ports?: { containerPort: number; protocol?: string }[];
    resources?: { requests?: Record<string, string>; limits?: Record<string, string> };
  }

  interface ContainerStatus {
    name: string;
    ready?: boolean;
    restartCount?: number;
    state?: { waiting?: { reason?: string; message?: string }; running?: { startedAt?: string }; terminated?: ContainerExit };
    lastState?: { terminated?: ContainerExit };
  }

  interface ContainerExit {
    exitCode: number;
    reason?: string;
    message?: string;
    finishedAt?: string;
  }
}
