// Types of the API data for browsing repositories, Helm values and edits of live resources. They extend api-types.d.ts. This file is not
// served.

declare namespace Api {
  interface Subresources {
    PATCH: { managedresources: unknown };
  }

  interface Source {
    plugin?: unknown;
    directory?: unknown;
  }

  /** The responses of the routes below `/api/v1/repositories/URL`. */
  interface RepositoryListings {
    refs: { branches: string[]; tags: string[] };
    "oci-tags": { tags: string[] };
    apps: List<{ path: string; type: string }>;
    helmcharts: List<{ name: string; versions: string[] }>;
  }

  /** The tool that renders a source, and the files of its chart. */
  interface SourceDetails {
    type: string;
    helm?: { valueFiles: string[]; values: string };
  }

  type ValueOriginKind =
    "ChartDefault" | "ValueFile" | "EncryptedFile" | "Inline" | "Parameter" | "FileParameter" | "ClusterValue" | "OverrideFile";

  interface HelmValue {
    name: string;
    origin: { kind: ValueOriginKind; name: string };
    /** Absent if the value is encrypted, or if the user may not update the Application. */
    value?: unknown;
  }
}
